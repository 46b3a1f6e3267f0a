package resp

import (
	"slices"
	"strconv"
)

// A Writer appends replies to Buf. Under RESP2, each RESP3 type is written as the type that Redis substitutes for it.
type Writer struct {
	Buf      []byte
	Protocol Protocol
	// Headers, if it is set, lets the caller empty Buf in the middle of a deferred value.
	Headers *Headers
}

// Headers holds the headers of the deferred values of a reply that is written twice. The first pass finds them, and its
// output has only the right size. The second writes each before its value.
type Headers struct {
	all    [][]byte
	second bool
}

// Rewind ends the first pass.
func (h *Headers) Rewind() { h.second = true }

// OK writes the status OK.
func (w *Writer) OK() { w.Buf = append(w.Buf, "+OK\r\n"...) }

// Status writes a simple string. Line breaks become spaces.
func (w *Writer) Status(s string) { w.line(KindStatus, s) }

// Error writes an error, which begins with its code: "ERR syntax error". Line breaks become spaces.
func (w *Writer) Error(s string) { w.line(KindError, s) }

// Int writes an integer.
func (w *Writer) Int(n int64) { w.Buf = appendHeader(w.Buf, KindInt, n) }

// Bulk writes a bulk string. A nil b is an empty string, not a null.
func (w *Writer) Bulk(b []byte) {
	w.Buf = append(append(appendHeader(w.Buf, KindBulk, int64(len(b))), b...), '\r', '\n')
}

// BulkString writes a bulk string.
func (w *Writer) BulkString(s string) {
	w.Buf = append(append(appendHeader(w.Buf, KindBulk, int64(len(s))), s...), '\r', '\n')
}

// BeginBulk begins a bulk string, whose bytes the caller appends to Buf. EndBulk ends it.
func (w *Writer) BeginBulk(size int) { w.Buf = appendHeader(w.Buf, KindBulk, int64(size)) }

// EndBulk ends what BeginBulk has begun.
func (w *Writer) EndBulk() { w.Buf = append(w.Buf, '\r', '\n') }

// Null writes a null in the place of a string.
func (w *Writer) Null() { w.either("$-1\r\n", "_\r\n") }

// NullArray writes a null in the place of an array.
func (w *Writer) NullArray() { w.either("*-1\r\n", "_\r\n") }

// Array begins an array of n values.
func (w *Writer) Array(n int) { w.Buf = appendHeader(w.Buf, KindArray, int64(n)) }

// Map begins a map of n pairs. In RESP2 it is an array of 2n values.
func (w *Writer) Map(n int) { w.Buf = w.appendAggregate(w.Buf, KindMap, n) }

// Set begins a set of n values. In RESP2 it is an array.
func (w *Writer) Set(n int) { w.Buf = w.appendAggregate(w.Buf, KindSet, n) }

// Push begins an out-of-band message of n values. In RESP2 it is an array.
func (w *Writer) Push(n int) { w.Buf = w.appendAggregate(w.Buf, KindPush, n) }

// Double writes a floating-point number. In RESP2 it is a bulk string.
func (w *Writer) Double(f float64) {
	var scratch [32]byte
	w.number(KindDouble, AppendFloat(scratch[:0], f))
}

// BigNumber writes an integer of any size. In RESP2 it is a bulk string.
func (w *Writer) BigNumber(digits []byte) { w.number(KindBigNumber, digits) }

// Bool writes a boolean. In RESP2 it is 1 or 0.
func (w *Writer) Bool(b bool) {
	if b {
		w.either(":1\r\n", "#t\r\n")
	} else {
		w.either(":0\r\n", "#f\r\n")
	}
}

// Verbatim writes text in a format of three letters, such as "txt". In RESP2 it is a bulk string.
func (w *Writer) Verbatim(format string, text []byte) {
	if w.Protocol != RESP3 {
		w.Bulk(text)
		return
	}
	w.Buf = appendHeader(w.Buf, KindVerbatim, int64(4+len(text)))
	w.Buf = append(append(w.Buf, (format + "   ")[:3]...), ':')
	w.Buf = append(append(w.Buf, text...), '\r', '\n')
}

// Value writes v. The zero Value is a null.
func (w *Writer) Value(v Value) {
	switch v.Kind {
	case KindStatus, KindError:
		w.line(v.Kind, string(v.Bytes))
	case KindInt:
		w.Int(v.Int)
	case KindBulk:
		w.Bulk(v.Bytes)
	case KindDouble:
		w.Double(v.Float)
	case KindBool:
		w.Bool(v.Int != 0)
	case KindBigNumber:
		w.BigNumber(v.Bytes)
	case KindVerbatim:
		prefix := min(4, len(v.Bytes))
		w.Verbatim(string(v.Bytes[:prefix]), v.Bytes[prefix:])
	case KindNullArray:
		w.NullArray()
	case KindArray, KindSet, KindPush, KindMap:
		n := len(v.Elements)
		if v.Kind == KindMap {
			n /= 2
		}
		w.Buf = w.appendAggregate(w.Buf, v.Kind, n)
		for _, e := range v.Elements {
			w.Value(e)
		}
	default:
		w.Null()
	}
}

// Defer begins an aggregate whose length is not known yet. Pass its result to EndArray, EndMap or EndSet after the
// elements. Deferred aggregates nest: end the inner one first.
func (w *Writer) Defer() (mark int) {
	if h := w.Headers; h != nil && h.second {
		w.Buf, h.all = append(w.Buf, h.all[0]...), h.all[1:]
	} else if h != nil {
		h.all = append(h.all, nil)
		return len(h.all) - 1
	}
	return len(w.Buf)
}

// EndArray ends a deferred array of n values.
func (w *Writer) EndArray(mark, n int) { w.end(mark, KindArray, n) }

// EndMap ends a deferred map of n pairs.
func (w *Writer) EndMap(mark, n int) { w.end(mark, KindMap, n) }

// EndSet ends a deferred set of n values.
func (w *Writer) EndSet(mark, n int) { w.end(mark, KindSet, n) }

// EndString ends a deferred bulk string, whose bytes the caller has appended to Buf.
func (w *Writer) EndString(mark, size int) {
	w.putHeader(mark, appendHeader(nil, KindBulk, int64(size)))
	w.EndBulk()
}

func (w *Writer) end(mark int, kind Kind, n int) {
	var scratch [24]byte
	w.putHeader(mark, w.appendAggregate(scratch[:0], kind, n))
}

func (w *Writer) putHeader(mark int, header []byte) {
	if h := w.Headers; h == nil {
		w.Buf = slices.Insert(w.Buf, mark, header...)
	} else if !h.second {
		w.Buf, h.all[mark] = append(w.Buf, header...), append(h.all[mark], header...)
	}
}

func (w *Writer) appendAggregate(b []byte, kind Kind, n int) []byte {
	if w.Protocol != RESP3 {
		if kind == KindMap {
			n *= 2
		}
		kind = KindArray
	}
	return appendHeader(b, kind, int64(n))
}

func (w *Writer) either(resp2, resp3 string) {
	if w.Protocol == RESP3 {
		w.Buf = append(w.Buf, resp3...)
	} else {
		w.Buf = append(w.Buf, resp2...)
	}
}

func (w *Writer) number(kind Kind, text []byte) {
	if w.Protocol == RESP3 {
		w.line(kind, string(text))
	} else {
		w.Bulk(text)
	}
}

// line writes a value that ends at the first line break, which s must therefore not smuggle in.
func (w *Writer) line(kind Kind, s string) {
	w.Buf = append(append(w.Buf, byte(kind)), s...)
	for i := len(w.Buf) - len(s); i < len(w.Buf); i++ {
		if w.Buf[i] == '\r' || w.Buf[i] == '\n' {
			w.Buf[i] = ' '
		}
	}
	w.Buf = append(w.Buf, '\r', '\n')
}

func appendHeader(b []byte, kind Kind, n int64) []byte {
	if 0 <= n && n <= 9 {
		return append(b, byte(kind), '0'+byte(n), '\r', '\n')
	}
	return append(strconv.AppendInt(append(b, byte(kind)), n, 10), '\r', '\n')
}
