package migrate

import (
	"context"
	"strconv"
	"sync"
	"time"
)

const (
	sampleEvery = 100 * time.Millisecond
	// sampleAgeMax is how long a sample counts as the source's current offset.
	sampleAgeMax = 2 * time.Second
	// samplesMax bounds the samples. Beyond it the last one is raised, which overstates the lag in seconds.
	samplesMax = 1 << 16
)

// lag compares the offset that is applied with the offsets that the source had over time. The stream has no timestamps.
type lag struct {
	mu        sync.Mutex
	following bool
	applied   int64
	// ahead holds the samples above applied, oldest first.
	ahead   []sample
	sampled time.Time
}

type sample struct {
	offset int64
	at     time.Time
}

func (l *lag) appliedOffset() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.applied
}

func (l *lag) advance(applied int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.following, l.applied = true, applied
	for len(l.ahead) > 0 && l.ahead[0].offset <= applied {
		l.ahead = l.ahead[1:]
	}
}

func (l *lag) observe(offset int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sampled = time.Now()
	switch {
	case offset <= l.applied:
	case len(l.ahead) == samplesMax:
		l.ahead[samplesMax-1].offset = offset
	default:
		l.ahead = append(l.ahead, sample{offset, l.sampled})
	}
}

// addTo combines this source's lag with that of the others.
func (l *lag) addTo(s *Status) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.Following = s.Following && l.following
	s.LagKnown = s.LagKnown && l.following && time.Since(l.sampled) < sampleAgeMax
	if len(l.ahead) > 0 && l.following {
		s.LagBytes += l.ahead[len(l.ahead)-1].offset - l.applied
		s.LagSeconds = max(s.LagSeconds, time.Since(l.ahead[0].at).Seconds())
	}
}

// sample asks the source for its offset until ctx ends. Failures show as a lag that is unknown.
func (l *lag) sample(ctx context.Context, source Source) {
	for {
		if c, err := source.dial(ctx); err == nil {
			for l.sampleOnce(c) && pause(ctx, sampleEvery) {
			}
			c.close()
		}
		if !pause(ctx, reconnectEvery) {
			return
		}
	}
}

func (l *lag) sampleOnce(c *conn) bool {
	info, _ := c.info("replication")
	offset, err := strconv.ParseInt(info["master_repl_offset"], 10, 64)
	if err == nil {
		l.observe(offset)
	}
	return err == nil
}
