package rediseval

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"sync"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Limits that all replicas must share. Work is counted in bytes read and written.
const (
	// workMax bounds one transaction. It is about a second's work, or a million members added.
	workMax = 2 << 30
	// A program that is not atomic ends early once it has done so much, so that others get their turn.
	programWork       = 16 << 20
	programReplyBytes = 256 << 10
	// EntryWork is the work after which a log entry's further programs are refused. With replyWork for each byte of a
	// reply, it also bounds the memory that an entry's replies take, to 128 MiB and one reply.
	EntryWork = workMax
	replyWork = 16
	// ReplyBytesMax bounds Request.ReplyBytesMax.
	ReplyBytesMax = 64 << 20
)

// Request is a program with what the leader has added to it.
type Request struct {
	Slot            shard.Slot // by which it was routed
	Program, Rights []byte
	ValueBytesMax   int
	ReplyBytesMax   int
	// ScriptMiB is what one run of a script may allocate. 0: the most that any may.
	ScriptMiB uint8
	// Offset is the wall clock minus shard time.
	Offset store.Time
	// Memory is what the leader knew of the shard's memory. It decides what scripts may write.
	Memory store.MemoryState
	// Capacity is store.Op.Capacity.
	Capacity int64
	// StopIfExpiring ends a query as soon as it is Expiring, for a caller that would discard its replies anyway.
	StopIfExpiring bool
	// Locks says what the program does at a locked slot.
	Locks LockRule
	// FirstOnly ends a program that is not atomic after its first command.
	FirstOnly bool
	// View makes a query read that view of its store.
	View *store.RangeView
	// Short ends a query before a command that would hold the store's lock for long. See Outcome.Long.
	Short bool
}

// Outcome is what became of a Request.
type Outcome struct {
	// Status is StatusOK, StatusNotOwned or StatusInvalid.
	Status  store.Status
	Replies []byte
	// Crossed means that nothing was done, because the first command needs the slot Missing. Replies says so.
	Crossed bool
	Missing shard.Slot
	// Locked means that nothing was done, because the first command needs a locked slot. There are no replies.
	Locked bool
	// Long means that nothing was done, because the first command is not Short, and should run on a view. NeedsStore
	// means that it cannot run on one.
	Long, NeedsStore bool
	// Work is what the program has cost, in the unit of EntryWork.
	Work int64
	// Expiring means that a query has met a key which has expired by the caller's time, but not yet by the store's.
	Expiring bool

	// aborted means that the last reply is the reason for a rollback.
	aborted bool
}

// Apply runs a program from the log. Only the store's writer may call it.
func Apply(s *store.Store, q *Request) Outcome {
	r := newRun(s, q)
	defer r.release()
	o := r.execute(q)
	o.Replies, o.Work = bytes.Clone(o.Replies), r.spent+replyWork*int64(len(o.Replies))
	return o
}

// CoversShard reports whether a program has a command about all keys of a shard. Such a command would silently pass
// over slots that are fenced for a move.
func CoversShard(program []byte) bool {
	p, _ := redis.DecodeProgram(program)
	return p.Flags()&redis.Keyspace != 0
}

// Query runs a program that does not write, as of the shard time now, and appends its replies to dst. It may be called
// from any goroutine.
func Query(s *store.Store, q *Request, now store.Time, dst []byte) Outcome {
	return query(s, q, now, dst, nil)
}

func query(s *store.Store, q *Request, now store.Time, dst []byte, parts *Reply) Outcome {
	r := newRun(s, q)
	defer r.release()
	if r.parts = parts; parts != nil {
		r.out.Headers = &parts.headers
	}
	r.readOnly, r.query, r.shardTime, r.level = true, true, now, store.LevelMax
	r.stopIfExpiring, r.view = q.StopIfExpiring, q.View
	o := r.execute(q)
	o.Replies, o.Expiring = append(dst, o.Replies...), r.expiring
	return o
}

// run is the evaluation of one program.
type run struct {
	program
	transaction

	// Memory that is reused. Nothing in it may show in a result.
	writer  resp.Writer
	reader  redis.Reader
	first   call
	keys    keyTable
	scratch []byte
}

// program is the part of a run that starts anew with each Request.
type program struct {
	store *store.Store
	view  *store.RangeView // see Request
	slot  shard.Slot       // by which it was routed
	// level is the format level whose rules apply. A query is never replayed, so it has the newest.
	level                        uint32
	rights                       *redis.Rights
	valueBytesMax, replyBytesMax int
	offset, shardTime            store.Time
	scriptMiB                    uint8
	trimStep                     int64
	memory                       store.MemoryState
	capacity                     int64 // see Request
	// query means that the program is not from the log. readOnly is set for a read-only script too.
	query, readOnly          bool
	expiring, stopIfExpiring bool
	compiled                 compiledScripts
	locks                    lockCheck
	mode                     redis.Mode
	atomic                   bool
	// spent is the work of the transactions that have ended.
	spent int64
	out   *resp.Writer
	// parts takes the reply as it is written, if it is set.
	parts *Reply
}

// transaction is the part of a run that starts anew with each transaction.
type transaction struct {
	tx *store.Tx
	db int
	// work may reach workMax.
	work, workMax int64
	rand          *rand.Rand
	// short means that workMax is that of a short read.
	short bool
	// spansSlots means that it depends on keys of several slots being in one shard.
	spansSlots bool
	// joined means that it holds several commands which need not be atomic.
	joined bool
	// metered means that a script is running, and pays surcharges.
	metered bool
	// quiet drops keyspace events.
	quiet bool
	// readKeys is what READKEYS replies next; nil before the first.
	readKeys [][]byte
	// subscribers holds the buckets that subscriberLists has read.
	subscribers map[int][][]byte
}

var runs = sync.Pool{New: func() any { return new(run) }}

func newRun(s *store.Store, q *Request) *run {
	r := runs.Get().(*run)
	r.program = program{store: s, slot: q.Slot, level: s.Level(), offset: q.Offset, memory: q.Memory, out: &r.writer}
	r.writer.Buf, r.capacity = r.writer.Buf[:0], q.Capacity
	r.scriptMiB = q.ScriptMiB
	r.valueBytesMax = min(cmp.Or(q.ValueBytesMax, s.Limits().ValueBytesMax), s.Limits().ValueBytesMax)
	r.replyBytesMax = min(cmp.Or(q.ReplyBytesMax, ReplyBytesMax), ReplyBytesMax)
	return r
}

func (r *run) release() {
	if cap(r.writer.Buf) > 4*programReplyBytes {
		r.writer.Buf = nil
	}
	r.reader.Close()
	r.store, r.view, r.parts, r.writer.Headers, r.first = nil, nil, nil, nil, call{}
	runs.Put(r)
}

func (r *run) execute(q *Request) Outcome {
	p, err := r.reader.Open(r.level, q.Program)
	var rightsErr error
	if r.rights, rightsErr = redis.DecodeRights(q.Rights); err != nil || rightsErr != nil {
		return Outcome{Status: store.StatusInvalid}
	}
	if r.view == nil && !r.store.Owns(uint16(q.Slot)) {
		return Outcome{Status: store.StatusNotOwned}
	}
	r.trimStep = int64(cmp.Or(p.TrimStep, redis.DefaultTrimStep))
	r.mode, r.atomic, r.locks.rule = p.Mode, p.Atomic, q.Locks
	for rest, cold, join := p.Commands, p.Commands, !r.query && !q.FirstOnly; ; {
		if 0 < len(rest) && len(rest) <= len(cold) {
			cold = r.prefetch(p.Database, rest)
		}
		mark, start := len(r.out.Buf), rest
		r.out.Protocol, r.readOnly, r.transaction = p.Protocol, r.query, transaction{db: p.Database}
		err := r.transact(func() {
			r.setShort(q.Short)
			if p.Atomic {
				r.exec(&p)
				rest = nil
			} else if len(rest) > 0 {
				if rest = r.next(rest); join {
					rest = r.nextAlike(start, rest)
				}
			}
		})
		if r.spent += r.work; err != nil {
			if r.out.Buf = r.out.Buf[:mark]; r.joined { // only one of the commands has failed
				rest, join = start, false
				continue
			}
			if long := r.short && (err == errLong || r.work > r.workMax); long && r.query && mark == 0 {
				return Outcome{Status: store.StatusOK, Long: true}
			} else if long {
				err = errReplyTooLarge
			}
			missing, crossed := errors.AsType[unservedError](err)
			if mark > 0 && (crossed || err == errReplyTooLarge || err == errLocked || err == errNeedsStore ||
				err == redis.ErrScriptMissing) {
				break // it may succeed elsewhere, alone or later
			}
			if err == errLocked {
				return Outcome{Status: store.StatusOK, Locked: true}
			}
			r.out.Error(err.Error())
			return Outcome{Status: store.StatusOK, Replies: r.out.Buf, Crossed: crossed, Missing: shard.Slot(missing),
				NeedsStore: err == errNeedsStore, aborted: true}
		}
		if len(rest) == 0 || q.FirstOnly || r.spent > programWork || len(r.out.Buf) > programReplyBytes {
			break
		}
	}
	return Outcome{Status: store.StatusOK, Replies: r.out.Buf}
}

// prefetch has the store fetch the first keys of the next few commands from memory, and returns the commands after
// those. It takes the store's read lock, so no transaction may be open.
func (r *run) prefetch(db int, commands []byte) (rest []byte) {
	calls, rest := r.reader.Peek(commands)
	if len(calls) < 2 {
		return rest
	}
	places := make([]store.Place, 0, store.WarmMax)
	var name []byte
	for _, c := range calls {
		if c.Command == nil || len(c.Args) < 2 {
			continue
		}
		if first, _, _, _ := c.Command.KeyRange(); first == 1 && !bytes.Equal(c.Args[1], name) {
			name = c.Args[1]
			places = append(places, store.Place{Slot: uint16(shard.SlotIn(db, name)), Key: shard.StoredKey(db, name)})
		}
	}
	if r.query {
		r.store.Warm(places)
	} else {
		r.store.WarmForWrites(places)
	}
	return rest
}

// next runs the first of some commands, and returns the others.
func (r *run) next(commands []byte) (rest []byte) {
	decoded, rest := r.reader.Next(commands)
	r.first = call{run: r, args: decoded.Args, command: decoded.Command}
	r.first.dispatch()
	return rest
}

// nextAlike goes on with the commands that do to the same collection what the first of start has just done, and
// returns the others. A pipeline of pushes then writes the head and the upper pages once. Strings are left out, because
// a watch shows each of their values.
func (r *run) nextAlike(start, rest []byte) []byte {
	c := r.first.command
	if c == nil || len(rest) == 0 || len(r.keys.all) != 1 || r.keys.all[0].typ == store.TypeString {
		return rest
	}
	if first, last, _, movable := c.KeyRange(); first != 1 || last != 1 || movable || !c.Is(redis.Write) {
		return rest
	}
	n := bytes.IndexByte(start, '\n') + 1
	for _, arg := range r.first.args[:2] {
		n += bytes.IndexByte(start[n:], '\n') + 1 + len(arg) + len("\r\n")
	}
	for bytes.HasPrefix(rest, start[:n]) && r.work < programWork && len(r.out.Buf) < programReplyBytes {
		r.joined = true
		rest = r.next(rest)
	}
	return rest
}

// exec is EXEC.
func (r *run) exec(p *redis.Program) {
	for _, watch := range p.Watched {
		if uint64(r.load(watch.Database, watch.Key).version) != watch.Version {
			r.out.NullArray()
			return
		}
	}
	mark, n := r.out.Defer(), 0
	for rest := p.Commands; len(rest) > 0; n++ {
		rest = r.next(rest)
	}
	r.out.EndArray(mark, n)
	r.checkReply() // a snapshot could not hold a session's replies beyond ReplyBytesMax
	r.spansSlots = r.keys.spansSlots()
}

// transact runs body in a transaction. It returns the reason if that was aborted.
func (r *run) transact(body func()) error {
	r.workMax = workMax
	switch {
	case r.view != nil:
		r.tx = r.view.BeginRead()
	case r.query:
		r.tx = r.store.BeginRead()
	default:
		r.tx = r.store.Begin()
	}
	r.shardTime = max(r.shardTime, r.tx.Time())
	defer r.keys.reset()
	if err := r.attempt(body); err != nil || r.query {
		r.tx.Rollback()
		return err
	}
	r.tx.Commit() // not under attempt: a replica must not go on with half a commit
	return nil
}

// attempt turns a panic into an error. Pages can be wrong, since a restore writes them as they come, and an entry that
// ended the process would end every replica, again at each restart.
func (r *run) attempt(body func()) (err error) {
	defer func() {
		switch what := recover().(type) {
		case nil:
		case aborted:
			err = what.reason
		default:
			reportPanic(fmt.Sprintf("%v\n%s", what, debug.Stack()))
			err = errInternal
		}
	}()
	body()
	if r.spansSlots && r.tx.Writes() && r.level < redis.ModesLevel {
		r.markSpan()
	}
	return nil
}

// reportPanic is replaced by tests.
var reportPanic = func(what string) { slog.Error("a Redis command panicked and was rolled back", "panic", what) }

// markSpan records, once for each shard, that splitting it would break an application. From format level 5 on
// nothing does. See SpansSlots.
func (r *run) markSpan() {
	prefix, marked := shard.Reserved(shard.KindMark), false
	r.tx.Ascend(prefix, shard.Reserved(shard.KindMark+1), func([]byte, store.Entry) bool { marked = true; return false })
	if slot := r.keys.all[0].slot; !marked {
		r.must(r.tx.Put(append(prefix, shard.SlotKey(slot)...), store.Entry{Slot: uint16(slot)}))
	}
}

// SpansSlots reports whether a store has served a write that was atomic across slots, below format level 5.
func SpansSlots(s *store.Store) (marked bool) {
	s.ScanAll(shard.Reserved(shard.KindMark), shard.Reserved(shard.KindMark+1), 1, 0,
		func([]byte, []byte, store.Meta) bool { marked = true; return false })
	return marked
}

// aborted is the panic that ends a transaction.
type aborted struct{ reason error }

// abort rolls the transaction back, and makes reason its reply. It does not return.
func (r *run) abort(reason error) { panic(aborted{reason}) }

// must aborts the transaction if the store has refused a write.
func (r *run) must(err error) {
	if err != nil {
		r.abort(resp.Error("ERR nothing was written: " + err.Error()))
	}
}

const (
	errInternal      = resp.Error("ERR internal error: the command was rolled back; see the node's log")
	errDamaged       = resp.Error("ERR the collection is incomplete or damaged; if a restore is running, wait for it")
	errReplyTooLarge = redis.ErrReplyTooLarge
	errTooMuchWork   = resp.Error("ERR too much work for one transaction, and nothing was written: do less at a time")
)

// unservedError names a slot that a command needs and the shard does not serve.
type unservedError shard.Slot

func (unservedError) Error() string { return string(redis.ErrNotServed) }

// spend counts work, and aborts the transaction at the limit.
func (r *run) spend(bytes int) {
	if r.work += int64(bytes); r.work > r.workMax {
		r.abortAtWorkMax()
	}
}

// spendPassed counts the items that the store has gone through: pages, and expired or deleted keys, take time too.
func (r *run) spendPassed() {
	items := r.tx.Passed()
	r.spend(items * visitWork)
	r.surcharge(items * visitSurcharge * min(1+len(r.keys.all)>>12, 3)) // each is looked up among the written keys
}

// now is the wall clock in milliseconds. It stands still during a transaction.
func (r *run) now() int64 { return int64(r.shardTime + r.offset) }

// random gives the same numbers on every replica.
func (r *run) random() *rand.Rand {
	if r.rand == nil {
		switch {
		case r.parts != nil:
			r.rand = rand.New(rand.NewPCG(r.parts.seed, 0))
		case r.query:
			r.rand = rand.New(rand.NewPCG(rand.Uint64(), 0))
		default:
			r.rand = rand.New(rand.NewPCG(uint64(r.shardTime)<<20^uint64(len(r.out.Buf)), uint64(r.tx.Version())))
		}
	}
	return r.rand
}
