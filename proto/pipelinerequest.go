package ostrakapb

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// AppendRequestHeader appends a PipelineRequest's header.
func AppendRequestHeader(b []byte, h *Header) []byte {
	return appendHeader(b, requestHeader, h)
}

func appendHeader(b []byte, field protowire.Number, h *Header) []byte {
	if h == nil {
		return b
	}
	b = begin(b, field, sizeHeader(h))
	b = appendVarintField(b, 1, h.Epoch)
	b = appendBytesField(b, 2, h.ClientId)
	b = appendVarintField(b, 3, h.Request)
	b = appendVarintField(b, 4, h.LowestUnanswered)
	b = appendVarintField(b, 5, uint64(h.Attempt))
	b = appendVarintField(b, 6, uint64(h.SessionBorn))
	b = appendBoolField(b, 7, h.OpenSession)
	b = appendBoolField(b, 8, h.Undone)
	return appendVarintField(b, 9, uint64(h.Shard))
}

func sizeHeader(h *Header) int {
	return sizeVarintField(h.Epoch) + sizeBytesField(h.ClientId) + sizeVarintField(h.Request) +
		sizeVarintField(h.LowestUnanswered) + sizeVarintField(uint64(h.Attempt)) +
		sizeVarintField(uint64(h.SessionBorn)) + sizeVarintField(protowire.EncodeBool(h.OpenSession)) +
		sizeVarintField(protowire.EncodeBool(h.Undone)) + sizeVarintField(uint64(h.Shard))
}

func sizeHeaderField(h *Header) int {
	if h == nil {
		return 0
	}
	return 1 + protowire.SizeBytes(sizeHeader(h))
}

// AppendCall appends one of a PipelineRequest's calls; op is what AppendOp made.
func AppendCall(b []byte, number uint64, timeoutMicros int64, op []byte) []byte {
	b = begin(b, requestCalls, sizeVarintField(number)+sizeVarintField(uint64(timeoutMicros))+
		1+protowire.SizeBytes(len(op)))
	b = appendVarintField(b, callNumber, number)
	b = appendVarintField(b, callTimeout, uint64(timeoutMicros))
	return append(begin(b, callOp, len(op)), op...)
}

// AppendOp appends an operation's bytes.
func AppendOp(b []byte, op *Op) ([]byte, error) {
	switch o := op.Op.(type) {
	case *Op_Get:
		r := o.Get
		b = begin(b, opGet, sizeHeaderField(r.Header)+sizeBytesField(r.Key)+sizeVarintField(uint64(r.Level))+
			sizeVarintField(r.AtLeastVersion)+sizeVarintField(r.AtLeastIndex)+sizeVarintField(uint64(r.MaxAgeUs)))
		b = appendHeader(b, 1, r.Header)
		b = appendBytesField(b, 2, r.Key)
		b = appendVarintField(b, 3, uint64(r.Level))
		b = appendVarintField(b, 4, r.AtLeastVersion)
		b = appendVarintField(b, 5, r.AtLeastIndex)
		return appendVarintField(b, 6, uint64(r.MaxAgeUs)), nil
	case *Op_Set:
		if r := o.Set; r.Condition == nil && len(r.Lease) == 0 {
			b = begin(b, opSet, sizeHeaderField(r.Header)+sizeBytesField(r.Key)+sizeBytesField(r.Value)+
				sizeVarintField(uint64(r.TtlMs))+sizeVarintField(protowire.EncodeBool(r.KeepTtl))+
				sizeVarintField(protowire.EncodeBool(r.ReturnPrevious)))
			b = appendHeader(b, 1, r.Header)
			b = appendBytesField(b, 2, r.Key)
			b = appendBytesField(b, 3, r.Value)
			b = appendVarintField(b, 4, uint64(r.TtlMs))
			b = appendBoolField(b, 5, r.KeepTtl)
			return appendBoolField(b, 7, r.ReturnPrevious), nil
		}
	case *Op_Run:
		return appendRun(b, o.Run), nil
	case *Op_Query:
		return appendQuery(b, o.Query), nil
	}
	return proto.MarshalOptions{}.MarshalAppend(b, op)
}

func appendRun(b []byte, r *RunRequest) []byte {
	b = begin(b, opRun, sizeHeaderField(r.Header)+sizeBytesField(r.Key)+sizeBytesField(r.Program))
	b = appendHeader(b, 1, r.Header)
	b = appendBytesField(b, 2, r.Key)
	return appendBytesField(b, 3, r.Program)
}

func appendQuery(b []byte, r *QueryRequest) []byte {
	b = begin(b, opQuery, sizeHeaderField(r.Header)+sizeBytesField(r.Key)+sizeBytesField(r.Program)+
		sizeVarintField(uint64(r.Level))+sizeVarintField(r.AtLeastVersion)+sizeVarintField(r.AtLeastIndex)+
		sizeVarintField(uint64(r.MaxAgeUs))+sizeVarintField(uint64(r.ReplyBytesMax)))
	b = appendHeader(b, 1, r.Header)
	b = appendBytesField(b, 2, r.Key)
	b = appendBytesField(b, 3, r.Program)
	b = appendVarintField(b, 4, uint64(r.Level))
	b = appendVarintField(b, 5, r.AtLeastVersion)
	b = appendVarintField(b, 6, r.AtLeastIndex)
	b = appendVarintField(b, 7, uint64(r.MaxAgeUs))
	return appendVarintField(b, 8, uint64(r.ReplyBytesMax))
}

// RequestReader reads a PipelineRequest call by call.
type RequestReader struct {
	// Header is the message's; nil: it has none.
	Header *Header
	// Calls is how many there are.
	Calls int
	left  fields
}

// ReadRequest opens a message. A message that isn't whole is refused before a call of it is seen.
func ReadRequest(message []byte) (RequestReader, error) {
	r := RequestReader{left: fields{message}}
	all := fields{message}
	for len(all.rest) > 0 {
		field, kind, _, bytes, err := all.next()
		switch {
		case err != nil:
			return r, fmt.Errorf("pipeline request: %w", err)
		case kind != protowire.BytesType:
		case field == requestCalls:
			r.Calls++
		case field == requestHeader:
			if r.Header == nil {
				r.Header = new(Header)
			}
			if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(bytes, r.Header); err != nil {
				return r, fmt.Errorf("pipeline request: %w", err)
			}
		}
	}
	return r, nil
}

// Call is one call of a PipelineRequest.
type Call struct {
	Number        uint64
	TimeoutMicros int64
	// Op is for OpReader. It is the message's own.
	Op []byte
}

// Next returns the next call; false: there are no more.
func (r *RequestReader) Next() (c Call, more bool, err error) {
	for len(r.left.rest) > 0 {
		field, kind, _, bytes, err := r.left.next()
		if err != nil {
			return c, false, err
		}
		if field == requestCalls && kind == protowire.BytesType {
			c, err = readCall(bytes)
			return c, true, err
		}
	}
	return c, false, nil
}

func readCall(b []byte) (c Call, err error) {
	f := fields{b}
	for len(f.rest) > 0 {
		field, kind, number, bytes, err := f.next()
		switch {
		case err != nil:
			return c, fmt.Errorf("pipeline call: %w", err)
		case field == callNumber && kind == protowire.VarintType:
			c.Number = number
		case field == callTimeout && kind == protowire.VarintType:
			c.TimeoutMicros = int64(number)
		case field == callOp && kind == protowire.BytesType:
			if c.Op != nil {
				return c, fmt.Errorf("pipeline call: duplicate field op: %w", errUnusual)
			}
			c.Op = bytes
		}
	}
	return c, nil
}

// OpReader reads operations one after the other. It reuses its messages, so what it returned last is gone
// with its next use. Not for use by several goroutines.
type OpReader struct {
	op     Op
	get    Op_Get
	set    Op_Set
	asked  GetRequest
	writes SetRequest
	header Header

	run     Op_Run
	query   Op_Query
	runs    RunRequest
	queries QueryRequest
}

// Read returns an operation, valid until the next Read. Keys and values are b's own.
func (r *OpReader) Read(b []byte) (*Op, error) {
	op, err := r.readUsual(b)
	if err == nil {
		return op, nil
	}
	op = new(Op)
	if err := proto.Unmarshal(b, op); err != nil {
		return nil, fmt.Errorf("pipeline operation: %w", err)
	}
	return op, nil
}

// readUsual reads Get, Set, Run and Query, each the only field.
func (r *OpReader) readUsual(b []byte) (*Op, error) {
	f := fields{b}
	field, kind, _, body, err := f.next()
	if err != nil || kind != protowire.BytesType || len(f.rest) > 0 {
		return nil, errUnusual
	}
	switch field {
	case opGet:
		r.get.Get, r.op.Op = &r.asked, &r.get
		return &r.op, r.readGet(body)
	case opSet:
		r.set.Set, r.op.Op = &r.writes, &r.set
		return &r.op, r.readSet(body)
	case opRun:
		r.run.Run, r.op.Op = &r.runs, &r.run
		return &r.op, r.readRun(body)
	case opQuery:
		r.query.Query, r.op.Op = &r.queries, &r.query
		return &r.op, r.readQuery(body)
	}
	return nil, errUnusual
}

func (r *OpReader) readGet(b []byte) error {
	q := &r.asked
	q.Header, q.Key, q.Level, q.AtLeastVersion, q.AtLeastIndex, q.MaxAgeUs = nil, nil, 0, 0, 0, 0
	f := fields{b}
	for len(f.rest) > 0 {
		field, kind, number, bytes, err := f.next()
		switch {
		case err != nil:
			return err
		case field == 1 && kind == protowire.BytesType:
			if err := r.readHeader(bytes, &q.Header); err != nil {
				return err
			}
		case field == 2 && kind == protowire.BytesType:
			q.Key = bytes
		case field == 3 && kind == protowire.VarintType:
			q.Level = ReadLevel(number)
		case field == 4 && kind == protowire.VarintType:
			q.AtLeastVersion = number
		case field == 5 && kind == protowire.VarintType:
			q.AtLeastIndex = number
		case field == 6 && kind == protowire.VarintType:
			q.MaxAgeUs = int64(number)
		}
	}
	return nil
}

func (r *OpReader) readSet(b []byte) error {
	q := &r.writes
	q.Header, q.Key, q.Value, q.TtlMs, q.KeepTtl, q.Condition, q.ReturnPrevious = nil, nil, nil, 0, false, nil, false
	f := fields{b}
	for len(f.rest) > 0 {
		field, kind, number, bytes, err := f.next()
		switch {
		case err != nil:
			return err
		case field == 1 && kind == protowire.BytesType:
			if err := r.readHeader(bytes, &q.Header); err != nil {
				return err
			}
		case field == 2 && kind == protowire.BytesType:
			q.Key = bytes
		case field == 3 && kind == protowire.BytesType:
			q.Value = bytes
		case field == 4 && kind == protowire.VarintType:
			q.TtlMs = int64(number)
		case field == 5 && kind == protowire.VarintType:
			q.KeepTtl = number != 0
		case field == 6, field == 8:
			return errUnusual
		case field == 7 && kind == protowire.VarintType:
			q.ReturnPrevious = number != 0
		}
	}
	return nil
}

func (r *OpReader) readRun(b []byte) error {
	q := &r.runs
	q.Header, q.Key, q.Program = nil, nil, nil
	f := fields{b}
	for len(f.rest) > 0 {
		field, kind, _, bytes, err := f.next()
		switch {
		case err != nil:
			return err
		case field == 1 && kind == protowire.BytesType:
			if err := r.readHeader(bytes, &q.Header); err != nil {
				return err
			}
		case field == 2 && kind == protowire.BytesType:
			q.Key = bytes
		case field == 3 && kind == protowire.BytesType:
			q.Program = bytes
		}
	}
	return nil
}

func (r *OpReader) readQuery(b []byte) error {
	q := &r.queries
	q.Header, q.Key, q.Program, q.Level, q.AtLeastVersion, q.AtLeastIndex, q.MaxAgeUs = nil, nil, nil, 0, 0, 0, 0
	q.ReplyBytesMax = 0
	f := fields{b}
	for len(f.rest) > 0 {
		field, kind, number, bytes, err := f.next()
		switch {
		case err != nil:
			return err
		case field == 1 && kind == protowire.BytesType:
			if err := r.readHeader(bytes, &q.Header); err != nil {
				return err
			}
		case field == 2 && kind == protowire.BytesType:
			q.Key = bytes
		case field == 3 && kind == protowire.BytesType:
			q.Program = bytes
		case field == 4 && kind == protowire.VarintType:
			q.Level = ReadLevel(number)
		case field == 5 && kind == protowire.VarintType:
			q.AtLeastVersion = number
		case field == 6 && kind == protowire.VarintType:
			q.AtLeastIndex = number
		case field == 7 && kind == protowire.VarintType:
			q.MaxAgeUs = int64(number)
		case field == 8 && kind == protowire.VarintType:
			q.ReplyBytesMax = uint32(number)
		}
	}
	return nil
}

func (r *OpReader) readHeader(b []byte, into **Header) error {
	if *into != nil {
		return errUnusual // twice: they would have to be merged
	}
	h := &r.header
	h.Epoch, h.ClientId, h.Request, h.LowestUnanswered, h.Attempt = 0, nil, 0, 0, 0
	h.SessionBorn, h.OpenSession, h.Undone, h.Shard = 0, false, false, 0
	*into = h
	f := fields{b}
	for len(f.rest) > 0 {
		field, kind, number, bytes, err := f.next()
		switch {
		case err != nil:
			return err
		case field == 1 && kind == protowire.VarintType:
			h.Epoch = number
		case field == 2 && kind == protowire.BytesType:
			h.ClientId = bytes
		case field == 3 && kind == protowire.VarintType:
			h.Request = number
		case field == 4 && kind == protowire.VarintType:
			h.LowestUnanswered = number
		case field == 5 && kind == protowire.VarintType:
			h.Attempt = uint32(number)
		case field == 6 && kind == protowire.VarintType:
			h.SessionBorn = int64(number)
		case field == 7 && kind == protowire.VarintType:
			h.OpenSession = number != 0
		case field == 8 && kind == protowire.VarintType:
			h.Undone = number != 0
		case field == 9 && kind == protowire.VarintType:
			h.Shard = uint32(number)
		}
	}
	return nil
}
