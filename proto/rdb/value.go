package rdb

import (
	"math"
	"slices"
	"strconv"
)

// The types that this package also writes.
const (
	typeString    = 0
	typeList      = 1
	typeSet       = 2
	typeHash      = 4
	typeSortedSet = 5
	typeStream    = 21
)

// valueType says how a value is read.
type valueType struct {
	// command takes the value's elements, many at a time. It is empty if read makes commands of its own, or none.
	command string
	read    func(*decoder)
}

// Type 9, the zipmap, is missing: no server since Redis 2.4 writes it.
var valueTypes = map[byte]*valueType{
	typeString: {"SET", (*decoder).stringValue},

	typeList: {"RPUSH", plain(1)},
	10:       {"RPUSH", packedIn(ziplist, 1)},
	14:       {"RPUSH", func(d *decoder) { d.repeat(func() { packedIn(ziplist, 1)(d) }) }},
	18:       {"RPUSH", func(d *decoder) { d.repeat(d.quicklistNode) }},

	typeSet: {"SADD", plain(1)},
	11:      {"SADD", packedIn(intset, 1)},
	20:      {"SADD", packedIn(listpack, 1)},

	typeHash: {"HSET", plain(2)},
	13:       {"HSET", packedIn(ziplist, 2)},
	16:       {"HSET", packedIn(listpack, 2)},

	3:             {"ZADD", scored((*decoder).textScore)},
	typeSortedSet: {"ZADD", scored(func(d *decoder) float64 { return math.Float64frombits(d.uint64()) })},
	12:            {"ZADD", scoredIn(ziplist)},
	17:            {"ZADD", scoredIn(listpack)},

	15:         {"", stream(1)},
	19:         {"", stream(2)},
	typeStream: {"", stream(3)},
	26:         {"", stream(4)},
	27:         {"", stream(5)},

	7: {"", func(d *decoder) { d.refuse("a value of module %s", d.skipModule()) }},
	24: {"", fieldTTLs(func(d *decoder) {
		d.skip(8)
		d.repeat(func() { d.length(); d.skipString(); d.skipString() })
	})},
	25: {"HSET", (*decoder).packedWithTTLs},
	28: {"", (*decoder).skipArray},
}

// Redis and Valkey share the types up to typeStream, and number their later ones independently.
var valkeyTypes = map[byte]*valueType{
	22: {"", fieldTTLs(func(d *decoder) { d.repeat(func() { d.skipString(); d.skipString(); d.skip(8) }) })},
}

func typeOf(id byte, valkey bool) *valueType {
	if valkey && id > typeStream {
		return valkeyTypes[id]
	}
	return valueTypes[id]
}

// A command takes no more elements once it has this many arguments or bytes.
const (
	commandArgsMax  = 1024
	commandBytesMax = 64 << 10
)

// batch is the command that is being put together.
type batch struct {
	emit Emit
	key  []byte
	args [][]byte
	// arena holds the arguments after the key.
	arena []byte
}

func (d *decoder) readValue(typ *valueType, name []byte, emit Emit) {
	d.out.emit, d.out.key = emit, name
	d.begin(typ.command)
	if typ.read(d); typ.command != "" && len(d.out.args) > 2 {
		d.send()
	}
}

// begin starts a command with its words and the key.
func (d *decoder) begin(words ...string) {
	d.out.args, d.out.arena = d.out.args[:0], d.out.arena[:0]
	for _, word := range words {
		d.out.args = append(d.out.args, []byte(word))
	}
	d.out.args = append(d.out.args, d.out.key)
}

// push adds an argument, given the arena with the argument appended.
func (b *batch) push(arena []byte) {
	b.args, b.arena = append(b.args, arena[len(b.arena):len(arena):len(arena)]), arena
}

func (d *decoder) addString()           { d.out.push(d.appendString(d.out.arena)) }
func (d *decoder) addElement(e element) { d.out.push(e.appendTo(d.out.arena)) }

func (d *decoder) addWords(words ...string) {
	for _, word := range words {
		d.out.push(append(d.out.arena, word...))
	}
}

// addScore puts a score before the member that was added last.
func (d *decoder) addScore(score float64) {
	if math.IsNaN(score) && d.ok() {
		d.corrupt("a score that is not a number")
	}
	d.out.push(strconv.AppendFloat(d.out.arena, score, 'g', -1, 64))
	pair := d.out.args[len(d.out.args)-2:]
	pair[0], pair[1] = pair[1], pair[0]
}

func (d *decoder) send() {
	if d.ok() {
		d.fail(d.out.emit(d.out.args))
	}
}

// sendIfFull is called between elements.
func (d *decoder) sendIfFull() {
	if len(d.out.args) >= commandArgsMax || len(d.out.arena) >= commandBytesMax {
		d.send()
		d.out.args, d.out.arena = d.out.args[:2], d.out.arena[:0]
	}
}

// stringValue reads the value of a key that is a string.
func (d *decoder) stringValue() {
	const valueBytesMax, partBytesMax = 512 << 20, 1 << 20
	if d.limits.SetBytesMax == 0 {
		d.addString()
		return
	}
	value := d.appendUpTo(d.out.arena, valueBytesMax)
	if len(value) <= d.limits.SetBytesMax {
		d.out.push(value)
		return
	}
	for part := range slices.Chunk(value, min(d.limits.SetBytesMax, partBytesMax)) {
		d.out.args = append(d.out.args, part)
		d.send()
		d.begin("APPEND")
	}
}

// plain reads a count, and that many elements of width strings each.
func plain(width int) func(*decoder) {
	return func(d *decoder) {
		d.repeat(func() {
			for range width {
				d.addString()
			}
			d.sendIfFull()
		})
	}
}

func packedIn(open packing, width int) func(*decoder) {
	return func(d *decoder) {
		for p := open(d); p.more(); d.sendIfFull() {
			for range width {
				d.addElement(p.next())
			}
		}
	}
}

func scored(score func(*decoder) float64) func(*decoder) {
	return func(d *decoder) {
		d.repeat(func() {
			d.addString()
			d.addScore(score(d))
			d.sendIfFull()
		})
	}
}

func scoredIn(open packing) func(*decoder) {
	return func(d *decoder) {
		for p := open(d); p.more(); d.sendIfFull() {
			d.addElement(p.next())
			d.addScore(parseScore(p.next().appendTo(d.small[:0])))
		}
	}
}

func (d *decoder) quicklistNode() {
	const single, many = 1, 2
	switch d.length() {
	case single:
		d.addString()
		d.sendIfFull()
	case many:
		packedIn(listpack, 1)(d)
	default:
		d.corrupt("invalid list node")
	}
}

const hashWithFieldTTLs = "a hash with field TTLs"

func fieldTTLs(skip func(*decoder)) func(*decoder) {
	return func(d *decoder) {
		d.refuse(hashWithFieldTTLs)
		skip(d)
	}
}

// packedWithTTLs reads the earliest deadline, and a listpack of each field, its value, and its deadline or 0.
func (d *decoder) packedWithTTLs() {
	if !d.limits.UnusedFieldTTLs {
		fieldTTLs(func(d *decoder) { d.skip(8); d.skipString() })(d)
		return
	}
	d.skip(8)
	for p := listpack(d); p.more(); d.sendIfFull() {
		d.addElement(p.next())
		if d.addElement(p.next()); p.integer() != 0 {
			d.refuse(hashWithFieldTTLs)
		}
	}
}

// skipArray skips the sparse array of Redis 8.8: count, optional insert position, then index, tag and value of each.
func (d *decoder) skipArray() {
	const tagInteger, tagFloat = 1, 2
	d.refuse("the array type")
	count := d.length()
	if d.length() != 0 {
		d.length()
	}
	for ; count > 0 && d.err == nil; count-- {
		d.length()
		if tag := d.length(); tag == tagInteger || tag == tagFloat {
			d.skip(8)
		} else {
			d.skipString()
		}
	}
}

// skipModule skips a module's data, which is a list of tagged items, and returns the name of its type.
func (d *decoder) skipModule() string {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	const tagEnd, tagSigned, tagUnsigned, tagFloat, tagDouble, tagString = 0, 1, 2, 3, 4, 5
	id, name := d.length(), make([]byte, 9)
	for i := range name {
		name[i] = alphabet[id>>(58-6*i)&63]
	}
	for {
		switch d.length() {
		case tagEnd:
			return string(name)
		case tagSigned, tagUnsigned:
			d.length()
		case tagFloat:
			d.skip(4)
		case tagDouble:
			d.skip(8)
		case tagString:
			d.skipString()
		default:
			d.corrupt("invalid module data")
		}
	}
}
