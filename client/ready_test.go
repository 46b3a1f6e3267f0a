package client

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitForReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, 1, 1)
		m := f.m
		f.m = nil
		f.refuse("n1", true)
		connect := func(opts ...Option) (time.Duration, error) {
			began := time.Now()
			c, err := New(t.Context(), []string{"n1:7400"}, append(opts, WithDialer(f.dial))...)
			if err == nil {
				c.Close()
			}
			return time.Since(began), err
		}
		if took, err := connect(); !errors.Is(err, ErrNoEndpoint) || took > 0 {
			t.Errorf("without the option: %v after %s", err, took)
		}
		if took, err := connect(WithWaitForReady()); !errors.Is(err, ErrNoEndpoint) ||
			took < DefaultTimeout-roundMin || took > DefaultTimeout {
			t.Errorf("no node: %v after %s", err, took)
		}

		time.AfterFunc(time.Second, func() { f.refuse("n1", false) })
		if _, err := connect(WithWaitForReady()); !errors.Is(err, ErrNotBootstrapped) {
			t.Errorf("a node that starts and is never bootstrapped: %v", err)
		}

		time.AfterFunc(time.Second, func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.m = m
		})
		if took, err := connect(WithWaitForReady()); err != nil || took > time.Second+pauseMax {
			t.Errorf("bootstrapped after a second: %v after %s", err, took)
		}
	})
}
