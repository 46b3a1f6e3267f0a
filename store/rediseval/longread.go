package rediseval

import (
	"errors"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

// A read holds up the shard's writes while it has the store's lock, or is part of a log entry. So it starts there with
// a small budget. If that runs out it gives up, and its caller runs it again on a view.
const (
	shortWork       = 512 << 10
	shortScriptWork = 8 * shortWork // a script pays surcharges
	shortReplyBytes = 1 << 20
)

var errLong = errors.New("the read is long")

const errNeedsStore = resp.Error("ERR this command cannot read a snapshot")

// needsStore reports whether a command uses a store's counts or its hash index, of which a view has no copy.
func needsStore(c *redis.Command) bool {
	switch c.Name {
	case "dbsize", "randomkey", "scan", "cluster|countkeysinslot", "cluster|getkeysinslot":
		return true
	}
	return false
}

// setShort gives the transaction the budget of a short read, or the full one.
func (r *run) setShort(short bool) {
	if r.short, r.workMax = short, workMax; short {
		r.workMax = shortWork
	}
}

// isAlone reports whether the command is a transaction by itself.
func (c *call) isAlone() bool { return c == &c.first && !c.atomic }

// classifyRead sets the budget for the command that is about to run, and aborts one that cannot run where it is.
func (c *call) classifyRead() {
	if c.mode&redis.ShortReads != 0 && !c.query && c.isAlone() && !c.command.Is(redis.Write) {
		c.setShort(true)
	}
	switch {
	case c.parts != nil && (c.atomic || c.command.Is(redis.Script)):
		c.abort(errNeedsStore)
	case c.view != nil && needsStore(c.command):
		c.abort(errNeedsStore)
	case !c.short:
	case c.command.Is(redis.Script):
		c.workMax = shortScriptWork
	case c.isAlone() && needsStore(c.command):
		c.setShort(false)
	}
}

// leaveLock makes a short read give up. It does nothing in any other transaction.
func (r *run) leaveLock() {
	if r.short {
		r.abort(errLong)
	}
}
