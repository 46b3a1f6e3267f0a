package client

import (
	"maps"
	"math/rand/v2"
	"testing"
)

// Against a plain map, with answers out of order, twice, and to numbers that were never given out.
func TestSentCalls(t *testing.T) {
	var sent sentCalls
	model := make(map[uint64]*pipelineCall)
	random := rand.New(rand.NewPCG(1, 2))
	take := func(number uint64) {
		if got := sent.take(number); got != model[number] {
			t.Fatalf("call %d: got %v, want %v", number, got, model[number])
		}
		delete(model, number)
	}
	for number := uint64(1); number <= 20_000; number++ {
		model[number] = &pipelineCall{number: number}
		sent.add(model[number])
		for range random.IntN(6) {
			take(number + 50 - random.Uint64N(200))
		}
		if number%500 == 0 {
			want, seen := maps.Clone(model), make(map[uint64]*pipelineCall)
			for c := range sent.all {
				if seen[c.number] = c; random.IntN(2) == 0 {
					take(c.number)
				}
			}
			if !maps.Equal(seen, want) {
				t.Fatalf("went through %d calls of %d", len(seen), len(want))
			}
		}
		if sent.count != len(model) {
			t.Fatalf("%d calls, want %d", sent.count, len(model))
		}
	}
	for c := range sent.all {
		take(c.number)
	}
	if sent.count != 0 || len(sent.pages) > 1 {
		t.Errorf("%d calls on %d pages are left", sent.count, len(sent.pages))
	}
}
