package redis

import (
	"encoding/binary"
	"errors"
	"iter"
	"math"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// ErrMalformed is returned for bytes that are not an encoded Program or Rights.
var ErrMalformed = errors.New("malformed Redis program")

// ErrCrossSlot is the reply to a command or transaction whose keys are not all on one shard.
const ErrCrossSlot resp.Error = "CROSSSLOT Keys in request are on different shards: " +
	"give them one {hash tag}, or use a database above 0"

// Program is commands that run in order, in one shard or across all. It is stored in the log:
//
//	database  protocol  mode    trim step  watches  {database  key length  key  version}…  commands
//	1 byte    1 byte    1 byte  uvarint    uvarint   1 byte    uvarint          uvarint    the rest
type Program struct {
	Database int
	// Protocol is that of the replies. The zero value means RESP2.
	Protocol resp.Protocol
	// Atomic makes the commands one transaction, with EXEC's reply. Otherwise each is atomic by itself.
	Atomic bool
	// Mode holds the options that format level 5 has added.
	Mode Mode
	// TrimStep is Redis's stream-node-max-entries: trimming a stream with "~" removes a multiple of so many entries.
	// The zero value means DefaultTrimStep.
	TrimStep uint16
	// Watched are the conditions of an atomic program.
	Watched []Watch
	// Commands are RESP arrays, one after another, as resp.AppendCommand writes them.
	Commands []byte
}

// Mode is a set of a program's options. Its values are stored, beside Program.Atomic in bit 0.
type Mode uint8

const (
	// Spanning sends a program to the coordinator, which runs it over all shards. It must be routed by HomeSlot, and
	// be sent as a write.
	Spanning Mode = 2 << iota
	// WholeKeyspace makes a transaction or script fail with ErrNotServed if it has a command about all keys, such as
	// KEYS, and the shard has only some of them. Otherwise such a command sees the shard's keys.
	WholeKeyspace
	// NeedsScripts stops a program before a transaction that names a script which the shard lacks.
	NeedsScripts
	// ShortReads stops a program that is not atomic before a long read, which would hold up the log. If that is its
	// first command, the reply is ErrReplyTooLarge. The caller then sends the read as a query.
	ShortReads

	allModes = Spanning | WholeKeyspace | NeedsScripts | ShortReads
)

const (
	// ModesLevel is the first format level at which a program may have a Mode.
	ModesLevel = 5
	// HomeSlot is the slot whose shard coordinates the transactions across shards.
	HomeSlot = shard.HomeSlot
)

// ModeOf returns the Mode of an encoded program, without decoding the rest.
func ModeOf(program []byte) Mode {
	if len(program) < 3 {
		return 0
	}
	return Mode(program[2]) & allModes
}

// DefaultTrimStep is the default of Program.TrimStep, as in Redis.
const DefaultTrimStep = 100

// Watch is the condition that a key still has a version.
type Watch struct {
	Database int
	Key      []byte
	Version  uint64 // 0: the key is absent
}

// Append appends the encoded program to b.
func (p *Program) Append(b []byte) []byte {
	mode := byte(p.Mode)
	if p.Atomic {
		mode |= 1
	}
	b = append(b, databaseByte(p.Database), byte(max(p.Protocol, resp.RESP2)), mode)
	b = binary.AppendUvarint(b, uint64(p.TrimStep))
	b = binary.AppendUvarint(b, uint64(len(p.Watched)))
	for _, watch := range p.Watched {
		b = appendField(append(b, databaseByte(watch.Database)), watch.Key)
		b = binary.AppendUvarint(b, watch.Version)
	}
	return append(b, p.Commands...)
}

// databaseByte keeps a number that is out of range from wrapping around to a valid one.
func databaseByte(db int) byte { return byte(min(uint(db), 0xff)) }

// DecodeProgram is the inverse of Append. It checks the commands' framing, but not their names or arguments. The
// program refers to b.
func DecodeProgram(b []byte) (Program, error) {
	p, err := decodeHeader(b)
	if err != nil || !wellFramed(p.Commands) {
		return Program{}, ErrMalformed
	}
	return p, nil
}

func decodeHeader(b []byte) (Program, error) {
	d := decoder{rest: b}
	p := Program{Database: int(d.byteUpTo(shard.SystemDatabase))}
	p.Protocol = resp.Protocol(d.byteUpTo(byte(resp.RESP3)))
	mode := d.byteUpTo(byte(allModes) | 1)
	p.Atomic, p.Mode = mode&1 != 0, Mode(mode)&allModes
	step := d.uvarint()
	p.TrimStep = uint16(step)
	for n := d.uvarint(); n > 0 && !d.failed; n-- {
		p.Watched = append(p.Watched, Watch{int(d.byteUpTo(shard.SystemDatabase)), d.field(), d.uvarint()})
	}
	p.Commands = d.rest
	if d.failed || p.Protocol < resp.RESP2 || step > math.MaxUint16 {
		return Program{}, ErrMalformed
	}
	return p, nil
}

func wellFramed(commands []byte) bool {
	var err error
	for args := make([][]byte, 0, 16); len(commands) > 0 && err == nil; {
		args, commands, err = resp.CutCommand(commands, args)
	}
	return err == nil
}

// All yields the arguments of each command, up to the first that is malformed. It reuses the outer slice.
func (p *Program) All() iter.Seq[[][]byte] {
	return func(yield func([][]byte) bool) {
		args := make([][]byte, 0, 8)
		for rest := p.Commands; len(rest) > 0; {
			var err error
			if args, rest, err = resp.CutCommand(rest, args); err != nil || !yield(args) {
				return
			}
		}
	}
}

// Flags returns the union of the commands' flags. A command that Lookup refuses has none.
func (p *Program) Flags() (flags Flags) {
	for args := range p.All() {
		if c, err := Lookup(args); err == nil {
			flags |= c.Flags
		}
	}
	return flags
}

func appendField[T string | []byte](b []byte, field T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(field))), field...)
}

// decoder reads fields. After a failure, what it returns means nothing.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) byteUpTo(limit byte) byte {
	if len(d.rest) == 0 || d.rest[0] > limit {
		d.failed = true
		return 0
	}
	b := d.rest[0]
	d.rest = d.rest[1:]
	return b
}

func (d *decoder) uvarint() uint64 {
	n, size := binary.Uvarint(d.rest)
	if size <= 0 {
		d.failed = true
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

func (d *decoder) field() []byte {
	n := d.uvarint()
	if n > uint64(len(d.rest)) {
		d.failed = true
		return nil
	}
	field := d.rest[:n:n]
	d.rest = d.rest[n:]
	return field
}
