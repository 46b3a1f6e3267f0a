package store

import (
	"bytes"
	"errors"
	"fmt"
	"math"
)

// SlotCount is the number of slots keys hash to. It equals shard.SlotCount, which this package may not
// import.
const SlotCount = 16384

// Version is a key's modification number: the store's write counter at the key's last write. 0 stands
// for a key that does not exist.
type Version uint64

// VersionUnknown stands for a version that a shard has yet to assign. It is above all others.
const VersionUnknown Version = math.MaxUint64

// Time is shard time in milliseconds since the Unix epoch. It travels in log entries and never goes back.
type Time int64

// after returns the time ttl milliseconds later, held at the end of time where the sum would overflow.
func (t Time) after(ttl int64) Time {
	if ttl > math.MaxInt64-int64(t) {
		return math.MaxInt64
	}
	return t + Time(ttl)
}

// OpKind says what an Op does. Each kind has a row in the command table (command.go). The numbers are stored in log
// entries: they are never changed or reused.
type OpKind uint8

const (
	OpSet           OpKind = 1 // write Value; the TTL becomes Op.TTL, or stays with KeepTTL
	OpDelete        OpKind = 2
	OpCompareAndSet OpKind = 3  // write Value where the key exists and holds Old; the TTL stays
	OpIncrement     OpKind = 4  // add Delta to a decimal int64, a missing key counts as 0; the TTL stays
	OpAppend        OpKind = 5  // write the old value followed by Value, a missing key counts as empty; the TTL stays
	OpExpire        OpKind = 6  // set the TTL of a key that exists
	OpPersist       OpKind = 7  // remove the TTL of a key that exists
	OpTouch         OpKind = 8  // step the version of a key that exists; value and TTL stay
	OpAttach        OpKind = 9  // write Value, and let the key live as long as Lease, a key of the slot, does
	OpGet           OpKind = 12 // read a key, in a Batch only
	OpBatch         OpKind = 13 // do a Batch
	OpRestore       OpKind = 14 // write Value as an item of a backup: see BackupItem
	OpRun           OpKind = 15 // run Redis commands, through a Tx: see Op
	OpTxn           OpKind = 16 // do a Batch whose keys are in any slots: see Batch.Slots
)

// Condition restricts an op to a state of its key. The numbers stand in log entries.
type Condition uint8

const (
	CondNone    Condition = 0
	CondAbsent  Condition = 1 // the key does not exist
	CondExists  Condition = 2 // the key exists
	CondVersion Condition = 3 // the key's version is Op.IfVersion; 0 means that it does not exist
	CondValue   Condition = 4 // the key exists and has this value; in a Comparison only
	CondAlone   Condition = 5 // CondVersion, and nothing is attached to the key; for an OpDelete that is in no Batch
)

// Op is one operation on one key, or a Batch of them. The store copies what it keeps: after Apply the slices are the caller's again.
type Op struct {
	Kind  OpKind
	Key   []byte
	Value []byte // OpSet, OpAttach, OpCompareAndSet, OpAppend
	Old   []byte // OpCompareAndSet
	Lease []byte // OpAttach, OpRestore: not Key itself
	Delta int64  // OpIncrement

	// TTL is the key's time to live from the store's time on, in milliseconds. OpSet: 0 means that the key does
	// not expire. OpExpire: at least 1. A sum past the end of Time is held there. Other kinds: 0.
	TTL     int64
	KeepTTL bool // OpSet, and contradicts TTL

	// Condition may go with any kind. For OpCompareAndSet both it and Old must match.
	Condition Condition
	IfVersion Version // CondVersion, CondAlone

	// ValueBytesMax narrows the store's limit on the resulting value, in bytes; 0 leaves it alone. The
	// leader stamps it, so that replicas agree although their configurations may not.
	ValueBytesMax int

	ReturnPrevious bool

	// Batch is what an OpBatch or OpTxn does. Of the other fields it has only Key, which is the batch's FirstKey.
	Batch *Batch
	// Backup is set for an OpRestore.
	Backup *BackupItem

	// An OpRun is evaluated by the store's owner, not by Apply. Key is any key of its slot, Value the program, Old the
	// caller's rights and Delta the most bytes that its replies may take. They are returned as Result.Previous. Grows
	// says whether it may need more memory; it is not logged.
	Grows bool
	// Memory is stamped on an OpRun by the leader, from format level 5 on, so that replicas agree on it.
	Memory MemoryState
	// ScriptMiB is stamped likewise. It is what one run of a script may allocate; 0: the most that any may.
	ScriptMiB uint8
	// Capacity is stamped likewise. It is what Stats.Bytes may reach by the copy of a large key; 0: no limit.
	Capacity int64
}

// MemoryState says how the nodes of a shard stand with their memory limits. The numbers are stored in log entries.
type MemoryState uint8

const (
	MemoryFree      MemoryState = 0 // all are below their limits
	MemoryFull      MemoryState = 1 // one has reached its limit
	MemoryExhausted MemoryState = 2 // one has also used up the reserve that scripts have above the limit
)

// ErrWrongType is StatusWrongType as an error.
var ErrWrongType = errors.New("the key holds a collection, not a string")

// Errors of Op.Validate.
var (
	// ErrOpUnknown is a kind or condition that this build does not know. A replica that finds one in
	// its log must stop: answering with a status would make it differ from those that know it.
	ErrOpUnknown = errors.New("store: unknown operation")
	// ErrTTLInvalid is a TTL out of range, or where none belongs.
	ErrTTLInvalid = errors.New("store: invalid TTL")
	// ErrOpInvalid is any other op that no store would apply.
	ErrOpInvalid = errors.New("store: invalid operation")
)

// Validate checks what does not depend on limits or on the key's state. Apply answers StatusInvalid
// where it fails; a server asks first, to refuse with a reason.
func (op *Op) Validate() error {
	if op.Kind.Has(Compound) {
		if err := op.Batch.validate(); err != nil || (op.Kind == OpTxn) == (op.Batch.Slots != nil) {
			return err
		}
		return ErrOpInvalid
	}
	return op.validate(Standalone)
}

// validate checks an op against its row of the command table. where is Standalone or InBatch.
func (op *Op) validate(where Flags) error {
	takes := func(a args) bool { return commands[op.Kind].args&a != 0 }
	switch {
	case !op.Kind.Has(where), op.Condition > CondVersion && op.Condition != CondAlone:
		return ErrOpUnknown
	case op.TTL < 0, op.TTL > 0 && !takes(takesTTL), op.TTL == 0 && takes(needsTTL),
		op.KeepTTL && (op.TTL != 0 || !takes(takesKeepTTL)):
		return ErrTTLInvalid
	case op.ValueBytesMax < 0,
		takes(needsLease) && len(op.Lease) == 0,
		len(op.Lease) > 0 && (!takes(needsLease|needsRestore) || bytes.Equal(op.Lease, op.Key)),
		takes(needsRestore) && !op.Backup.valid(len(op.Lease) > 0),
		// CondAlone is checked against the store, which does not yet hold the keys that a batch attaches.
		op.Condition == CondAlone && (where == InBatch || !takes(takesCondAlone)):
		return ErrOpInvalid
	}
	return nil
}

// Status says what became of an op. Everything but StatusOK means that nothing was written. The numbers
// are kept in snapshots, with retry records: they are never changed or reused.
type Status uint8

const (
	StatusOK              Status = 1
	StatusNotFound        Status = 2  // the op needs a key that exists
	StatusConditionNotMet Status = 3  // Condition, or Old of OpCompareAndSet, did not match
	StatusNotInteger      Status = 4  // OpIncrement on a value that is not a decimal int64
	StatusOverflow        Status = 5  // OpIncrement past int64
	StatusTooLarge        Status = 6  // key or resulting value over its limit
	StatusNotOwned        Status = 7  // the store does not own the slot
	StatusInvalid         Status = 8  // Op.Validate fails, or the key is empty
	StatusFull            Status = 9  // the store holds as much as Limits allow it
	StatusAnswerFull      Status = 10 // the results of a batch would bring back more than Batch.ResultBytesMax
	StatusWrongType       Status = 11 // the op needs a string, and the key holds a collection

	// Of OpAttach, and StatusLeaseBytes of any write that makes an attached key larger.
	StatusNoLease     Status = 16 // the lease is missing or expired
	StatusLeaseNested Status = 17 // the lease is attached to another, or the key is a lease itself
	StatusLeaseKeys   Status = 18 // LeaseKeysMax keys are attached to the lease
	StatusLeaseBytes  Status = 19 // what is attached to the lease would come to more than LeaseBytesMax
)

var statusNames = [...]string{
	StatusOK:              "ok",
	StatusNotFound:        "not found",
	StatusConditionNotMet: "condition not met",
	StatusNotInteger:      "not an integer",
	StatusOverflow:        "overflow",
	StatusTooLarge:        "too large",
	StatusNotOwned:        "slot not owned",
	StatusInvalid:         "invalid",
	StatusFull:            "full",
	StatusAnswerFull:      "results too large",
	StatusWrongType:       "wrong type",
	StatusNoLease:         "no such lease",
	StatusLeaseNested:     "nested lease",
	StatusLeaseKeys:       "too many keys attached to the lease",
	StatusLeaseBytes:      "too many bytes attached to the lease",
}

func (s Status) String() string {
	if int(s) < len(statusNames) && statusNames[s] != "" {
		return statusNames[s]
	}
	return fmt.Sprintf("status %d", uint8(s))
}

// Result is an op's answer.
type Result struct {
	Status Status

	// Version is the key's version after the op. Where nothing was written that is its current version, 0
	// if it does not exist. After a delete or a restore it is the write counter's value.
	Version Version

	// Number is, with StatusOK: OpIncrement the new value, OpAppend the new length in bytes, OpPersist 1
	// if a TTL was removed and 0 if there was none, OpGet the TTL left in milliseconds or 0. Else 0.
	Number int64

	// The key's state before the op. Previous is filled where Op.ReturnPrevious was set, or the op is an OpGet, and the key
	// existed, whatever the status. It must not be modified and stays valid.
	Existed         bool
	PreviousVersion Version
	HasPrevious     bool
	Previous        []byte

	// Batch is set for an OpBatch or OpTxn that was evaluated. Version is then the one at which it was applied, 0 if
	// nothing was written; the other fields above are unused.
	Batch *BatchResult
}
