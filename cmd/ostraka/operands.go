package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/ostraka-db/ostraka/client"
)

// input is the key and operands of one operation, from a command line or a batch.
type input struct {
	key, value, old []byte
	by              int64
	// lease, ttl and ifVersion are nil unless given.
	lease     []byte
	ttl       *time.Duration
	ifVersion *uint64

	keepTTL, ifAbsent, ifExists, returnPrevious bool
}

func newInput(key []byte) *input { return &input{key: key, by: 1} }

// conditions are the options that set and del share.
func (in *input) conditions() (all []client.WriteOption) {
	if in.ifExists {
		all = append(all, client.IfExists())
	}
	if in.ifVersion != nil {
		all = append(all, client.IfVersion(*in.ifVersion))
	}
	if in.returnPrevious {
		all = append(all, client.ReturnPrevious())
	}
	return all
}

func (in *input) deleteOptions() (all []client.DeleteOption) {
	for _, o := range in.conditions() {
		all = append(all, o)
	}
	return all
}

func (in *input) setOptions() (all []client.SetOption) {
	for _, o := range in.conditions() {
		all = append(all, o)
	}
	if in.ttl != nil {
		all = append(all, client.WithTTL(*in.ttl))
	}
	if in.keepTTL {
		all = append(all, client.KeepTTL())
	}
	if in.lease != nil {
		all = append(all, client.WithLease(in.lease))
	}
	if in.ifAbsent {
		all = append(all, client.IfAbsent())
	}
	return all
}

// operand is one thing that an operation takes besides its key.
type operand struct {
	required bool
	// member names it in a batch, and decode reads it from there.
	member string
	decode func(from members, name string, in *input) error
	// argument names it on the command line, and parse reads it from there; empty: it is a flag there, or missing.
	argument string
	parse    func(a *app, text string, in *input) error
}

func optional(o operand) operand {
	o.required = false
	return o
}

var (
	valueOperand = operand{required: true, member: "value", argument: "VALUE", decode: decodeValue,
		parse: func(a *app, text string, in *input) (err error) {
			in.value, err = a.value(text)
			return err
		}}
	oldOperand = operand{required: true, member: "old", argument: "OLD",
		decode: func(from members, name string, in *input) error { return from.takeBytes(name, &in.old) },
		parse: func(_ *app, text string, in *input) error {
			in.old = []byte(text)
			return nil
		}}
	newOperand = operand{required: true, member: "value", argument: "NEW", decode: decodeValue,
		parse: func(_ *app, text string, in *input) error {
			in.value = []byte(text)
			return nil
		}}
	byOperand = operand{member: "by", argument: "N", parse: parseBy,
		decode: into(func(in *input) *int64 { return &in.by })}
	ttlOperand   = operand{required: true, member: "ttl_ms", argument: "TTL", decode: decodeTTL, parse: parseTTL}
	leaseOperand = operand{member: "lease",
		decode: func(from members, name string, in *input) error { return from.takeBytes(name, &in.lease) }}

	keepTTLOperand   = operand{member: "keep_ttl", decode: into(func(in *input) *bool { return &in.keepTTL })}
	ifAbsentOperand  = operand{member: "if_absent", decode: into(func(in *input) *bool { return &in.ifAbsent })}
	ifExistsOperand  = operand{member: "if_exists", decode: into(func(in *input) *bool { return &in.ifExists })}
	ifVersionOperand = operand{member: "if_version", decode: into(func(in *input) **uint64 { return &in.ifVersion })}

	returnPreviousOperand = operand{member: "return_previous",
		decode: into(func(in *input) *bool { return &in.returnPrevious })}
)

// into decodes a member into a field of the input.
func into[T any](field func(*input) *T) func(members, string, *input) error {
	return func(from members, name string, in *input) error { return take(from, name, field(in)) }
}

func decodeValue(from members, name string, in *input) error { return from.takeBytes(name, &in.value) }

// ttlMillisMax is the longest TTL that a Duration holds, 292 years.
const ttlMillisMax = math.MaxInt64 / int64(time.Millisecond)

func decodeTTL(from members, name string, in *input) error {
	var ms *int64
	if err := take(from, name, &ms); err != nil || ms == nil {
		return err
	}
	if *ms < 1 || *ms > ttlMillisMax {
		return fmt.Errorf("%q must be between 1 and %d, not %d", name, ttlMillisMax, *ms)
	}
	in.ttl = new(time.Duration(*ms) * time.Millisecond)
	return nil
}

func parseTTL(_ *app, text string, in *input) error {
	ttl, err := parseDuration(text)
	if err == nil && ttl <= 0 {
		err = errors.New("must be positive")
	}
	if err != nil {
		return usagef("TTL %q: %w", text, err)
	}
	in.ttl = &ttl
	return nil
}

func parseBy(_ *app, text string, in *input) (err error) {
	if in.by, err = strconv.ParseInt(text, 10, 64); err != nil {
		return usagef("N must be a whole number that fits in 64 bits, not %q", text)
	}
	return nil
}

// members are those of a JSON object that have not been read yet.
type members map[string]json.RawMessage

// take reads and removes a member. If there is none, or it is null, value stays as it is.
func take[T any](from members, name string, value *T) error {
	text, ok := from[name]
	if !ok {
		return nil
	}
	delete(from, name)
	err := json.Unmarshal(text, value)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%q must be %s, not a JSON %.40s",
			name, cmp.Or(jsonTypes[wrong.Type.String()], "a list"), wrong.Value)
	}
	if err != nil {
		return fmt.Errorf("%q: %w", name, err)
	}
	return nil
}

var jsonTypes = map[string]string{
	"bool": "true or false", "string": "a string", "[]uint8": "a base64 string",
	"int64": "a whole number that fits in 64 bits", "uint64": "a whole number from 0 to 2^64-1",
}

// takeBytes reads bytes that are given as text in name, or in name_base64.
func (m members) takeBytes(name string, value *[]byte) error {
	var text *string
	if err := cmp.Or(take(m, name, &text), take(m, name+"_base64", value)); err != nil {
		return err
	}
	if *value == nil && text != nil {
		*value = append([]byte{}, *text...)
	}
	return nil
}

// require returns an error unless a member is there in either form.
func (m members) require(name string) error {
	for _, text := range []json.RawMessage{m[name], m[name+"_base64"]} {
		if text != nil && string(text) != "null" {
			return nil
		}
	}
	return fmt.Errorf("%q is missing", name)
}
