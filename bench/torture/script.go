package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"
)

// script is what will be done to a cluster: rounds, one after the other. The same seed makes the same script. It does
// not make the same run: processes, disks and networks are real.
type script struct {
	Seed   uint64  `json:"seed"`
	Nodes  int     `json:"nodes"`
	Spares int     `json:"spares,omitempty"`
	Moving bool    `json:"moving,omitempty"`
	Rounds []round `json:"rounds"`
}

// round is a pause and then up to two overlapping faults, each of which lasts for HoldMS.
type round struct {
	// PeaceMS and HoldMS are in milliseconds.
	PeaceMS int      `json:"peace_ms"`
	HoldMS  int      `json:"hold_ms"`
	Actions []action `json:"actions,omitempty"` // none: a round without faults
}

// action is one fault, and whom it strikes.
type action struct {
	Fault string `json:"fault"`
	// Nodes by name; "leader" is the node that leads most shards when the fault begins.
	Nodes []string `json:"nodes,omitempty"`
	// Amount is in the fault's unit, where it has one: see faults.
	Amount int `json:"amount,omitempty"`
}

func (a action) String() string {
	s := a.Fault
	if len(a.Nodes) > 0 {
		s += fmt.Sprint(" ", a.Nodes)
	}
	if a.Amount > 0 {
		s += fmt.Sprint(" ", a.Amount)
	}
	return s
}

// milliseconds is the amount of a fault whose unit is that.
func (a action) milliseconds() time.Duration { return time.Duration(a.Amount) * time.Millisecond }

const leader = "leader"

// writer makes a script's rounds. One in six is without a fault, one in five has two faults that can be at once.
type scriptWriter struct {
	random *rand.Rand
	faults []*fault
	// nodes are the machines that are members. They may change between rounds.
	nodes []string
}

func newScriptWriter(seed uint64, faults []*fault, nodes []string) *scriptWriter {
	return &scriptWriter{random: rand.New(rand.NewPCG(seed, 0)), faults: faults, nodes: nodes}
}

func (w *scriptWriter) next() round {
	r := round{PeaceMS: 500 + w.random.IntN(2500)}
	if len(w.faults) == 0 || w.random.IntN(6) == 0 {
		r.HoldMS = w.hold(holdMax)
		return r
	}
	first := w.faults[w.random.IntN(len(w.faults))]
	r.HoldMS = w.hold(cmp.Or(first.holdMax, holdMax))
	r.Actions = append(r.Actions, first.plan(w.random, w.nodes))
	if w.random.IntN(5) == 0 || first.kind == ofMembership || first.kind == ofSlots { // which go wrong when something else does
		second := w.faults[w.random.IntN(len(w.faults))]
		// Memory is filled while all else is well, or it would never be full.
		if second.kind != first.kind && second.kind != ofMemory && !(second.losesData && first.losesData) &&
			!outvotesClocks(first, second) && !outvotesClocks(second, first) {
			if action := second.plan(w.random, w.nodes); !onDeadDisk(first, r.Actions[0], second, action) {
				r.Actions = append(r.Actions, action)
			}
		}
	}
	return r
}

// outvotesClocks tells whether the one wrong clock of a fault could be a majority because of the other.
func outvotesClocks(f, other *fault) bool {
	return f.name == "clocks-jump" && other.name == "set-replicas"
}

// onDeadDisk tells whether one fault would change files on a disk that the other has taken away.
func onDeadDisk(first *fault, a action, second *fault, b action) bool {
	return (first.losesData && second.kind == ofDisk || second.losesData && first.kind == ofDisk) &&
		slices.ContainsFunc(a.Nodes, func(node string) bool {
			return node == leader || slices.Contains(b.Nodes, node) || slices.Contains(b.Nodes, leader)
		})
}

const (
	holdMin = 100 * time.Millisecond
	holdMax = 6 * time.Second // of most faults
)

func (w *scriptWriter) hold(most time.Duration) (ms int) {
	return int((holdMin + time.Duration(w.random.Int64N(int64(most-holdMin)))) / time.Millisecond)
}

// some returns n nodes.
func some(random *rand.Rand, nodes []string, n int) []string {
	picked := slices.Clone(nodes)
	random.Shuffle(len(picked), func(i, j int) { picked[i], picked[j] = picked[j], picked[i] })
	picked = picked[:n]
	slices.Sort(picked)
	return picked
}

func readScript(path string) (*script, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	s := new(script)
	if err := json.Unmarshal(data, s); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for _, r := range s.Rounds {
		for _, a := range r.Actions {
			if faultNamed(a.Fault) == nil {
				return nil, fmt.Errorf("%s: unknown fault %q", path, a.Fault)
			}
		}
	}
	return s, nil
}

func (s *script) write(path string) error {
	data, err := json.MarshalIndent(s, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(data, '\n'), 0o644)
}
