package rediseval

import (
	"crypto/sha1"
	"strings"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store/rediseval/internal/script"
)

// scriptsLevel is the format level from which scripts share their transaction's budget (script_budget.go), run at the
// memory limit (script_memory.go), and are evicted by their last use (script_store.go).
const scriptsLevel = 5

func init() {
	register(handlers{"eval": eval, "eval_ro": eval, "evalsha": evalSHA, "evalsha_ro": evalSHA})
}

func eval(c *call) error {
	keyCount, err := c.scriptKeyCount()
	if err != nil {
		return err
	}
	s, err := c.loadScript(c.args[1], false)
	if err != nil {
		return err
	}
	return c.runScript(s, keyCount)
}

func evalSHA(c *call) error {
	if len(c.args[1]) != 2*sha1.Size {
		return redis.ErrNoScript
	}
	keyCount, err := c.scriptKeyCount()
	if err != nil {
		return err
	}
	sha := strings.ToLower(string(c.args[1]))
	stored, ok := c.namedScript(sha)
	if !ok {
		return redis.ErrNoScript
	}
	s, err := script.Compile(sha, stored.Value)
	if err != nil {
		return err
	}
	c.noteScriptUse(stored)
	c.spendRecompile(s, stored.Value)
	return c.runScript(s, keyCount)
}

func (c *call) scriptKeyCount() (int, error) {
	switch n, err := parseInt(c.args[2]); {
	case err != nil:
		return 0, err
	case n > int64(len(c.args)-3):
		return 0, resp.Error("ERR Number of keys can't be greater than number of args")
	case n < 0:
		return 0, resp.Error("ERR Number of keys can't be negative")
	default:
		return int(n), nil
	}
}

func (c *call) runScript(s *script.Script, keyCount int) error {
	writes := c.command.Is(redis.Write)
	if !writes && s.Shebang && !s.NoWrites {
		return resp.Error("ERR Can not execute a script with write flag using *_ro command.")
	}
	db, readOnly := c.db, c.readOnly
	c.readOnly = readOnly || !writes || s.NoWrites
	host := &scriptHost{call: c, memory: c.admitScript(s)}
	mark := len(c.out.Buf)
	host.runMetered(s, c.args[3:3+keyCount], c.args[3+keyCount:])
	c.disguiseAbort(mark)
	c.checkGrowth(&host.memory)
	c.db, c.readOnly = db, readOnly
	return nil
}

// disguiseAbort changes a script's own reply, which begins at mark, if it reads like that of a transaction that was
// rolled back. Its caller would run it again.
func (c *call) disguiseAbort(mark int) {
	for _, text := range []resp.Error{redis.ErrNotServed, redis.ErrScriptMissing, redis.ErrTransactionTooLarge} {
		if c.level >= scriptsLevel && redis.IsError(c.out.Buf[mark:], text) {
			c.out.Buf = c.out.Buf[:mark]
			c.out.Error(string(text) + " (says the script)")
		}
	}
}

// scriptHost is the transaction as one run of a script sees it.
type scriptHost struct {
	*call
	budget script.Budget
	// granted is what budget.Steps was when the script last got control.
	granted int
	memory  scriptMemory
	hasTurn bool // see scriptTurn
}

func (h *scriptHost) Call(protocol resp.Protocol, args [][]byte) []byte {
	h.beginCall(args)
	reply := h.reply(protocol, args)
	h.endCall()
	return reply
}

func (h *scriptHost) reply(protocol resp.Protocol, args [][]byte) []byte {
	const notFromScript = "-ERR This Redis command is not allowed from script\r\n"
	command, err := redis.LookupAt(h.level, args)
	switch {
	case err != nil && redis.IsKnown(h.level, args):
		return []byte("-ERR Wrong number of args calling Redis command from script\r\n")
	case err != nil && is(args[0], "cluster"): // what the table lacks of it, such as RESET, Redis refuses too
		return []byte(notFromScript)
	case err != nil || command.Is(redis.Internal):
		return []byte("-ERR Unknown Redis command called from script\r\n")
	case command.Name == "wait": // no replica has the script's writes yet
		return []byte(":0\r\n")
	case command.Is(redis.NoScript) || command.Is(redis.Local) && !command.Is(redis.Evaluated):
		return []byte(notFromScript)
	case !h.permits(command, args):
		return []byte("-ERR ACL failure in script: No permissions to access a key\r\n")
	case !h.readOnly && !h.memory.admit(command):
		return []byte("-" + errOutOfMemory + "\r\n")
	}
	h.surchargeNumbers(command, args)
	h.noteReadKeys(args)
	return h.invoke(protocol, args...)
}

func (h *scriptHost) Allowed(args [][]byte) (allowed, known bool) {
	h.beginCall(args)
	h.endCall()
	command, err := redis.LookupAt(h.level, args)
	if err != nil || command.Is(redis.Internal) {
		return false, false
	}
	return h.permits(command, args), true
}

func (h *scriptHost) permits(command *redis.Command, args [][]byte) bool {
	return h.rights == nil || (&call{run: h.run, args: args, command: command}).permitted()
}

func (h *scriptHost) Seed() uint32 { return h.random().Uint32() }
