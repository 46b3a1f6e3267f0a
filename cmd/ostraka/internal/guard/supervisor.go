package guard

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"
	"time"
)

// processName is the guard's argv[0]. It doesn't contain the program's name, so that killing the holder by name
// spares the guard.
const processName = "lock-guard"

// A process can fork while the others are being killed, so SIGKILL is repeated until none is left.
const (
	killRetryMin = time.Millisecond
	killRetryMax = time.Second
)

// lingerNotice is how long processes outlive the command before the holder is told.
const lingerNotice = time.Second

// Main runs the guard and exits if this process was started as one. Otherwise it returns at once.
func Main() {
	if len(os.Args) != 2 || os.Args[0] != processName {
		return
	}
	fd, err := strconv.Atoi(os.Args[1])
	if err != nil {
		fmt.Fprintln(os.Stderr, processName+":", err)
		os.Exit(2)
	}
	runtime.LockOSThread() // the command's parent-death signal is tied to the thread that starts it
	setProcessName()
	notify(make(chan os.Signal, 1), forwarded...) // and dropped: the holder decides what the command gets

	s := &supervisor{link: newLink(fd)}
	s.link.send(event{Kind: eventReady})
	if s.start, err = receive[start](s.link); err != nil {
		os.Exit(1)
	}
	if err := s.startCommand(); err != nil {
		s.link.send(event{Kind: eventFailed, Error: err.Error(), Result: Result{Expired: errors.Is(err, ErrExpired)}})
		os.Exit(1)
	}
	s.link.send(event{Kind: eventStarted, PIDs: []int{s.tree.command}})
	s.link.send(event{Kind: eventFinished, Result: s.run()})
	os.Exit(0)
}

// supervisor is the guard's side.
type supervisor struct {
	link  *link
	start start
	tree  tree

	result Result
	// exited is set once the command itself has exited; interrupted once it was killed or asked to exit by a signal.
	exited, interrupted bool
	// expiry follows the lease. cleanup is nil until an interrupted command has exited.
	expiry, cleanup *countdown
}

func (s *supervisor) startCommand() error {
	if _, err := adoptOrphans(); err != nil {
		return err
	}
	resistStop(pollInterval(s.start.Warning))
	command := exec.Command(s.start.Args[0], s.start.Args[1:]...)
	command.Env = s.start.Env
	command.Stdin, command.Stdout, command.Stderr = os.Stdin, os.Stdout, os.Stderr
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if s.start.SharesGroup {
		command.SysProcAttr = &syscall.SysProcAttr{Setpgid: s.start.Group != 0, Pgid: s.start.Group}
	}
	dieWithParent(command.SysProcAttr)
	if s.start.Deadline.until() <= s.start.Warning {
		return ErrExpired
	}
	if err := command.Start(); err != nil {
		return err
	}
	s.tree = tree{command: command.Process.Pid, leadsGroup: !s.start.SharesGroup}

	// Only now: the command would have inherited both the ignored signals and the session.
	signal.Ignore(syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)
	if s.start.SharesGroup {
		// While the command's parent is in the terminal's session, the kernel takes it for a shell that can continue
		// the job, and honours Ctrl-Z even where there is none (ssh -t). A group leader can't call setsid.
		_ = syscall.Setpgid(0, s.start.Group)
		if _, err := syscall.Setsid(); err != nil {
			_ = syscall.Setpgid(0, 0)
		}
	}
	return nil
}

// run returns when all processes of the command have exited. Its two goroutines end with the process.
func (s *supervisor) run() Result {
	orders := make(chan order)
	go func() {
		defer close(orders)
		for o, err := receive[order](s.link); err == nil; o, err = receive[order](s.link) {
			orders <- o
		}
	}()
	exits := make(chan syscall.WaitStatus)
	go s.tree.reap(exits)

	s.expiry = newCountdown(s.start.Deadline.until(), s.start.Warning)
	var lingering <-chan time.Time
	for {
		select {
		case status, more := <-exits:
			if !more {
				return s.result
			}
			s.result.Code = status.ExitStatus()
			if status.Signaled() {
				s.result.Code, s.interrupted = 128+int(status.Signal()), true
			}
			s.exited, lingering = true, time.After(lingerNotice)
		case o, holderLives := <-orders:
			if !holderLives {
				orders = nil
				s.expiry.killNow()
				break
			}
			s.obey(o)
		case <-s.expiry.due():
			s.result.Expired = true
			s.tree.signal(s.expiry.next(), descendants(nil))
		case <-s.cleanup.due():
			s.tree.signal(s.cleanup.next(), descendants(nil))
		case <-lingering:
			var pids []int
			for _, p := range descendants(nil) {
				pids = append(pids, p.pid)
			}
			s.link.send(event{Kind: eventLingering, PIDs: pids})
		}
		if s.exited && s.interrupted && s.cleanup == nil {
			s.cleanup = newCountdown(2*s.start.Grace, s.start.Grace)
		}
	}
}

func (s *supervisor) obey(o order) {
	if o.Signal == 0 {
		if !s.result.Expired { // a renewal that comes after the SIGTERM is too late
			s.expiry = newCountdown(o.Deadline.until(), s.start.Warning)
		}
		return
	}
	processes := descendants(nil)
	if o.GroupHasIt {
		signalOutside(s.start.Group, o.Signal, processes)
	} else {
		s.tree.signal(o.Signal, processes)
	}
	if terminates(o.Signal) {
		s.interrupted = true
		if s.expiry.left() > s.start.Warning {
			s.tree.signal(syscall.SIGCONT, processes) // a stopped process would never act on it
		}
	}
}

// countdown schedules one SIGTERM, then SIGKILL again and again. A nil one is never due.
type countdown struct {
	timer  *time.Timer
	killAt time.Time
	retry  time.Duration
}

func newCountdown(untilKill, warning time.Duration) *countdown {
	return &countdown{time.NewTimer(untilKill - warning), time.Now().Add(untilKill), killRetryMin}
}

func (c *countdown) due() <-chan time.Time {
	if c == nil {
		return nil
	}
	return c.timer.C
}

func (c *countdown) left() time.Duration { return time.Until(c.killAt) }

func (c *countdown) killNow() {
	c.killAt = time.Now()
	c.timer.Reset(0)
}

// next returns the signal that is due and schedules the following one.
func (c *countdown) next() syscall.Signal {
	if left := c.left(); left > 0 {
		c.timer.Reset(left)
		return syscall.SIGTERM
	}
	c.timer.Reset(c.retry)
	c.retry = min(2*c.retry, killRetryMax)
	return syscall.SIGKILL
}
