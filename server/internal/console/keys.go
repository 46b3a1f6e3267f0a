package console

import (
	"bytes"
	"context"
	"encoding/json"
	"io"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/cursor"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	pageKeys      = 25
	valueBytesMax = 64 << 10 // that are shown
	// queryBytesMax holds two keys of the largest size, in base64.
	queryBytesMax = 96 << 10
	// More hot and large keys are fetched than shown, since a user may not read all of them.
	hotKeysFetched = 48
	hotKeysShown   = 16
)

// keyQuery is the body of a request for keys or for a value.
type keyQuery struct {
	Prefix []byte `json:"prefix"`
	Start  []byte `json:"start"` // the lowest key of the page
	Key    []byte `json:"key"`
}

func decodeQuery(body io.Reader) (q keyQuery, err error) {
	if err := json.NewDecoder(io.LimitReader(body, queryBytesMax)).Decode(&q); err != nil {
		return q, status.Errorf(codes.InvalidArgument, "The request is malformed or over %d bytes.", queryBytesMax)
	}
	return q, nil
}

// bounds returns the range of a page, which lies within the prefix whatever Start is. An empty end has no bound.
func (q keyQuery) bounds() (start, end []byte) {
	start, end = q.Prefix, bytes.Clone(q.Prefix)
	if bytes.HasPrefix(q.Start, q.Prefix) {
		start = q.Start
	}
	for len(end) > 0 && end[len(end)-1] == 0xff {
		end = end[:len(end)-1]
	}
	if len(end) > 0 {
		end[len(end)-1]++
	}
	return start, end
}

type keysView struct {
	Keys [][]byte `json:"keys"`
	Next []byte   `json:"next,omitempty"` // the Start of the next page
}

func (c *Console) serveKeys(r *request) (*document, error) {
	q, err := decodeQuery(r.Body)
	if err != nil {
		return nil, err
	}
	start, end := q.bounds()
	page, err := c.cfg.KV.Scan(r.Context(), &pb.ScanRequest{Start: start, End: end, Limit: pageKeys, KeysOnly: true})
	if err != nil {
		return nil, err
	}
	v := keysView{Keys: [][]byte{}}
	if v.Next, err = cursor.Decode(page.GetCursor()); err != nil {
		return nil, err
	}
	for _, item := range page.GetItems() {
		v.Keys = append(v.Keys, item.GetKey())
		r.read += len(item.GetKey())
	}
	return newJSON(v)
}

type valueView struct {
	Found   bool       `json:"found"`
	Value   []byte     `json:"value"` // its first valueBytesMax bytes
	Size    int        `json:"size"`
	Version uint64     `json:"version,string"`
	Slot    shard.Slot `json:"slot"`
	TTLMs   int64      `json:"ttlMs"`
	Leased  bool       `json:"leased"`
	// Collection stands in for Value and Size.
	Collection *collectionView `json:"collection,omitempty"`
}

func (c *Console) serveValue(r *request) (*document, error) {
	q, err := decodeQuery(r.Body)
	if err != nil {
		return nil, err
	}
	info, err := c.cfg.KV.TTL(r.Context(), &pb.TTLRequest{Key: q.Key})
	if err != nil {
		return nil, err
	}
	if info.GetType() != "" {
		v := valueView{Found: true, Version: info.GetVersion(), Slot: shard.SlotOf(q.Key), TTLMs: info.GetTtlMs()}
		if info.GetType() == "string" { // too long for a Get
			v.Size = int(info.GetLength())
			v.Value, err = c.viewLongString(r, q.Key)
		} else {
			v.Collection, err = c.viewCollection(r, q.Key, info)
		}
		if err != nil {
			return nil, err
		}
		return newJSON(v)
	}
	got, err := c.cfg.KV.Get(r.Context(), &pb.GetRequest{Key: q.Key})
	if err != nil {
		return nil, err
	}
	value := got.GetValue()
	r.read = len(value)
	return newJSON(valueView{Found: got.GetFound(), Value: value[:min(len(value), valueBytesMax)], Size: len(value),
		Version: got.GetVersion(), Slot: shard.SlotOf(q.Key), TTLMs: got.GetTtlMs(), Leased: got.GetLeased()})
}

type hotKeysView struct {
	Hottest []message `json:"hottest"`
	Largest []message `json:"largest"`
	Silent  []string  `json:"silent"`
}

func (c *Console) fetchHotKeys(ctx context.Context) (*pb.UsageResponse, error) {
	return c.cfg.Admin.Usage(ctx, &pb.UsageRequest{Keys: hotKeysFetched})
}

func (c *Console) serveHotKeys(r *request) (*document, error) {
	usage, err := c.hotKeys.get(r)
	if err != nil {
		return nil, err
	}
	return newJSON(hotKeysView{messages(readable(r, usage.GetHottest())), messages(readable(r, usage.GetLargest())),
		usage.GetSilent()})
}

// readable returns the first keys that the caller may read.
func readable[K interface{ GetKey() []byte }](r *request, keys []K) (shown []K) {
	for _, k := range keys {
		if len(shown) < hotKeysShown && r.id.CanRead(k.GetKey()) {
			shown = append(shown, k)
			r.read += len(k.GetKey())
		}
	}
	return shown
}
