package ostrakapb

import (
	"encoding/binary"
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
)

// pipelinerequest.go and pipelineanswer.go write and read the messages of KV.Pipeline without reflection: their
// envelope always, and inside it Get, Set, Run and Query with their results, which are nearly all traffic. Everything
// else, and any unusual encoding, goes through package proto. A field that is added to one of these messages must be
// added there: pipelinefields_test.go takes the fields from the descriptors, and fails until it is.
//
// This file has what both share.

// Field numbers of kv.proto.
const (
	requestHeader = 1
	requestCalls  = 2

	callNumber  = 1
	callTimeout = 2
	callOp      = 3

	responseAnswers  = 1
	responseDraining = 2

	answerNumber = 1
	answerResult = 2

	opGet   = 1
	opSet   = 3
	opRun   = 13
	opQuery = 14
)

// errUnusual is met by the fast ways where only package proto knows what it means.
var errUnusual = errors.New("unusual encoding")

var errFieldNumber = errors.New("field number out of range")

// fields walks through the fields of a message.
type fields struct{ rest []byte }

// next returns a field's number and value: that of a varint in number, that of a length-delimited field in bytes, which
// are the message's own. Fields of other types are left out: no message here has any that is known.
func (f *fields) next() (field protowire.Number, kind protowire.Type, number uint64, bytes []byte, err error) {
	// Nearly all fields have a tag of one byte, and a number or a length behind it.
	if b := f.rest; len(b) >= 2 && b[0] >= 1<<3 && b[0] < 0x80 {
		field, kind = protowire.DecodeTag(uint64(b[0]))
		v, n := uint64(b[1]), 1
		if v >= 0x80 {
			v, n = protowire.ConsumeVarint(b[1:])
		}
		switch {
		case n < 0:
		case kind == protowire.VarintType:
			f.rest = b[1+n:]
			return field, kind, v, nil, nil
		case kind == protowire.BytesType && v <= uint64(len(b)-1-n):
			end := 1 + n + int(v)
			f.rest = b[end:]
			return field, kind, 0, b[1+n : end : end], nil
		}
	}
	return f.nextOfAnyForm()
}

func (f *fields) nextOfAnyForm() (field protowire.Number, kind protowire.Type, number uint64, bytes []byte, err error) {
	for len(f.rest) > 0 {
		field, kind, n := protowire.ConsumeTag(f.rest)
		if n < 0 {
			return 0, 0, 0, nil, protowire.ParseError(n)
		}
		if !field.IsValid() {
			return 0, 0, 0, nil, errFieldNumber
		}
		f.rest = f.rest[n:]
		switch kind {
		case protowire.VarintType:
			number, n = protowire.ConsumeVarint(f.rest)
		case protowire.BytesType:
			bytes, n = protowire.ConsumeBytes(f.rest)
		default:
			n = protowire.ConsumeFieldValue(field, kind, f.rest)
		}
		if n < 0 {
			return 0, 0, 0, nil, protowire.ParseError(n)
		}
		f.rest = f.rest[n:]
		if kind == protowire.VarintType || kind == protowire.BytesType {
			return field, kind, number, bytes[:len(bytes):len(bytes)], nil
		}
	}
	return 0, 0, 0, nil, nil
}

// Varints are written by package binary, whose loop the compiler inlines. protowire's costs a call for each tag.

func appendVarintField(b []byte, field protowire.Number, v uint64) []byte {
	if v == 0 {
		return b
	}
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(field)<<3), v)
}

func appendBoolField(b []byte, field protowire.Number, v bool) []byte {
	return appendVarintField(b, field, protowire.EncodeBool(v))
}

func appendBytesField(b []byte, field protowire.Number, v []byte) []byte {
	if len(v) == 0 {
		return b
	}
	return append(begin(b, field, len(v)), v...)
}

// sizeVarintField and sizeBytesField are for fields whose tag takes one byte: all of those here.
func sizeVarintField(v uint64) int {
	if v == 0 {
		return 0
	}
	return 1 + protowire.SizeVarint(v)
}

func sizeBytesField(v []byte) int {
	if len(v) == 0 {
		return 0
	}
	return 1 + protowire.SizeBytes(len(v))
}

// begin opens a length-delimited field, of a number below 16, whose content takes size bytes.
func begin(b []byte, field protowire.Number, size int) []byte {
	return binary.AppendUvarint(append(b, byte(protowire.EncodeTag(field, protowire.BytesType))), uint64(size))
}
