package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/ostraka-db/ostraka/bench/workload"
	"github.com/ostraka-db/ostraka/client"
)

// The faults that change the cluster. Each only starts a job, which then runs beside the round's other fault.
//
// Scripts name machines. The first node on the machine n4 has the ID n4; after its removal the machine is a spare, and
// its next nodes are n4-2, n4-3 and so on.

const (
	// membersMin nodes always stay, so that one of them may lose its data.
	membersMin = 3
	// headStartMax bounds how long a job runs before the round's other fault begins.
	headStartMax = time.Second
)

// machineOf returns the name of the machine that a node runs on.
func machineOf(id string) string {
	name, _, _ := strings.Cut(id, "-")
	return name
}

// random returns a generator for the details of an action, which depend on the cluster's state.
func (a action) random() *rand.Rand { return rand.New(rand.NewPCG(uint64(a.Amount), 0)) }

// startChange starts a job, and gives it a head start.
func (t *torture) startChange(ctx context.Context, a action, change client.ClusterChange) error {
	t.say("%s: %s", a, t.operator.Start(ctx, change))
	pauseFor(ctx, time.Duration(a.random().Int64N(int64(headStartMax))))
	return nil
}

func addNode(ctx context.Context, t *torture, a action) error {
	i := slices.IndexFunc(t.names, func(name string) bool { return !slices.Contains(t.members, name) })
	if i < 0 {
		t.say("%s: skipped, no machine is free", a)
		return nil
	}
	n := t.nodes[t.names[i]]
	if err := n.startBlank(t.names[i]); err != nil {
		return err
	}
	if err := n.awaitListening(ctx); err != nil {
		return err
	}
	add := client.AddNode{ID: n.process.ID, Address: n.process.Address, KeepShards: a.Amount%2 == 0}
	return t.startChange(ctx, a, add)
}

// removeNode drains a node. If too few would be left it adds one instead.
func removeNode(ctx context.Context, t *torture, a action) error { return t.remove(ctx, a, false) }

// removeByForce kills a node and declares it gone for good. It restarts all the same, with its old data.
func removeByForce(ctx context.Context, t *torture, a action) error {
	if err := kill(ctx, t, a); err != nil {
		return err
	}
	return t.remove(ctx, a, true)
}

func (t *torture) remove(ctx context.Context, a action, force bool) error {
	if len(t.members) <= membersMin {
		return addNode(ctx, t, a)
	}
	return t.startChange(ctx, a, client.RemoveNode{ID: t.nodes[a.Nodes[0]].process.ID, Force: force})
}

// setReplicas asks for one to five replicas, until the end of the round.
func setReplicas(ctx context.Context, t *torture, a action) error {
	return t.startChange(ctx, a, client.SetReplicas{Replicas: 1 + a.Amount%min(5, len(t.members))})
}

func reshard(ctx context.Context, t *torture, a action) error {
	return t.startChange(ctx, a, workload.RandomReshard(a.random()))
}

func move(ctx context.Context, t *torture, a action) error {
	return t.startChange(ctx, a, t.operator.RandomMove(ctx, a.random()))
}

// cancelJobs starts a reshard, and soon after cancels all jobs.
func cancelJobs(ctx context.Context, t *torture, a action) error {
	err := reshard(ctx, t, a)
	t.say("%s: %s", a, t.operator.CancelAll(ctx))
	return err
}

// atRest waits until the healed cluster has ended its jobs, turns the machines of removed nodes into spares, and calls
// look, unless that is nil.
func (t *torture) atRest(ctx context.Context, look func() error) (failed error) {
	began := time.Now()
	err := t.operator.AtRest(ctx, func() {
		t.say("at rest after %.1fs: every job has ended, every slot has one owner", time.Since(began).Seconds())
		if failed = t.retireOutsiders(ctx); failed == nil && look != nil {
			failed = look()
		}
	})
	if err != nil && ctx.Err() == nil {
		t.violation("%v", err)
		return fmt.Errorf("stopping, because the members are unknown: %w", err)
	}
	return failed
}

// retireOutsiders updates t.members. A node that is none restarts once with its data, and must say so.
func (t *torture) retireOutsiders(ctx context.Context) error {
	t.members = t.staying()
	return t.each(t.names, func(n *node) error {
		if n.spare || slices.Contains(t.members, machineOf(n.process.ID)) {
			return nil
		}
		t.say("%s is no member, and restarts", n.process.ID)
		n.hold()
		if err := n.kill(); err != nil {
			return err
		}
		if err := n.release(); err != nil {
			return err
		}
		if err := t.operator.AwaitOutside(ctx, n.process.ID, n.process.Address); err != nil && ctx.Err() == nil {
			t.violation("%v", err)
		}
		return n.makeSpare()
	})
}

// staying returns the machines whose nodes were members at the last rest, and have not been asked to leave since.
func (t *torture) staying() (names []string) {
	for _, n := range t.operator.Members() {
		names = append(names, machineOf(n.ID))
	}
	slices.Sort(names)
	return names
}

// takesWrites reports whether a machine has a replica of a shard so large that the probes write to it all the time.
func (t *torture) takesWrites(ctx context.Context, name string) bool {
	const slotsMin = 2048
	ctx, cancel := context.WithTimeout(ctx, recoveryMax)
	defer cancel()
	status, err := t.operator.AwaitStatus(ctx, func(*client.Status) bool { return true })
	return err != nil || slices.ContainsFunc(status.Shards, func(s client.ShardStatus) bool {
		return s.Slots >= slotsMin &&
			slices.ContainsFunc(s.Replicas, func(r client.ReplicaStatus) bool { return machineOf(r.Node) == name })
	})
}
