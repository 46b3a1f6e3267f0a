package store

import "fmt"

// command is one row of the command table: all that the store, the log and the request path know about a kind of
// operation. To add an operation, give it an OpKind, a row, and an evaluation function in eval.go.
type command struct {
	name  string // lower case, stable: it labels metrics
	level uint32 // the first format level whose log entries can hold it
	flags Flags
	args  args

	// eval computes the operation's outcome. Every command has one, except a Compound or external one.
	eval func(input) outcome
	// grows predicts whether the operation needs more memory. Every MayGrow command has one, except a Compound one.
	grows func(op *Op, m Meta, p Presence) bool
}

// commands is indexed by OpKind. An unknown kind has the zero row, which is allowed neither alone nor in a batch.
var commands = [256]command{
	OpSet: {
		name: "set", level: 1, flags: anywhere | Writes | MayGrow, args: takesTTL | takesKeepTTL,
		eval: evalSet, grows: setGrows,
	},
	OpDelete: {
		name: "delete", level: 1, flags: anywhere | Writes | needsKey | missingOK, args: takesCondAlone,
		eval: evalDelete,
	},
	OpCompareAndSet: {
		name: "compare_and_set", level: 1, flags: anywhere | Writes | MayGrow | RevealsValue,
		eval: evalCompareAndSet, grows: compareAndSetGrows,
	},
	OpIncrement: {
		name: "increment", level: 1, flags: anywhere | Writes | MayGrow | RevealsValue,
		eval: evalIncrement, grows: incrementGrows,
	},
	OpAppend: {
		name: "append", level: 1, flags: anywhere | Writes | MayGrow | Appends | RevealsValue | keepsValue,
		eval: evalAppend, grows: appendGrows,
	},
	OpExpire: {
		name: "expire", level: 1, flags: anywhere | Writes | needsKey | keepsValue, args: takesTTL | needsTTL,
		eval: evalExpire,
	},
	OpPersist: {
		name: "persist", level: 1, flags: anywhere | Writes | needsKey | keepsValue,
		eval: evalPersist,
	},
	OpTouch: {
		name: "touch", level: 1, flags: anywhere | Writes | needsKey | keepsValue,
		eval: evalTouch,
	},
	OpAttach: {
		name: "attach", level: 3, flags: anywhere | Writes | MayGrow, args: needsLease,
		eval: evalAttach, grows: attachGrows,
	},
	OpGet: {
		name: "get", level: 3, flags: InBatch | ReturnsValue | returnsTTL | needsKey | missingOK,
		eval: evalGet,
	},
	OpBatch: {
		name: "atomic", level: 3, flags: Standalone | Compound | Writes | MayGrow,
	},
	OpTxn: {
		name: "txn", level: 5, flags: Standalone | Compound | Writes | MayGrow,
	},
	OpRestore: {
		name: "restore", level: 4, flags: Standalone | Writes | MayGrow | AdminOnly, args: needsRestore,
		eval: evalRestore, grows: restoreGrows,
	},
	OpRun: {
		name: "run", level: 4, flags: Standalone | Writes | MayGrow | ReturnsValue | external,
		grows: func(op *Op, _ Meta, _ Presence) bool { return op.Grows },
	},
}

// condAloneLevel is the first format level whose log entries can hold CondAlone.
const condAloneLevel = 3

// Flags are properties of a kind of operation. See OpKind.Has.
type Flags uint16

const (
	Standalone   Flags = 1 << iota // may be applied, and logged, on its own
	InBatch                        // may be part of a Batch
	Compound                       // carries other operations in Op.Batch
	Writes                         // may change a key
	MayGrow                        // may need more memory; Store.Grows says whether a given op does
	Appends                        // copies the stored value, so its cost depends on that value's size
	ReturnsValue                   // returns the stored value even without Op.ReturnPrevious
	RevealsValue                   // its result depends on the stored value, so it needs the right to read
	AdminOnly                      // is for administrators, whatever its key

	needsKey   // a missing key gives StatusNotFound, without evaluation
	missingOK  // StatusNotFound does not abort a batch
	keepsValue // the new value begins with the old one
	external   // the store's owner evaluates it, through a Tx
	returnsTTL // Result.Number is the key's remaining TTL

	anywhere = Standalone | InBatch
)

// args says which optional fields of an Op a command takes. Validation refuses the others.
type args uint8

const (
	takesTTL args = 1 << iota
	needsTTL
	takesKeepTTL
	needsLease
	takesCondAlone
	needsRestore // and takes a lease
)

// OpKinds lists the kinds that this build knows, in ascending order.
func OpKinds() []OpKind {
	var kinds []OpKind
	for k := range commands {
		if commands[k].name != "" {
			kinds = append(kinds, OpKind(k))
		}
	}
	return kinds
}

// Has reports whether the kind has all of flags. An unknown kind has none.
func (k OpKind) Has(flags Flags) bool { return commands[k].flags&flags == flags }

// String returns the kind's name, such as "compare_and_set". Names are stable.
func (k OpKind) String() string {
	if name := commands[k].name; name != "" {
		return name
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// FormatLevel returns the lowest format level of a cluster in which a valid op may be logged.
func (op *Op) FormatLevel() uint32 {
	level := commands[op.Kind].level
	if op.Condition == CondAlone {
		level = max(level, condAloneLevel)
	}
	if op.Backup != nil && op.Backup.Typed && pagedString(op.Value, 0) != nil {
		level = max(level, PagedStringsLevel)
	}
	if op.Batch != nil {
		for inner := range op.Batch.Ops {
			level = max(level, inner.FormatLevel())
		}
	}
	return level
}

// ReturnsValue reports whether the op's Result carries the key's previous value.
func (op *Op) ReturnsValue() bool { return op.ReturnPrevious || op.Kind.Has(ReturnsValue) }

// ReadsVersion reports whether the op's Result may tell the version that its key had before: with the previous value,
// or because a condition was not met.
func (op *Op) ReadsVersion() bool {
	return op.ReturnsValue() || op.Condition != CondNone || op.Kind == OpCompareAndSet
}
