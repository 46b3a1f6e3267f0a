package simtest

import (
	"context"
	"slices"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/bench/workload"
	"github.com/ostraka-db/ostraka/client"
)

// The faults that change the cluster. They only start a job, which then runs beside the round's other faults.

const (
	// membersMin nodes always stay, so that one of them may lose its data.
	membersMin  = 3
	machinesMax = 6
)

// oneMember picks a node that is neither being added nor removed.
func oneMember(w *world) []*machine {
	members := w.operator.Members()
	id := members[w.random.IntN(len(members))].ID
	return []*machine{w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.id == id })]}
}

func addNode(w *world, _ []*machine) string {
	if len(w.machines) == machinesMax {
		return "skipped: no host is free"
	}
	m, err := w.addMachine()
	if err != nil {
		w.violation("%s does not start: %v", m.id, err)
	}
	synctest.Wait() // it listens
	add := client.AddNode{ID: m.id, Address: m.address, KeepShards: w.random.IntN(2) == 0}
	return w.operator.Start(context.Background(), add)
}

// removeNode drains a node. If too few would be left it adds one instead.
func removeNode(w *world, hit []*machine) string {
	if len(w.operator.Members()) <= membersMin {
		return "is needed; " + addNode(w, nil)
	}
	return w.operator.Start(context.Background(), client.RemoveNode{ID: hit[0].id})
}

// removeByForce cuts a node's power and declares it gone for good. It restarts all the same, with its old data.
func removeByForce(w *world, hit []*machine) string {
	if len(w.operator.Members()) <= membersMin {
		return "is needed; " + addNode(w, nil)
	}
	cutPower(w, hit)
	return w.operator.Start(context.Background(), client.RemoveNode{ID: hit[0].id, Force: true})
}

// setReplicas asks for one to five replicas, until the end of the round.
func setReplicas(w *world, _ []*machine) string {
	replicas := 1 + w.random.IntN(min(5, len(w.operator.Members())))
	if replicas < membersMin && w.clockIsWrong() {
		return "skipped: the right clocks would be no majority"
	}
	w.fewReplicas = replicas < membersMin
	return w.operator.Start(context.Background(), client.SetReplicas{Replicas: replicas})
}

func reshard(w *world, _ []*machine) string {
	return w.operator.Start(context.Background(), workload.RandomReshard(w.random))
}

func move(w *world, _ []*machine) string {
	return w.operator.Start(context.Background(), w.operator.RandomMove(context.Background(), w.random))
}

// cancelJobs starts a move, and soon after cancels all jobs.
func cancelJobs(w *world, _ []*machine) string {
	started := move(w, nil)
	w.aim()
	return started + "; " + w.operator.CancelAll(context.Background())
}

// aim delays the next fault until some moment of a move, if one begins soon: with so little data a move takes
// milliseconds, and a fault at a random time would seldom meet one.
func (w *world) aim() {
	const patience, poll, spread = 1200 * time.Millisecond, 2 * time.Millisecond, 25 * time.Millisecond
	into := time.Duration(w.random.Int64N(int64(spread)))
	for began := time.Now(); time.Since(began) < patience; time.Sleep(poll) { // virtual
		if slices.ContainsFunc(w.machines, (*machine).knowsOfMove) {
			time.Sleep(into)
			return
		}
	}
}

// knowsOfMove reports whether the node's copy of the cluster's state has a move.
func (m *machine) knowsOfMove() bool {
	l := m.running()
	if l == nil || l.node.Host() == nil || l.node.Host().Meta() == nil {
		return false
	}
	state := l.node.Host().Meta().State()
	return state != nil && len(state.Moves) > 0
}

// atRest waits until the healed cluster has ended its jobs, and calls look, unless that is nil. Nodes that are no members
// then are restarted with their data, must say that they are none, and are taken away.
func (w *world) atRest(ctx context.Context, look func()) {
	if err := w.operator.AtRest(ctx, look); err != nil {
		if ctx.Err() == nil {
			w.violation("%v", err)
		}
		return
	}
	w.fewReplicas = false
	members := w.operator.Members()
	isOutside := func(m *machine) bool {
		return !slices.ContainsFunc(members, func(n client.NodeStatus) bool { return n.ID == m.id })
	}
	for _, m := range w.machines {
		if isOutside(m) {
			w.did("%s is no member, and restarts", m.id)
			m.kill()
			w.start([]*machine{m})
			if err := w.operator.AwaitOutside(ctx, m.id, m.address); err != nil && ctx.Err() == nil {
				w.violation("%v", err)
			}
			m.kill()
		}
	}
	w.machines = slices.DeleteFunc(w.machines, isOutside)
}
