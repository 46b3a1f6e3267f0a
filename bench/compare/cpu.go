package main

import (
	"context"
	"errors"
	"time"

	"github.com/ostraka-db/ostraka/bench/internal/proc"
)

// cpuSample is what has been used since some fixed moment.
type cpuSample struct {
	at time.Time
	// machine is what all processes and the kernel used, client what this process did.
	machine, client time.Duration
	// groups is what each process group used, ended and waited-for members included.
	groups map[int]time.Duration
}

// cpuUse is what was used between two samples, as shares of one core's time: 1 is a core.
type cpuUse struct {
	// Server is the system under load, Idle all others of the comparison together.
	Server float64 `json:"server"`
	Idle   float64 `json:"idle_systems"`
	Client float64 `json:"client"`
	// Others is what everything else on the machine used: noise.
	Others float64 `json:"others"`
}

func sampleCPU() (s cpuSample, err error) {
	if s.groups, err = proc.GroupCPUTimes(); err != nil {
		return s, err
	}
	s.machine, err = proc.MachineCPUTime()
	s.client, s.at = proc.OwnCPUTime(), time.Now()
	return s, err
}

// since tells the use between an earlier sample and this one. The groups named are those of the system under load and of the
// others.
func (s cpuSample) since(earlier cpuSample, server, idle []int) cpuUse {
	span := s.at.Sub(earlier.at).Seconds()
	if span <= 0 {
		return cpuUse{}
	}
	cores := func(d time.Duration) float64 { return max(0, d.Seconds()/span) }
	sum := func(groups []int) (used time.Duration) {
		for _, g := range groups {
			used += s.groups[g] - earlier.groups[g]
		}
		return used
	}
	busy, client, serving, idling := s.machine-earlier.machine, s.client-earlier.client, sum(server), sum(idle)
	return cpuUse{Server: cores(serving), Idle: cores(idling), Client: cores(client), Others: cores(busy - client - serving - idling)}
}

const (
	// quietCores is how much the machine may use and count as quiet: elections, heartbeats.
	quietCores = 0.2
	// quietEvery is the time over which that is measured, quietMax the longest wait for it.
	quietEvery = 250 * time.Millisecond
	quietMax   = 5 * time.Second
)

// awaitQuiet waits until the servers have ended what they do after a load, and everybody else what they do, and reports
// whether that came about. A run that tolerates more noise than quietCores also waits only for that.
func awaitQuiet(ctx context.Context, noiseMax float64) (bool, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, quietMax, errNotQuiet)
	defer cancel()
	for {
		before, err := sampleCPU()
		if err != nil {
			return false, err
		}
		if err := rest(ctx, quietEvery); err != nil {
			if context.Cause(ctx) == errNotQuiet {
				return false, nil
			}
			return false, err
		}
		after, err := sampleCPU()
		if err != nil {
			return false, err
		}
		if after.since(before, nil, nil).Others < max(quietCores, noiseMax) {
			return true, nil
		}
	}
}

var errNotQuiet = errors.New("the machine is still busy")

// rest waits, unless ctx ends first.
func rest(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
