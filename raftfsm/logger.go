package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/ostraka-db/ostraka/raftfsm/transport"
)

// raftLogger hands raft's messages to slog.
func raftLogger(to *slog.Logger) hclog.Logger {
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Warn, Output: io.Discard})
	logger.RegisterSink(slogSink{to: to})
	return logger
}

// severities lowers the messages that raft logs as warnings or errors although nobody has to act on them.
var severities = map[string]slog.Level{
	// Repeated for as long as a peer does not answer. The transport warns once, when the link goes down.
	"failed to heartbeat to":                  slog.LevelDebug,
	"failed to appendEntries to":              slog.LevelDebug,
	"failed to pipeline appendEntries":        slog.LevelDebug,
	"failed to start pipeline replication to": slog.LevelDebug,
	"failed to contact":                       slog.LevelDebug,
	"failed to make requestVote RPC":          slog.LevelDebug,
	"failed to make requestPreVote RPC":       slog.LevelDebug,

	// Part of any election.
	"heartbeat timeout reached, starting election":                                                                   slog.LevelInfo,
	"heartbeat timeout reached, not part of a stable configuration or a non-voter, not triggering a leader election": slog.LevelInfo,
	"no known peers, aborting election":                                                                              slog.LevelInfo,
	"not part of stable configuration, aborting election":                                                            slog.LevelInfo,
	"Election timeout reached, restarting election":                                                                  slog.LevelInfo,
	"duplicate requestVote from":                                                                                     slog.LevelInfo,
	"rejecting pre-vote request since we have a leader":                                                              slog.LevelInfo,
	"rejecting pre-vote request since our last term is greater":                                                      slog.LevelInfo,
	"rejecting pre-vote request since our last index is greater":                                                     slog.LevelInfo,
	"rejecting vote request since we have a leader":                                                                  slog.LevelInfo,
	"rejecting vote request since our last term is greater":                                                          slog.LevelInfo,
	"rejecting vote request since our last index is greater":                                                         slog.LevelInfo,
	"peer has newer term, stopping replication":                                                                      slog.LevelInfo,
	"new leader elected, stepping down":                                                                              slog.LevelInfo,

	// Part of a follower's catching up.
	"appendEntries rejected, sending older logs": slog.LevelDebug,
	"previous log term mis-match":                slog.LevelDebug,
	"skipping application of old log":            slog.LevelDebug,
	"clearing log suffix":                        slog.LevelInfo,

	// A transfer that breaks off is tried again. The leader logs each failure twice, the second time with this text.
	"failed to install snapshot": slog.LevelWarn,
	"failed to copy snapshot":    slog.LevelWarn,
	"failed to send snapshot to": slog.LevelDebug,

	// The scheduler logs the same error, unless the replica is stopping.
	"failed to take snapshot": slog.LevelDebug,
}

// slogSink implements hclog.SinkAdapter.
type slogSink struct{ to *slog.Logger }

func (s slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	at := severity(level, msg, args)
	if !s.to.Enabled(context.Background(), at) {
		return
	}
	var attrs []slog.Attr
	for pair := range slices.Chunk(args, 2) {
		// raft's "node" and "leader" are its own instance, and would hide the node's id in JSON.
		if _, self := pair[len(pair)-1].(*raft.Raft); !self {
			attrs = append(attrs, slog.Attr{Key: fmt.Sprint(pair[0]), Value: hclogValue(pair[len(pair)-1])})
		}
	}
	s.to.LogAttrs(context.Background(), at, msg, attrs...)
}

func severity(level hclog.Level, msg string, args []any) slog.Level {
	causedBy := func(cause error) bool {
		return slices.ContainsFunc(args, func(arg any) bool {
			err, _ := arg.(error)
			return errors.Is(err, cause)
		})
	}
	// The transport logs a lost link once. A change of leader breaks off a snapshot transfer, at both ends.
	if causedBy(transport.ErrLinkDown) || causedBy(transport.ErrDeposed) || causedBy(context.Canceled) {
		return slog.LevelDebug
	}
	if lowered, ok := severities[msg]; ok {
		return lowered
	}
	// A missing entry is how a leader finds that a follower needs a snapshot, and a follower that it is behind. Where
	// raft can't go on without the entry it also panics, or fails to start.
	switch {
	case causedBy(raft.ErrLogNotFound), level < hclog.Info:
		return slog.LevelDebug
	case level == hclog.Info:
		return slog.LevelInfo
	case level == hclog.Warn:
		return slog.LevelWarn
	}
	return slog.LevelError
}

// hclogValue renders what hclog would print as text and slog's JSON handler would not.
func hclogValue(v any) slog.Value {
	switch v := v.(type) {
	case hclog.Format: // hclog.Fmt: a lazy Printf
		return slog.StringValue(fmt.Sprintf(fmt.Sprint(v[0]), v[1:]...))
	case fmt.Stringer:
		return slog.StringValue(v.String())
	}
	return slog.AnyValue(v)
}
