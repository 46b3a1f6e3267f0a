package client

import (
	"sync"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// Gets and sets make up nearly all calls, and each takes half a kilobyte on its way, which is used again. Nobody looks at that
// once the call has returned: streams and gRPC are given the encoded operation.
var (
	spareGets spares[struct {
		op     ostrakapb.Op
		kind   ostrakapb.Op_Get
		get    ostrakapb.GetRequest
		header ostrakapb.Header
		run    keyOperation
	}]
	spareSets spares[struct {
		op     ostrakapb.Op
		kind   ostrakapb.Op_Set
		set    ostrakapb.SetRequest
		header ostrakapb.Header
		run    keyOperation
	}]

	// The same for each key of a multi-operation.
	spareParts spareLists[part]
	spareReads spareLists[struct {
		op   ostrakapb.Op
		kind ostrakapb.Op_Get
		get  ostrakapb.GetRequest
		near nearRead
		to   *GetResult
	}]
	spareWrites spareLists[struct {
		op     ostrakapb.Op
		kind   ostrakapb.Op_Set
		set    ostrakapb.SetRequest
		header ostrakapb.Header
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
