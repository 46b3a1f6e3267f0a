package e2e

import (
	"bufio"
	"context"
	"errors"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

// register is what a lock protects, and what no lock can protect by itself: it takes no write with a lower token than it has seen.
type register struct {
	mu      sync.Mutex
	highest uint64
	refused int
}

func (r *register) write(token uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if token < r.highest {
		r.refused++
		return false
	}
	r.highest = token
	return true
}

// Many want one lock while leaders are killed and paused, and while holders die without giving it back. Nobody who holds it ever finds that a later
// holder has been there; those who only believe to are refused.
func TestLockWhileLeadersFail(t *testing.T) {
	t.Parallel()
	c := startCluster(t, cluster.Options{Shards: 1, ServerArgs: []string{"--election-timeout", "500ms"}})
	ctx, stop := context.WithCancel(testContext(t))
	var protected register
	var taken atomic.Int64
	tokens := make(map[uint64]bool) // guarded by protected.mu
	hold := func(l *client.Lock) {
		taken.Add(1)
		protected.mu.Lock()
		if tokens[l.Token()] {
			t.Errorf("token %d was given twice", l.Token())
		}
		tokens[l.Token()] = true
		protected.mu.Unlock()
		for range 5 {
			began := time.Now()
			held := l.Err() == nil
			late := !protected.write(l.Token())
			if paused := time.Since(began) > 100*time.Millisecond; late && held && !paused { // that this process was is what tokens are for
				t.Errorf("token %d: a later holder has been there, and the lock is held", l.Token())
			}
			time.Sleep(time.Millisecond) // its work
		}
	}
	var contenders sync.WaitGroup
	for range 6 {
		cl := connect(t, c)
		contenders.Go(func() {
			for ctx.Err() == nil {
				l, err := cl.Lock(ctx, []byte("lock"), 5*time.Second)
				if err != nil {
					if !errors.Is(err, client.ErrUnavailable) && !errors.Is(err, client.ErrOutcomeUnknown) {
						t.Errorf("lock: %v", err)
					}
					continue
				}
				hold(l)
				err = l.Unlock(context.WithoutCancel(ctx))
				if err != nil && !errors.Is(err, client.ErrUnavailable) && !errors.Is(err, client.ErrOutcomeUnknown) && !errors.Is(err, client.ErrLeaseLost) {
					t.Errorf("unlock of token %d: %v", l.Token(), err)
				}
			}
		})
	}
	t.Cleanup(func() {
		stop()
		contenders.Wait()
	})
	progress := func() {
		t.Helper()
		goal, deadline := taken.Load()+20, time.Now().Add(patience)
		for taken.Load() < goal {
			if time.Now().After(deadline) {
				t.Fatal("nobody gets the lock any more")
			}
			time.Sleep(5 * time.Millisecond) // between two looks at a condition
		}
	}
	for range 2 {
		progress()
		id, _ := cluster.MostLeading(await(t, c, cluster.Led))
		kill(t, c.Node(id))
		progress()
		restart(t, c.Node(id))

		id, _ = cluster.MostLeading(await(t, c, cluster.Led))
		if err := c.Node(id).Pause(); err != nil {
			t.Fatal(err)
		}
		progress()
		if err := c.Node(id).Resume(); err != nil {
			t.Fatal(err)
		}

		// A holder is not heard of any more, and goes on nevertheless.
		dead := connect(t, c)
		l, err := dead.Lock(ctx, []byte("lock"), time.Second)
		if err != nil {
			t.Fatal(err)
		}
		dead.Close()
		progress()
		if protected.write(l.Token()) {
			t.Errorf("token %d is taken after others have had the lock", l.Token())
		}
	}
	stop()
	contenders.Wait()
	t.Logf("the lock was taken %d times; %d writes came too late", taken.Load(), protected.refused)
	await(t, c, cluster.Converged)
}

// A process that holds a lock is killed: its command dies with it, as does what that has started, and the lock is free after its TTL.
func TestLockCommand(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	c := startCluster(t, cluster.Options{})
	at := "--endpoints=" + strings.Join(c.Endpoints(), ",")
	holder := exec.Command(binary, "lock", "job", at, "--timeout=60s", "--ttl=5s", "--", "sh", "-c", "echo $OSTRAKA_LOCK_TOKEN; sleep 300 & echo $!; wait")
	out, err := holder.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	number := func() uint64 {
		t.Helper()
		lines.Scan()
		n, err := strconv.ParseUint(lines.Text(), 10, 64)
		if err != nil || n == 0 {
			t.Fatalf("%q: %v", lines.Text(), err)
		}
		return n
	}
	token, started := number(), int(number())

	for _, timeout := range []string{"300ms", "5s", "30s"} { // on a busy machine it takes longer to learn who has it
		status, _, stderr := ostraka(t, "", "lock", "job", at, "--timeout="+timeout, "--", "true")
		if status == 5 && strings.Contains(stderr, "held by another client") {
			break
		}
		if timeout == "30s" || status != 5 {
			t.Fatalf("a lock that is held: exit status %d, %s", status, stderr)
		}
	}
	if err := holder.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	defer holder.Wait()
	status, stdout, stderr := ostraka(t, "", "lock", "job", at, "--timeout=60s", "--", "sh", "-c", "echo $OSTRAKA_LOCK_TOKEN; exit 7")
	if next, err := strconv.ParseUint(strings.TrimSpace(stdout), 10, 64); status != 7 || err != nil || next <= token {
		t.Errorf("after the holder was killed: exit status %d, token %q after %d, %s", status, stdout, token, stderr)
	}
	overdue := time.AfterFunc(patience, func() { syscall.Kill(started, syscall.SIGKILL) })
	lines.Scan() // until all have ended that could write
	if !overdue.Stop() {
		t.Fatal("the command of the killed process goes on")
	}

	for _, step := range []struct {
		args   string
		status int
	}{
		{"set {job7} running --ttl 1h", 0},
		{"set {job7}/host web1 --lease {job7}", 0},
		{"set other web1 --lease {job7}", 2},
		{"set {job7}/host web1 --lease {job7}x", 1},
		{"get {job7}/host", 0},
		{"del {job7}", 0},
		{"get {job7}/host", 3},
	} {
		if status, _, stderr := ostraka(t, "", append(strings.Fields(step.args), at)...); status != step.status {
			t.Errorf("%s: exit status %d, want %d: %s", step.args, status, step.status, stderr)
		}
	}
}
