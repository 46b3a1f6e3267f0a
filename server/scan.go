package server

import (
	"bytes"
	"context"
	"fmt"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A cursor is where the next page begins. Callers must not look inside.
//
//	format (1 byte, 1) │ first key that may be in the next page
const cursorFormat = 1

func encodeCursor(next []byte) []byte {
	return append([]byte{cursorFormat}, next...)
}

func decodeCursor(cursor []byte) (next []byte, err error) {
	switch {
	case cursor[0] != cursorFormat:
		return nil, reqerr.Field("cursor", fmt.Sprintf("format %d, this node reads %d: begin the scan again", cursor[0], cursorFormat))
	case len(cursor) == 1:
		return nil, reqerr.Field("cursor", "truncated")
	}
	return cursor[1:], nil
}

// Scan implements ostrakapb.KVServer: one page of one shard. An expired key is listed until the shard's
// time, which moves with its log, has passed the key's end.
func (s *kvService) Scan(ctx context.Context, r *ostrakapb.ScanRequest) (*ostrakapb.ScanResponse, error) {
	from, to, err := scanRange(r)
	if err != nil {
		return nil, err
	}
	shown, err := s.openScan(ctx, r)
	if err != nil {
		return nil, err
	}
	limits := s.node.Limits()
	answer := new(ostrakapb.ScanResponse)
	next, more := shown.from.scan(from, to, scanItems(r, limits), shown.into(answer, r.GetKeysOnly(), limits.ScanBytesMax))
	if more {
		answer.Cursor = encodeCursor(next)
	}
	shown.tell(answer, shown.from.Seen(0))
	return answer, nil
}

// openScan opens a shard's memory for a scan.
func (s *kvService) openScan(ctx context.Context, r *ostrakapb.ScanRequest) (shown shardReader, err error) {
	d, err := demandOf(r)
	if err != nil {
		return shown, err
	}
	if d.Level == raftfsm.Lease { // it would have to hold for the whole page
		d.Level = raftfsm.Linearizable
	}
	if err := checkClient(r.GetHeader()); err != nil {
		return shown, err
	}
	id := shard.ID(r.GetShard())
	found, err := s.replicaOf(ctx, id)
	if err != nil {
		return shown, err
	}
	if shown, err = openReader(ctx, id, found, d); err != nil {
		return shown, err
	}
	return shown, shown.meets(&d)
}

// scanItems is how many items a page has at most.
func scanItems(r *ostrakapb.ScanRequest, limits Limits) int {
	if asked := r.GetLimit(); asked != 0 && int64(asked) < int64(limits.ScanItemsMax) {
		return int(asked)
	}
	return limits.ScanItemsMax
}

// scanRange returns [from, to), to nil without an end.
func scanRange(r *ostrakapb.ScanRequest) (from, to []byte, err error) {
	from = r.GetStart()
	if len(r.GetCursor()) > 0 {
		if from, err = decodeCursor(r.GetCursor()); err != nil {
			return nil, nil, err
		}
	}
	if len(r.GetEnd()) > 0 {
		to = r.GetEnd()
	}
	return from, to, nil
}

// into returns what puts items into an answer. The item that reaches bytesMax is the last, so that one of any size can be passed.
func (r shardReader) into(answer *ostrakapb.ScanResponse, keysOnly bool, bytesMax int) func(key, value []byte, m store.Meta) bool {
	size := 0
	return func(key, value []byte, m store.Meta) bool {
		item := &ostrakapb.Item{Key: bytes.Clone(key), Version: uint64(m.Version), TtlMs: r.from.TTL(m).Milliseconds(), Lease: []byte(m.Lease)}
		size += len(key)
		if !keysOnly {
			item.Value = bytes.Clone(value)
			size += len(value)
		}
		answer.Items = append(answer.Items, item)
		return size < bytesMax
	}
}

// tell puts into an answer which state it shows.
func (r shardReader) tell(answer *ostrakapb.ScanResponse, seen raftfsm.Seen) {
	answer.SeenVersion, answer.SeenIndex, answer.AgeUs = uint64(seen.Version), seen.Index, r.ageMicros
}
