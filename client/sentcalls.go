package client

// sentCalls are the calls of a stream that wait for their answers, by number. Numbers are given out in turn and mostly answered so: those that
// follow each other share a page, which is looked up once for all. A map of single calls was a tenth of what a multi-get costs here.
//
// The zero value is empty.
type sentCalls struct {
	count int
	pages map[uint64]*callPage // by their first number; none is empty but recent
	// recent is the page that was used last.
	recent *callPage
}

type callPage struct {
	first uint64
	count int
	calls [callsPerPage]*pipelineCall
}

const callsPerPage = 32

// page returns that of a number, which is made if there is none.
func (s *sentCalls) page(number uint64) *callPage {
	first := number - number%callsPerPage
	switch {
	case s.recent == nil:
		s.pages = make(map[uint64]*callPage)
	case s.recent.first == first:
		return s.recent
	case s.recent.count == 0:
		delete(s.pages, s.recent.first)
	}
	if s.recent = s.pages[first]; s.recent == nil {
		s.recent = &callPage{first: first}
		s.pages[first] = s.recent
	}
	return s.recent
}

// add takes a call with a number that no other has.
func (s *sentCalls) add(c *pipelineCall) {
	p := s.page(c.number)
	p.calls[c.number%callsPerPage] = c
	p.count++
	s.count++
}

// take removes a call and returns it; nil: none has the number.
func (s *sentCalls) take(number uint64) *pipelineCall {
	p := s.page(number)
	c := p.calls[number%callsPerPage]
	if c != nil {
		p.calls[number%callsPerPage] = nil
		p.count--
		s.count--
	}
	return c
}

// all goes through the calls in no order. The one at hand may be taken meanwhile.
func (s *sentCalls) all(yield func(*pipelineCall) bool) {
	for _, p := range s.pages {
		for _, c := range &p.calls {
			if c != nil && !yield(c) {
				return
			}
		}
	}
}
