package server

import (
	"fmt"
	"runtime/debug"
	"time"

	"google.golang.org/grpc/codes"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/latency"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/store"
)

// What a call takes of a stream's room, from when it is sorted in until it is answered.
const (
	// callOverhead is what any call counts beside its key and values.
	callOverhead = 64
	// previousBytes is what one counts that wants the value before its own, and an atomic batch: how large answers are shows only when
	// they are there.
	previousBytes = 256 << 10
)

func readRoom(key []byte) int { return callOverhead + len(key) }

func writeRoom(op *store.Op) int {
	if op.Batch != nil {
		return callOverhead*op.Batch.Len() + op.Batch.Bytes() + previousBytes
	}
	room := callOverhead + len(op.Key) + len(op.Value) + len(op.Old) + len(op.Lease)
	if op.ReturnPrevious {
		room += previousBytes
	}
	return room
}

// outbox holds a stream's answers, encoded, until they are sent: small ones, among them those of writes and refusals, before large ones, but for
// every second message.
type outbox struct {
	small, large []answerPiece
	bytes        int
	// passed: the latest message had no large ones, though some waited.
	passed bool
}

type answerPiece struct {
	buf   *[]byte
	count int
}

// pieceBytes: smaller pieces are copied together, larger ones are left as they are.
const pieceBytes = 32 << 10

// put adds answers; the buffer is the outbox's from then on.
func (o *outbox) put(buf *[]byte, count int) {
	if count == 0 {
		ostrakapb.FreePipelineBuffer(buf)
		return
	}
	o.bytes += len(*buf)
	if len(*buf) > pieceBytes {
		o.large = append(o.large, answerPiece{buf, count})
		return
	}
	if n := len(o.small); n > 0 {
		last := &o.small[n-1]
		if len(*last.buf)+len(*buf) <= pieceBytes {
			*last.buf = append(*last.buf, *buf...)
			last.count += count
			ostrakapb.FreePipelineBuffer(buf)
			return
		}
	}
	o.small = append(o.small, answerPiece{buf, count})
}

// take makes a message of the oldest answers and tells how many they are; nil: there are none.
func (o *outbox) take() (message *ostrakapb.PipelineFrame, count int) {
	if len(o.small)+len(o.large) == 0 {
		return nil, 0
	}
	message = new(ostrakapb.PipelineFrame)
	bytes, waited := 0, len(o.large)
	order := [...]*[]answerPiece{&o.small, &o.large}
	if o.passed {
		order[0], order[1] = order[1], order[0]
	}
	for _, pieces := range order {
		taken := 0
		for _, p := range *pieces {
			if bytes > 0 && bytes+len(*p.buf) > answerMessageBytes {
				break
			}
			taken++
			bytes += len(*p.buf)
			count += p.count
			message.Add(p.buf)
		}
		rest := copy(*pieces, (*pieces)[taken:])
		clear((*pieces)[rest:])
		*pieces = (*pieces)[:rest]
	}
	o.bytes -= bytes
	o.passed = waited > 0 && waited == len(o.large)
	return message, count
}

// answerWriter encodes answers of one stream.
type answerWriter struct {
	pipeline *pipeline
	buf      *[]byte
	count    int
	// room is what the answered calls give back.
	room  int
	tally latency.Tally
}

func (p *pipeline) newAnswers() *answerWriter {
	return &answerWriter{pipeline: p, buf: ostrakapb.NewPipelineBuffer()}
}

// write answers a mutation that was carried out.
func (a *answerWriter) write(w *raftfsm.Write) {
	a.tally.Add(a.pipeline.kv.durations.byKind[w.Op.Kind], codes.OK, w.Received)
	if w.Op.Kind == store.OpSet && !w.Op.ReturnPrevious {
		a.count++
		*a.buf = ostrakapb.AppendSetAnswer(*a.buf, w.Number, w.Result.Status == store.StatusOK, uint64(w.Result.Version))
		return
	}
	a.any(w.Number, resultOf(&w.Op, w.Result))
}

// read reads a key and answers with what it holds; an error: it has not answered. dst is room for the value, which comes back for the next one.
func (a *answerWriter) read(from *shardReader, r *keyRead, received time.Time, dst []byte) (_ []byte, err error) {
	defer func() {
		if got := recover(); got != nil {
			a.pipeline.kv.panicked(fmt.Sprint(got), debug.Stack())
			err = reqerr.ErrPanicked
		}
		if err == nil {
			a.tally.Add(a.pipeline.kv.durations.ofRead(r), codes.OK, received)
		}
	}()
	if r.valueless {
		got, err := from.ttl(r.key, r.demand)
		if err == nil {
			a.any(r.number, &ostrakapb.OpResult{Result: &ostrakapb.OpResult_Ttl{Ttl: got}})
		}
		return dst, err
	}
	var got ostrakapb.GetResponse
	if err := from.lookUp(r.key, dst, r.demand, &got); err != nil {
		return dst, err
	}
	a.count++
	*a.buf = ostrakapb.AppendGetAnswer(*a.buf, r.number, &got)
	return got.Value, nil
}

// refuse answers a call that failed.
func (a *answerWriter) refuse(number uint64, method *latency.Method, received time.Time, err error) {
	code, detail := a.pipeline.kv.explain.explain(err)
	a.tally.Add(method, code, received)
	a.pipeline.kv.count(detail)
	a.any(number, &ostrakapb.OpResult{Result: &ostrakapb.OpResult_Error{Error: detail}})
}

// any answers in the general way.
func (a *answerWriter) any(number uint64, result *ostrakapb.OpResult) {
	a.count++
	var err error
	if *a.buf, err = ostrakapb.AppendAnswer(*a.buf, number, result); err != nil {
		panic(fmt.Sprintf("server: an answer does not encode: %v", err))
	}
}
