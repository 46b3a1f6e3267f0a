package exec

import (
	"context"
	"fmt"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/watch"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Replica is a shard's replica on this node. raftfsm.Group documents the methods.
type Replica interface {
	watch.Source
	Write(ctx context.Context, op *store.Op, session raftfsm.Session) (store.Result, error)
	Submit(writes []*raftfsm.Write) (accepted int, err error)
	SessionTime() store.Time
	BeginRound(ended chan<- struct{}) raftfsm.Round
	Open(ctx context.Context, d raftfsm.Demand) (Reader, error)
	Position(ctx context.Context) (store.Position, error)
	Cut(ctx context.Context) (raftfsm.Cut, error)
	NoteUse(keys [][]byte)
}

// Reader reads a replica's store. raftfsm.Read documents the methods.
type Reader interface {
	Warm(keys [][]byte)
	Get(key, dst []byte) (value []byte, m store.Meta, ok bool, err error)
	// AppendString is the store's.
	AppendString(dst []byte, p *store.PagedString) ([]byte, error)
	Peek(key []byte) (m store.Meta, ok bool, err error)
	Query(key, program, rights []byte, valueBytesMax, replyBytesMax int, dst []byte) ([]byte, error)
	OpenReply(key, program, rights []byte, valueBytesMax int) (*raftfsm.Reply, error)
	OnWait(func())
	TTL(store.Meta) time.Duration
	WallOffset() store.Time
	Meets(*raftfsm.Demand) error
	CheckSlots(slotsVersion uint64) error
	Seen(latest store.Version) raftfsm.Seen
	Age() (age time.Duration, known bool)
	// Scan leaves out reserved keys, unless all is set.
	Scan(from, to []byte, all bool, limit int, fn func(key, value []byte, m store.Meta) bool) (next []byte, more bool)
	Freeze(from, to []byte) (*store.RangeView, error)
}

// HostReplica finds a shard's replica among those of a host, which is nil while its node is blank or starting.
func HostReplica(host *raftfsm.Host, id shard.ID) (Replica, bool) {
	if host == nil {
		return nil, false
	}
	g, ok := host.Group(id)
	return groupReplica{g}, ok
}

type groupReplica struct{ *raftfsm.Group }

func (g groupReplica) Open(ctx context.Context, d raftfsm.Demand) (Reader, error) {
	r, err := g.Group.Open(ctx, d)
	if err != nil {
		return nil, err
	}
	return groupReader{r}, nil
}

type groupReader struct{ *raftfsm.Read }

func (r groupReader) AppendString(dst []byte, p *store.PagedString) ([]byte, error) {
	value, err := r.Store.AppendString(dst, p)
	if err != nil {
		err = fmt.Errorf("%w: a large string was replaced while it was read", raftfsm.ErrNotConfirmed)
	}
	return value, err
}

func (r groupReader) Scan(from, to []byte, all bool, limit int,
	fn func(key, value []byte, m store.Meta) bool) ([]byte, bool) {
	if all {
		return r.Store.ScanAll(from, to, limit, 0, fn)
	}
	return r.Store.Scan(from, to, limit, 0, fn)
}
