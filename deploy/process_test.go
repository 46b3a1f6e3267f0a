//go:build linux

package deploy

import (
	"bytes"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// process is a server that a test runs.
type process struct {
	t   *testing.T
	cmd *exec.Cmd
	// log may be read once the process has exited.
	log bytes.Buffer
	// exited gets the exit status. It is nil once that was taken.
	exited <-chan error
}

// startProcess starts a server in a namespace, after prepare has run on the same thread. The end of the test stops it.
func startProcess(t *testing.T, n *netns, cmd *exec.Cmd, prepare func() error) *process {
	p := &process{t: t, cmd: cmd}
	cmd.Stdout, cmd.Stderr = &p.log, &p.log
	started := make(chan struct{})
	p.exited = n.enter(func() error {
		if err := prepare(); err != nil {
			return err
		}
		if err := cmd.Start(); err != nil {
			return err
		}
		close(started)
		return cmd.Wait()
	})
	select {
	case <-started:
	case err := <-p.exited:
		t.Fatalf("%s: %v\n%s", cmd, err, &p.log)
	}
	t.Cleanup(func() {
		if p.stop(); t.Failed() {
			t.Logf("%s\n%s", cmd, p.log.Bytes()[max(0, p.log.Len()-4000):])
		}
	})
	return p
}

// stop sends SIGTERM and expects exit status 0. It may be repeated.
func (p *process) stop() {
	if p.exited == nil {
		return
	}
	p.cmd.Process.Signal(syscall.SIGTERM)
	defer time.AfterFunc(patience, func() { p.cmd.Process.Kill() }).Stop()
	if err := <-p.exited; err != nil {
		p.t.Errorf("%s: %v", p.cmd, err)
	}
	p.exited = nil
}

// askedForRestart reports whether the server has exited to be started again. Any other exit fails the test.
func (p *process) askedForRestart() bool {
	select {
	case err := <-p.exited:
		p.exited = nil
		if !strings.Contains(p.log.String(), "while it was down: start it again") {
			p.t.Fatalf("%s has exited: %v", p.cmd, err)
		}
		return true
	default:
		return false
	}
}
