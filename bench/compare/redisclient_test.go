package main

import (
	"context"
	"errors"
	"testing"

	goredis "github.com/redis/go-redis/v9"
)

// scriptedReplies answers a pipeline in place of a server: an error, or the value of the replication wait.
type scriptedReplies []any

func (scriptedReplies) DialHook(next goredis.DialHook) goredis.DialHook          { return next }
func (scriptedReplies) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

func (s scriptedReplies) ProcessPipelineHook(goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(_ context.Context, commands []goredis.Cmder) error {
		for i, command := range commands {
			if err, ok := s[i].(error); ok {
				command.SetErr(err)
			} else if s[i] != nil {
				command.(*goredis.Cmd).SetVal(s[i])
			}
		}
		return nil
	}
}

func TestWritesCountOnlyOnceReplicated(t *testing.T) {
	refused := errors.New("OOM")
	for i, c := range []struct {
		replies scriptedReplies // to SET, GET, SET, SET and the wait
		wait    *replicationWait
		failed  [3]int
	}{
		{scriptedReplies{nil, goredis.Nil, nil, nil, int64(1)}, waitMemory, [3]int{}},
		{scriptedReplies{nil, nil, nil, nil, int64(0)}, waitMemory, [3]int{1, 0, 2}},
		{scriptedReplies{nil, nil, nil, refused, int64(2)}, waitMemory, [3]int{0, 0, 1}},
		{scriptedReplies{nil, refused, nil, nil, refused}, waitMemory, [3]int{1, 1, 2}},
		{scriptedReplies{nil, nil, nil, nil, int64(1), []any{int64(1), int64(2)}}, waitAOF, [3]int{}},
		{scriptedReplies{nil, nil, nil, nil, int64(1), []any{int64(1), int64(0)}}, waitAOF, [3]int{1, 0, 2}},
		{scriptedReplies{nil, nil, nil, nil, int64(1), []any{int64(0), int64(1)}}, waitAOF, [3]int{1, 0, 2}},
		{scriptedReplies{nil, nil, nil, nil, int64(1), int64(1)}, waitAOF, [3]int{1, 0, 2}},
	} {
		one, two := [][]byte{{'a'}}, [][]byte{{'b'}, {'c'}}
		calls := []*redisCall{{keys: one, values: one}, {keys: one}, {keys: two, values: two}}
		target := newPerCaller("127.0.0.1:0", c.wait, 1)
		target.client.AddHook(c.replies)
		target.roundTrip(t.Context(), calls...)
		for j, call := range calls {
			if call.failed != c.failed[j] || (call.err != nil) != (call.failed > 0) {
				t.Errorf("case %d, call %d: %d failed, want %d: %v", i, j, call.failed, c.failed[j], call.err)
			}
		}
		if err := target.close(); err != nil {
			t.Error(err)
		}
	}
}
