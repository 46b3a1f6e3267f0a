package collections

import (
	"context"
	"strconv"

	"github.com/ostraka-db/ostraka/proto/resp"
)

// The parts of a stream, in the order in which they are written, and their members.
const (
	partEntry    = "entry"    // ID, field, value, …
	partIDs      = "ids"      // last ID, entries added, highest deleted ID
	partGroup    = "group"    // name, last delivered ID, entries read or -1
	partConsumer = "consumer" // group, name
	partPending  = "pending"  // group, ID, consumer, idle milliseconds, deliveries
)

func (r *reader) readStream(ctx context.Context) error {
	key := string(r.head.Key)
	err := r.byID(ctx, func(start, count string) []string { return []string{"xrange", key, start, "+", "count", count} },
		2, func(entry []resp.Value) error {
			return r.write(partEntry, append(entry[:1:1], entry[1].Elements...)...)
		})
	if err != nil {
		return err
	}
	// Read after the entries, the last ID is not below any of them.
	info, err := r.do(ctx, "xinfo", "stream", key)
	if err != nil {
		return err
	}
	if err := r.write(partIDs, field(info, "last-generated-id"), field(info, "entries-added"),
		field(info, "max-deleted-entry-id")); err != nil || field(info, "groups").Int == 0 {
		return err
	}
	groups, err := r.do(ctx, "xinfo", "groups", key)
	for i := 0; err == nil && i < len(groups.Elements); i++ {
		err = r.readGroup(ctx, groups.Elements[i])
	}
	return err
}

func (r *reader) readGroup(ctx context.Context, info resp.Value) error {
	key, name, read := string(r.head.Key), field(info, "name"), field(info, "entries-read")
	if read.IsNull() {
		read = resp.Value{Kind: resp.KindInt, Int: -1}
	}
	if err := r.write(partGroup, name, field(info, "last-delivered-id"), read); err != nil {
		return err
	}
	consumers, err := r.do(ctx, "xinfo", "consumers", key, string(name.Bytes))
	for i := 0; err == nil && i < len(consumers.Elements); i++ {
		err = r.write(partConsumer, name, field(consumers.Elements[i], "name"))
	}
	if err != nil || field(info, "pending").Int == 0 {
		return err
	}
	pending := func(start, count string) []string {
		return []string{"xpending", key, string(name.Bytes), start, "+", count}
	}
	return r.byID(ctx, pending, 4, func(p []resp.Value) error {
		return r.write(partPending, append([]resp.Value{name}, p...)...)
	})
}

// byID pages through rows of a width that begin with an ID.
func (r *reader) byID(ctx context.Context, command func(start, count string) []string, width int,
	yield func([]resp.Value) error) error {
	for start := "-"; ; {
		rows, count, err := r.page(ctx, func(count int) []string { return command(start, strconv.Itoa(count)) })
		if err != nil {
			return err
		}
		for _, row := range rows {
			if len(row.Elements) != width {
				return errUnexpected
			}
			if err := yield(row.Elements); err != nil {
				return err
			}
			start = "(" + string(row.Elements[0].Bytes)
		}
		if len(rows) < count {
			return nil
		}
	}
}

// field returns a value of a reply of names and values in turn.
func field(pairs resp.Value, name string) resp.Value {
	for i := 0; i+1 < len(pairs.Elements); i += 2 {
		if string(pairs.Elements[i].Bytes) == name {
			return pairs.Elements[i+1]
		}
	}
	return resp.Value{}
}
