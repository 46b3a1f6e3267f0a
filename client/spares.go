package client

import (
	"sync"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// Gets, sets and programs are nearly all calls, so their memory is pooled. Nothing refers to it once the call has returned:
// streams and gRPC are given the encoded operation.
var (
	spareGets spares[struct {
		message getMessage
		call    keyCall
	}]
	spareSets spares[struct {
		message setMessage
		call    keyCall
	}]
	sparePrograms spares[struct {
		message programMessage
		call    keyCall
	}]
	spareSequences spares[sequence]

	// The same for each key of a multi-key call.
	spareParts spareLists[keyRequest]
	spareReads spareLists[struct {
		message getMessage
		near    nearRead
		to      *GetResult
	}]
	spareWrites spareLists[struct {
		message setMessage
		header  ostrakapb.Header
	}]
)

// spares hands out values that are zero.
type spares[T any] struct{ pool sync.Pool }

func (s *spares[T]) take() *T {
	if v, ok := s.pool.Get().(*T); ok {
		return v
	}
	return new(T)
}

func (s *spares[T]) give(v *T) {
	var zero T
	*v = zero
	s.pool.Put(v)
}

// spareLists hands out lists of values that are zero. Those longer than a message are not kept.
type spareLists[T any] struct{ pool sync.Pool }

func (s *spareLists[T]) take(length int) *[]T {
	if list, ok := s.pool.Get().(*[]T); ok && cap(*list) >= length {
		*list = (*list)[:length]
		return list
	}
	return new(make([]T, length))
}

func (s *spareLists[T]) give(list *[]T) {
	if cap(*list) <= messageOpsMax {
		clear(*list)
		s.pool.Put(list)
	}
}
