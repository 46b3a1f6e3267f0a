package ostrakapb

import (
	"fmt"
	"sync"

	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// PipelineFrame is a PipelineRequest or a PipelineResponse in its encoded form, to be sent and received on a stream in place of
// the message. A message of 64 calls is 456 objects, which reflection fills and the garbage collector clears away
// (BenchmarkPipelineMessage). pipeline.go writes and reads the bytes directly, and makes none; they are the same protobuf as
// ever, so that either end may use the generated types.
//
// It needs a stream with Codec.
type PipelineFrame struct {
	// Bytes of a received message. The receiver's own: receiving into a PipelineFrame again replaces what they were.
	Bytes []byte
	// buffers are what is sent.
	buffers mem.BufferSlice
}

// Add gives a frame that is to be sent a buffer of NewPipelineBuffer, which belongs to gRPC from then on. A message may
// be made of several.
func (f *PipelineFrame) Add(b *[]byte) {
	f.buffers = append(f.buffers, mem.NewBuffer(b, pipelineBuffers{}))
}

// Buffers to write messages into are used again, unless a large value has made them large.
const (
	bufferBytesMin = 4 << 10
	bufferBytesMax = 1 << 20
)

var freeBuffers = sync.Pool{New: func() any {
	b := make([]byte, 0, bufferBytesMin)
	return &b
}}

// NewPipelineBuffer returns an empty buffer, to be appended to.
func NewPipelineBuffer() *[]byte {
	b := freeBuffers.Get().(*[]byte)
	*b = (*b)[:0]
	return b
}

// FreePipelineBuffer gives back a buffer that was not sent.
func FreePipelineBuffer(b *[]byte) {
	if cap(*b) <= bufferBytesMax {
		freeBuffers.Put(b)
	}
}

// pipelineBuffers is how gRPC gives back what was sent.
type pipelineBuffers struct{}

func (pipelineBuffers) Get(length int) *[]byte {
	b := make([]byte, length)
	return &b
}

func (pipelineBuffers) Put(b *[]byte) { FreePipelineBuffer(b) }

// Codec is gRPC's protobuf codec with buffers of its own, which takes a *PipelineFrame as it is, and tells when a *Counted has gone.
type Codec struct{}

// Counted is a message that its sender keeps account of. Gone is called once, when gRPC has sent it or let go of it.
type Counted struct {
	proto.Message
	Gone func()
}

// goneBuffers takes back the buffer of one Counted.
type goneBuffers struct {
	mem.BufferPool
	gone func()
}

func (g goneBuffers) Put(b *[]byte) {
	g.BufferPool.Put(b)
	g.gone()
}

var _ encoding.CodecV2 = Codec{}

// Name implements encoding.CodecV2: what is on the wire is protobuf.
func (Codec) Name() string { return grpcproto.Name }

// Marshal implements encoding.CodecV2.
func (Codec) Marshal(v any) (mem.BufferSlice, error) {
	switch v := v.(type) {
	case *PipelineFrame:
		out := v.buffers
		v.buffers = nil
		return out, nil
	case *Counted:
		if mem.IsBelowBufferPoolingThreshold(proto.Size(v.Message)) { // nobody takes back what is so small
			defer v.Gone()
			return encodeMessage(v.Message, Buffers)
		}
		return encodeMessage(v.Message, goneBuffers{Buffers, v.Gone})
	case proto.Message:
		return encodeMessage(v, Buffers)
	}
	return nil, fmt.Errorf("%T is no message", v)
}

func encodeMessage(m proto.Message, buffers mem.BufferPool) (mem.BufferSlice, error) {
	size := proto.Size(m)
	options := proto.MarshalOptions{UseCachedSize: true} // nobody changes a message that is being sent
	if mem.IsBelowBufferPoolingThreshold(size) {
		b, err := options.Marshal(m)
		return mem.BufferSlice{mem.SliceBuffer(b)}, err
	}
	b := buffers.Get(size)
	if _, err := options.MarshalAppend((*b)[:0], m); err != nil {
		buffers.Put(b)
		return nil, err
	}
	return mem.BufferSlice{mem.NewBuffer(b, buffers)}, nil
}

// Unmarshal implements encoding.CodecV2.
func (Codec) Unmarshal(data mem.BufferSlice, v any) error {
	switch v := v.(type) {
	case *PipelineFrame:
		n := data.Len()
		if cap(v.Bytes) < n {
			v.Bytes = make([]byte, n)
		}
		v.Bytes = v.Bytes[:n]
		data.CopyTo(v.Bytes)
		return nil
	case proto.Message:
		whole := data.MaterializeToBuffer(Buffers)
		defer whole.Free()
		return proto.Unmarshal(whole.ReadOnlyData(), v)
	}
	return fmt.Errorf("%T is no message", v)
}
