package client

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// countingStream tells how many calls each message has.
type countingStream struct {
	grpc.ClientStream
	t        *testing.T
	messages chan int
}

func (s *countingStream) SendMsg(m any) error {
	s.messages <- len(sent(s.t, m.(*ostrakapb.PipelineFrame)).GetCalls())
	return nil
}

// joinTest is a pipe whose sender runs, until the test ends. The test plays callers and node.
type joinTest struct {
	*countingStream
	pipe *pipe
}

func newJoinTest(t *testing.T) joinTest {
	s, _ := testPipe(t, 0)
	stream := &countingStream{t: t, messages: make(chan int, 10)}
	s.stream = stream
	go s.send(t.Context())
	return joinTest{stream, s}
}

func (j joinTest) call(write bool, n int) []*pipelineCall {
	all := make([]*pipelineCall, n)
	for i := range all {
		all[i] = newPipelineCall(newSpareCalls())
		all[i].write, all[i].deadline = write, time.Now().Add(time.Hour)
	}
	if ok, err := j.pipe.push(all); !ok || err != nil { // together, or the sender might take some of them first
		j.t.Fatal(ok, err)
	}
	return all
}

// want has the sender do what it does now, and looks at the messages that it has sent.
func (j joinTest) want(why string, calls ...int) {
	j.t.Helper()
	synctest.Wait()
	var got []int
	for len(j.messages) > 0 {
		got = append(got, <-j.messages)
	}
	if !slices.Equal(got, calls) {
		j.t.Fatalf("%s: messages of %d calls, want %d", why, got, calls)
	}
}

func (j joinTest) answer(numbers ...uint64) {
	j.t.Helper()
	if _, err := j.pipe.settle(answers(j.t, numbers...), nil); err != nil {
		j.t.Fatal(err)
	}
}

// Calls wait for callers that were woken together, but not with a full message, and only once for one that never runs.
func TestCallsWaitForAWave(t *testing.T) {
	for write, full := range map[bool]int{false: joinFull, true: joinFullWrites} {
		synctest.Test(t, func(t *testing.T) {
			j := newJoinTest(t)
			first := j.call(write, 9)
			j.want("the first message", 9)
			j.answer(1, 2)
			j.pipe.wait(t.Context(), first[0])
			j.call(write, 1)
			j.want("one has not run yet")
			j.pipe.wait(t.Context(), first[1])
			j.want("all have run", 1)

			j.answer(3, 4)
			j.call(write, 1)
			j.want("none has run")
			time.Sleep(joinMax - 1)
			j.answer(5, 6)
			j.pipe.wait(t.Context(), first[2])
			j.pipe.wait(t.Context(), first[3])
			j.want("another wave has come")
			time.Sleep(time.Nanosecond)
			j.want("it has waited long enough, for both together", 1)
			j.call(write, 1)
			j.want("that wave was given up", 1)

			j.answer(7, 8)
			j.call(write, full-1)
			j.want("a message that is nearly full")
			j.call(write, 1)
			j.want("a message that is full", full)
		})
	}
}

// Where many calls are on their way, reads wait for an answer to the latest message of reads, but neither for long nor for ever more.
func TestReadsWaitToBeJoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := newJoinTest(t)
		call, want, answer := j.call, j.want, j.answer
		call(false, joinFrom-1)
		want("the first message", joinFrom-1)
		call(false, 2)
		want("few are on their way", 2)
		call(false, 3)
		want("the latest message is not answered")
		answer(1)
		want("what was answered is older")
		answer(joinFrom)
		want("something of it was answered", 3)
		call(false, 4) // of 22
		time.Sleep(joinMax - 1)
		want("it is not time yet")
		time.Sleep(time.Nanosecond)
		want("they have waited long enough", 4)
		call(false, 6) // of 28
		want("a message that is nearly a quarter of all")
		call(false, 1)
		want("a quarter of all", 7)
		call(false, joinPart*joinFull)
		want("more than that", joinPart*joinFull)
		call(false, joinFull-1)
		want("a message that is nearly full")
		call(false, 1)
		want("a message that is full", joinFull)
		call(false, 2)
		want("the latest message is not answered")
		call(true, 1)
		want("a write does not wait", 3)
	})
}

// Calls to other nodes count towards the load from which reads wait, and keep the client busy meanwhile.
func TestReadsWaitWhileOtherNodesAreBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j, other := newJoinTest(t), newJoinTest(t)
		other.pipe.owner.calls = j.pipe.owner.calls
		other.call(false, joinFrom)
		other.want("the other node's first message", joinFrom)
		j.call(false, 1)
		j.want("this node has nothing to do", 1)
		j.call(false, joinFrom)
		j.want("its previous message is not answered")
		j.answer(1)
		j.want("it is answered", joinFrom)

		other.pipe.end(errPipelineDraining)
		j.call(false, joinFrom)
		j.want("no other node is busy, and these are half of all calls", joinFrom)
		j.pipe.end(errPipelineDraining)
		if left := j.pipe.owner.calls.Load(); left != 0 {
			t.Errorf("%d calls are counted after both streams have ended", left)
		}
	})
}

func TestWritesToSeveralShardsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := newJoinTest(t)
		j.pipe.owner.calls.Store(joinFrom) // to other nodes
		write := func(shards ...shard.ID) {
			var calls []*pipelineCall
			for _, id := range shards {
				c := newPipelineCall(newSpareCalls())
				c.write, c.route = true, &shardRoute{id: id}
				calls = append(calls, c)
			}
			if ok, err := j.pipe.push(calls); !ok || err != nil {
				t.Fatal(ok, err)
			}
		}
		write(1)
		j.want("the first message", 1)
		write(1, 2)
		j.want("the node has had writes to one shard only", 2)
		write(1, 2)
		j.want("the previous message is not answered")
		j.answer(3)
		j.want("one of its shards has answered", 2)

		write(1)
		time.Sleep(joinPeriods*joinMax - 1)
		j.want("it is not time yet")
		time.Sleep(time.Nanosecond)
		j.want("no shard answers", 1)

		write(2)
		j.want("the previous message is not answered")
		j.call(false, 1)
		j.want("a read does not wait for writes", 2)

		write(slices.Repeat([]shard.ID{1}, joinFullWrites)...)
		j.want("a full message", joinFullWrites)
		write(1)
		j.want("the recent writes were to one shard", 1)
	})
}
