package console

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	pb "github.com/ostraka-db/ostraka/proto"
)

// jobsTimeout bounds the wait for the meta leader, without which the last known finished jobs are shown.
const jobsTimeout = 500 * time.Millisecond

// message is a protobuf message in its canonical JSON form, with zero values.
type message struct{ proto.Message }

func (m message) MarshalJSON() ([]byte, error) {
	return protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(m.Message)
}

func messages[M proto.Message](list []M) []message {
	all := make([]message, len(list))
	for i, m := range list {
		all[i] = message{m}
	}
	return all
}

// clusterView is the response of api/cluster.
type clusterView struct {
	Time int64 `json:"time"` // Unix milliseconds
	// Serving means that the node knows a cluster, so that Status describes more than the node itself.
	Serving      bool               `json:"serving"`
	Status       message            `json:"status"`
	Problems     []problem          `json:"problems"`
	FinishedJobs []message          `json:"finishedJobs"`
	History      []point            `json:"history"`
	NodeRates    map[string]float64 `json:"nodeRates"`
}

func (c *Console) serveCluster(r *request) (*document, error) { return c.cluster.get(r) }

// clusterSampler makes one clusterView after another. It is not safe for concurrent use.
type clusterSampler struct {
	admin    Admin
	traffic  traffic
	finished []*pb.Job
	// jobsEpoch is the epoch of the cluster's state at which finished was fetched.
	jobsEpoch uint64
}

func (s *clusterSampler) sample(ctx context.Context) (*document, error) {
	now := time.Now() // the nodes that answer do so at once; the call then waits for the others
	status, err := s.admin.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return nil, err
	}
	rates := s.traffic.add(now, status.GetNodes())
	if serving(status) && status.GetEpoch() != s.jobsEpoch {
		s.fetchJobs(ctx, status.GetEpoch())
	}
	return newCompressedJSON(clusterView{Time: now.UnixMilli(), Serving: serving(status), Status: message{status},
		Problems: problems(status), FinishedJobs: messages(s.finished),
		History: append([]point{}, s.traffic.history...), NodeRates: rates})
}

func (s *clusterSampler) fetchJobs(ctx context.Context, epoch uint64) {
	ctx, cancel := context.WithTimeout(ctx, jobsTimeout)
	defer cancel()
	if jobs, err := s.admin.Jobs(ctx, &pb.JobsRequest{}); err == nil {
		s.finished = slices.DeleteFunc(jobs.GetJobs(), func(j *pb.Job) bool { return j.GetFinishedMs() == 0 })
		s.jobsEpoch = epoch
	}
}

func serving(s *pb.StatusResponse) bool {
	return len(s.GetShards()) > 0 && (len(s.GetNodes()) > 1 || s.GetNodes()[0].GetState() != "removed")
}
