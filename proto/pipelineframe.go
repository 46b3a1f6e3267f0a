package ostrakapb

import (
	"fmt"
	"sync"
	"sync/atomic"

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

// Counted is a message whose sender accounts for the memory that it takes until it is sent.
type Counted struct {
	proto.Message
	// Gone is called once, when gRPC has sent the message or dropped it.
	Gone func()
	// Cancelled is the Done channel of the stream's own context. Without it, Gone may never be called for a stream
	// that is cancelled while the message is being sent.
	Cancelled <-chan struct{}
}

// countedBuffer is the encoded form of a Counted.
//
// gRPC puts a buffer back into its pool once it is written, or when its stream is cleaned up. But a frame that reaches
// the connection's writer after that cleanup is dropped without being freed (loopyWriter.preprocessData). The stream's
// context is cancelled before the cleanup is queued, and the first Free comes after the frame is queued and before the
// stream ends normally. So if the context is live at the first Free, the frame is ahead of any cleanup and will be
// put back. Otherwise it will never be sent, and counts as gone.
type countedBuffer struct {
	mem.Buffer
	cancelled <-chan struct{}
	gone      func() // idempotent
	freed     atomic.Bool
}

// Free implements mem.Buffer.
func (b *countedBuffer) Free() {
	if !b.freed.Swap(true) {
		select {
		case <-b.cancelled:
			b.gone()
		default:
		}
	}
	b.Buffer.Free()
}

// countedPool reports when the buffer of one Counted is put back.
type countedPool struct {
	mem.BufferPool
	gone func()
}

func (p countedPool) Put(b *[]byte) {
	p.BufferPool.Put(b)
	p.gone()
}

func (c *Counted) encode() (mem.BufferSlice, error) {
	if mem.IsBelowBufferPoolingThreshold(proto.Size(c.Message)) { // gRPC never puts small buffers back
		defer c.Gone()
		return encodeMessage(c.Message, Buffers)
	}
	gone := sync.OnceFunc(c.Gone)
	data, err := encodeMessage(c.Message, countedPool{Buffers, gone})
	if err != nil {
		return nil, err
	}
	data[0] = &countedBuffer{Buffer: data[0], cancelled: c.Cancelled, gone: gone}
	return data, nil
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
		return v.encode()
	case proto.Message:
		return encodeMessage(v, Buffers)
	}
	return nil, fmt.Errorf("%T is not a protobuf message", v)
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
	return fmt.Errorf("%T is not a protobuf message", v)
}
