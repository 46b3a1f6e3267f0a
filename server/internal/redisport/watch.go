package redisport

import (
	"bytes"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

type watchedKey struct {
	db   int
	name string
}

func unwatch(c *conn, args [][]byte) error {
	c.endTransaction()
	return replyOK(c, args)
}

// watch reads the keys' versions, which become the transaction's conditions.
func watch(c *conn, args [][]byte) error {
	if c.queued >= 0 {
		return resp.Error("ERR WATCH inside MULTI is not allowed")
	}
	tx, keys, p := &c.tx, args[1:], redis.Program{Database: c.db}
	for _, key := range keys {
		p.Commands = resp.AppendCommand(p.Commands, []byte("keyversion"), key)
	}
	if tx.bytes+2*len(p.Commands)+entryBytes*len(keys) > commandBytesMax {
		return errTransactionSize
	}
	if tx.watched == nil {
		tx.watched = make(map[watchedKey]bool)
	}
	before := len(tx.program.Watched)
	err := c.do(&p, func(raw []byte) error {
		version, err := intOf(raw)
		if key := (watchedKey{c.db, string(keys[0])}); err == nil && !tx.watched[key] {
			tx.watched[key], tx.bytes = true, tx.bytes+2*len(key.name)+entryBytes
			tx.program.Watched = append(tx.program.Watched,
				redis.Watch{Database: c.db, Key: []byte(key.name), Version: uint64(version)})
		}
		keys = keys[1:]
		return err
	})
	if err == nil {
		err = c.watchAbsent(tx.program.Watched[before:])
	}
	if err != nil {
		// A client that has pipelined the transaction behind this command must not see it commit unguarded.
		tx.failed = true
		return err
	}
	return replyOK(c, args)
}

// absentKeys are the keys that one WATCH did not find. Such a key has version 0 again after it was created and deleted,
// although the client may have read it in between. Its store.Stamp shows that, but may differ between replicas, and so
// can't be a condition in the log. EXEC compares the stamps before it sends the transaction. What comes and goes after
// that, the client has not read.
type absentKeys struct {
	// query has a KEYSTAMPS for each key.
	query redis.Program
	// stamps is what readAbsent returned at the WATCH.
	stamps []byte
}

func (c *conn) watchAbsent(watched []redis.Watch) error {
	a := absentKeys{query: redis.Program{Database: c.db}}
	for _, w := range watched {
		if w.Version == 0 {
			a.query.Commands = resp.AppendCommand(a.query.Commands, []byte("keystamps"), w.Key)
		}
	}
	if a.query.Commands == nil {
		return nil
	}
	cluster, err := c.connect(false)
	if err != nil || cluster.FormatLevel() < redis.ModesLevel {
		return err
	}
	a.stamps, err = c.readAbsent(&a.query)
	c.tx.absent, c.tx.bytes = append(c.tx.absent, a), c.tx.bytes+len(a.query.Commands)+len(a.stamps)+2*entryBytes
	return err
}

// anyWritten reports whether a key may have existed since its WATCH.
func (c *conn) anyWritten(absent []absentKeys) (bool, error) {
	for _, a := range absent {
		stamps, err := c.readAbsent(&a.query)
		if err != nil || stamps == nil || !bytes.Equal(stamps, a.stamps) {
			return true, err
		}
	}
	return false, nil
}

// readAbsent returns the stamps of keys, or nil unless all are known to be absent.
func (c *conn) readAbsent(query *redis.Program) (stamps []byte, err error) {
	const existsBit = 1
	absent := true
	err = c.do(query, func(raw []byte) error {
		v, _, err := resp.Parse(raw)
		absent = absent && v.Kind == resp.KindBulk && len(v.Bytes) > 0 && v.Bytes[0]&existsBit == 0
		stamps = append(stamps, v.Bytes...)
		return err
	})
	if !absent {
		return nil, err
	}
	return stamps, err
}
