package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm/simnet"
)

// jobCluster is a virtual cluster with some keys, and blank nodes to add.
type jobCluster struct {
	*virtualCluster
	ctx   context.Context
	conns []*grpc.ClientConn
	// asked is the node that gets the calls.
	asked int
}

const jobKeys = 64

// inJobCluster runs nodes, bootstraps the first members of them, and sets jobKeys keys to values of valueBytes.
func inJobCluster(t *testing.T, nodes, members int, shards uint32, valueBytes int, test func(*jobCluster)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
		defer cancel()
		c := &jobCluster{virtualCluster: newVirtualCluster(t, nodes), ctx: ctx}
		defer c.stop()
		for _, spec := range c.specs {
			conn, err := ostrakapb.Dial(spec.GetAddress(), c.clients.Dial)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			c.conns = append(c.conns, conn)
		}
		c.specs = c.specs[:members]
		c.bootstrap(ctx, shards)
		c.setKeys(valueBytes)
		test(c)
	})
}

func (c *jobCluster) setKeys(valueBytes int) {
	c.t.Helper()
	for i := range jobKeys {
		retried(c, func(conn *grpc.ClientConn) (*ostrakapb.SetResponse, error) {
			return ostrakapb.NewKVClient(conn).Set(c.ctx,
				&ostrakapb.SetRequest{Key: fmt.Append(nil, "k", i), Value: make([]byte, valueBytes)})
		})
	}
}

// retried makes a call until it succeeds or is refused.
func retried[R any](c *jobCluster, call func(*grpc.ClientConn) (R, error)) R {
	c.t.Helper()
	for {
		answer, err := call(c.conns[c.asked])
		if code := status.Code(err); code == codes.OK {
			return answer
		} else if c.ctx.Err() != nil || code == codes.FailedPrecondition || code == codes.InvalidArgument {
			c.t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (c *jobCluster) change(r *ostrakapb.ChangeRequest) *ostrakapb.ChangeResponse {
	c.t.Helper()
	return retried(c, func(conn *grpc.ClientConn) (*ostrakapb.ChangeResponse, error) {
		return ostrakapb.NewClusterClient(conn).Change(c.ctx, r)
	})
}

// watch polls a job until it fulfils a condition.
func (c *jobCluster) watch(id uint64, until func(*ostrakapb.Job) bool) *ostrakapb.Job {
	c.t.Helper()
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		job := retried(c, func(conn *grpc.ClientConn) (*ostrakapb.JobsResponse, error) {
			return ostrakapb.NewClusterClient(conn).Jobs(c.ctx, &ostrakapb.JobsRequest{Id: id})
		}).GetJobs()[0]
		if until(job) {
			return job
		}
		if job.GetFinishedMs() != 0 || time.Since(began) > 2*time.Minute {
			c.t.Fatalf("job %v\nstatus %v", job, c.status())
		}
	}
}

func (c *jobCluster) await(id uint64, state ostrakapb.JobState) *ostrakapb.Job {
	c.t.Helper()
	return c.watch(id, func(j *ostrakapb.Job) bool { return j.GetState() == state })
}

func (c *jobCluster) complete(r *ostrakapb.ChangeRequest) *ostrakapb.Job {
	c.t.Helper()
	return c.await(c.change(r).GetJob().GetId(), ostrakapb.JobState_JOB_STATE_DONE)
}

func (c *jobCluster) configure(r *ostrakapb.SetBalancingRequest) {
	c.t.Helper()
	retried(c, func(conn *grpc.ClientConn) (*ostrakapb.SetBalancingResponse, error) {
		return ostrakapb.NewClusterClient(conn).SetBalancing(c.ctx, r)
	})
}

func (c *jobCluster) status() *ostrakapb.StatusResponse {
	c.t.Helper()
	return retried(c, func(conn *grpc.ClientConn) (*ostrakapb.StatusResponse, error) {
		return ostrakapb.NewAdminClient(conn).Status(c.ctx, &ostrakapb.StatusRequest{})
	})
}

// mustBe checks the numbers of nodes, shards and voters of each shard, and that every key is there once.
func (c *jobCluster) mustBe(nodes, shards, replicas int) *ostrakapb.StatusResponse {
	c.t.Helper()
	st := c.status()
	ok, keys := len(st.GetNodes()) == nodes && len(st.GetShards()) == shards, uint64(0)
	for _, s := range st.GetShards() {
		keys += s.GetKeys()
		ok = ok && len(s.GetReplicas()) == replicas &&
			!slices.ContainsFunc(s.GetReplicas(), func(r *ostrakapb.ReplicaStatus) bool { return !r.GetVoter() })
	}
	if !ok || keys != jobKeys || len(st.GetJobs()) > 0 {
		c.t.Fatalf("want %d nodes and %d shards of %d voters, got %v", nodes, shards, replicas, st)
	}
	return st
}

// kill cuts a node off, so that it hands nothing over, and stops it.
func (c *jobCluster) kill(i int) {
	for _, other := range c.configs {
		c.network.ChangeBoth(c.configs[i].ID, other.ID, func(l *simnet.Link) { l.Down = true })
	}
	c.stops[i]()
	c.stops[i] = func() {}
}

func addNodeChange(id string) *ostrakapb.ChangeRequest {
	add := &ostrakapb.AddNode{Id: id, Address: id + ":1"}
	return &ostrakapb.ChangeRequest{Change: &ostrakapb.ChangeRequest_AddNode{AddNode: add}}
}

func removeNodeChange(id string, force bool) *ostrakapb.ChangeRequest {
	remove := &ostrakapb.RemoveNode{Id: id, Force: force}
	return &ostrakapb.ChangeRequest{Change: &ostrakapb.ChangeRequest_RemoveNode{RemoveNode: remove}}
}

func reshardChange(shards uint32) *ostrakapb.ChangeRequest {
	reshard := &ostrakapb.Reshard{Shards: shards}
	return &ostrakapb.ChangeRequest{Change: &ostrakapb.ChangeRequest_Reshard{Reshard: reshard}}
}

func replicasChange(replicas uint32) *ostrakapb.ChangeRequest {
	set := &ostrakapb.SetReplicas{Replicas: replicas}
	return &ostrakapb.ChangeRequest{Change: &ostrakapb.ChangeRequest_SetReplicas{SetReplicas: set}}
}

func TestJobsGrowASingleNodeAndShrinkAgain(t *testing.T) {
	inJobCluster(t, 3, 1, 1, 10, func(c *jobCluster) {
		second := c.change(addNodeChange("n2")).GetJob()
		c.complete(addNodeChange("n3"))
		c.await(second.GetId(), ostrakapb.JobState_JOB_STATE_DONE)
		leaders := make(map[string]bool)
		for _, s := range c.mustBe(3, 3, 1).GetShards() {
			leaders[s.GetLeader()] = true
		}
		if again := c.change(addNodeChange("n3")); len(leaders) != 3 || again.GetJob() != nil {
			c.t.Errorf("leaders %v; the same change again: %v", leaders, again)
		}
		c.asked = 2
		c.complete(replicasChange(3))
		c.mustBe(3, 3, 3)
		c.complete(reshardChange(2))
		if st := c.mustBe(3, 2, 3); len(st.GetRetiredShards()) != 1 {
			c.t.Errorf("retired shards: %v", st.GetRetiredShards())
		}
		c.complete(replicasChange(1))
		for _, i := range []int{0, 1} {
			c.complete(removeNodeChange(c.configs[i].ID, false))
			c.kill(i)
		}
		c.complete(reshardChange(1))
		c.mustBe(1, 1, 1)
	})
}

func TestJobOutlivesTheMetaLeaderAndCanBeCancelled(t *testing.T) {
	if testing.Short() {
		t.Skip("moves megabytes")
	}
	inJobCluster(t, 3, 3, 1, 64<<10, func(c *jobCluster) { // 4 MiB
		leader := slices.IndexFunc(c.nodes, func(n *Node) bool { return n.Host().Meta().IsLeader() })
		c.asked = (leader + 1) % 3
		c.configure(&ostrakapb.SetBalancingRequest{BytesPerSecond: new(uint64(128 << 10))})
		dry := reshardChange(2)
		dry.DryRun = true
		if answer := c.change(dry); answer.GetJob() != nil || answer.GetPlan().GetSlots() != 8192 {
			c.t.Errorf("dry run: %v", answer)
		}
		c.mustBe(3, 1, 3)

		id := c.change(reshardChange(2)).GetJob().GetId()
		job := c.watch(id, func(j *ostrakapb.Job) bool { return j.GetSlotsDone() > 0 })
		if job.GetSlotsTotal() != 8192 || job.GetBytesPerSecond() < 64<<10 || job.GetBytesPerSecond() > 200<<10 ||
			job.GetLeftMs() == 0 || len(c.status().GetJobs()) != 1 {
			c.t.Errorf("progress: %v", job)
		}
		c.kill(leader)
		if again := c.change(reshardChange(2)); !again.GetJoined() || again.GetJob().GetId() != id {
			c.t.Errorf("the same change again: %v", again)
		}
		c.await(id, ostrakapb.JobState_JOB_STATE_DONE)
		c.mustBe(3, 2, 3)

		id = c.change(reshardChange(1)).GetJob().GetId()
		c.watch(id, func(j *ostrakapb.Job) bool { return j.GetBytesDone() > 0 })
		retried(c, func(conn *grpc.ClientConn) (*ostrakapb.CancelJobResponse, error) {
			return ostrakapb.NewClusterClient(conn).CancelJob(c.ctx, &ostrakapb.CancelJobRequest{Id: id})
		})
		c.await(id, ostrakapb.JobState_JOB_STATE_CANCELLED)
		c.mustBe(3, 2, 3)
	})
}

func TestReplicasAreCopiedWithinTheBandwidth(t *testing.T) {
	inJobCluster(t, 2, 1, 1, 1, func(c *jobCluster) {
		c.stops[0]()
		c.configs[0].Snapshots.LogEntries, c.configs[0].Snapshots.TrailingEntries = 10, 1
		c.run(0)
		for range 3 { // the log is kept back to the snapshot before the last
			c.setKeys(16 << 10) // 1 MiB
			time.Sleep(2 * time.Second)
		}
		add := addNodeChange("n2")
		add.GetAddNode().KeepShards = true
		c.complete(add)
		c.configure(&ostrakapb.SetBalancingRequest{BytesPerSecond: new(uint64(128 << 10))})
		id := c.change(replicasChange(2)).GetJob().GetId()
		c.watch(id, func(j *ostrakapb.Job) bool { return j.GetBytesDone() > 0 && j.GetLeftMs() > 2000 })
		job := c.await(id, ostrakapb.JobState_JOB_STATE_DONE)
		if took := job.GetFinishedMs() - job.GetStartedMs(); took < 8000 || took > 11_000 {
			c.t.Errorf("1 MiB at 128 KiB/s took %d ms", took)
		}
	})
}

func TestDeadNodeIsRepairedAndRemovedByForce(t *testing.T) {
	if testing.Short() {
		t.Skip("runs six nodes")
	}
	inJobCluster(t, 6, 6, 2, 10, func(c *jobCluster) {
		c.configure(&ostrakapb.SetBalancingRequest{RepairAfterMs: new(int64(10_000))})
		c.kill(3)
		for began := time.Now(); len(c.nodes[0].control.State().Jobs) == 0 && time.Since(began) < time.Minute; {
			time.Sleep(100 * time.Millisecond)
		}
		if job := c.await(1, ostrakapb.JobState_JOB_STATE_DONE); job.GetKind() != "repair" {
			c.t.Errorf("job %v", job)
		}
		for _, s := range c.mustBe(6, 2, 3).GetShards() {
			onDead := func(r *ostrakapb.ReplicaStatus) bool { return r.GetNode() == "n4" }
			if slices.ContainsFunc(s.GetReplicas(), onDead) {
				c.t.Errorf("still on n4: %v", s)
			}
		}
		if !c.nodes[5].Host().Meta().Status().Voter {
			c.t.Error("n6 has not taken the vote of n4 in the meta group")
		}
		_, err := ostrakapb.NewClusterClient(c.conns[0]).Change(c.ctx, removeNodeChange("n4", false))
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "--force") {
			c.t.Errorf("without force: %v", err)
		}
		c.complete(removeNodeChange("n4", true))
		c.mustBe(5, 2, 3)
	})
}

func TestBadJobRequestsAreRefused(t *testing.T) {
	inJobCluster(t, 2, 1, 1, 1, func(c *jobCluster) {
		cluster := ostrakapb.NewClusterClient(c.conns[0])
		move := func(from, to, shard uint32) *ostrakapb.ChangeRequest {
			slots := &ostrakapb.MoveSlots{From: from, To: to, ToShard: shard}
			return &ostrakapb.ChangeRequest{Change: &ostrakapb.ChangeRequest_MoveSlots{MoveSlots: slots}}
		}
		taken := addNodeChange("n1")
		taken.GetAddNode().Address = "n2:1"
		for code, requests := range map[codes.Code][]*ostrakapb.ChangeRequest{
			codes.InvalidArgument: {{}, reshardChange(0), reshardChange(257), replicasChange(0), replicasChange(8),
				move(5, 5, 1), move(0, 1<<16+1, 1), move(0, 1, 0), addNodeChange(""), removeNodeChange("a\nb", true)},
			codes.FailedPrecondition: {replicasChange(2), move(0, 1, 2), removeNodeChange("n1", false),
				removeNodeChange("n2", true), taken},
		} {
			for _, r := range requests {
				if _, err := cluster.Change(c.ctx, r); status.Code(err) != code {
					c.t.Errorf("%v: got %v, want %v", r, err, code)
				}
			}
		}
		for _, r := range []*ostrakapb.SetBalancingRequest{{BytesPerSecond: new(uint64(0))},
			{RepairAfterMs: new(int64(-1))}, {RepairAfterMs: new(int64(1 << 62))}} {
			if _, err := cluster.SetBalancing(c.ctx, r); status.Code(err) != codes.InvalidArgument {
				c.t.Errorf("%v: %v", r, err)
			}
		}
		_, err := cluster.CancelJob(c.ctx, &ostrakapb.CancelJobRequest{Id: 7})
		if status.Code(err) != codes.FailedPrecondition {
			c.t.Errorf("cancelling an unknown job: %v", err)
		}
		c.mustBe(1, 1, 1)
	})
}
