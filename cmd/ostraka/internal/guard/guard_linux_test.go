package guard

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The test binary plays three parts: the tests, the guard, and a holder whose lease is a file.
func TestMain(m *testing.M) {
	Main()
	if len(os.Args) == 2 && os.Args[1] == "hold" {
		os.Exit(hold())
	}
	// Under nohup or in a background job, holders would inherit these as ignored. A handled signal is reset on exec.
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	os.Exit(m.Run())
}

// fileLease is renewed for the duration in the file "ttl", an hour if there is none, until the file "partition" exists.
type fileLease struct {
	mu       sync.Mutex
	deadline time.Time
}

func (*fileLease) Done() <-chan struct{} { return nil }

func (l *fileLease) Deadline() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, err := os.Stat("partition"); err != nil {
		ttl := time.Hour
		if text, err := os.ReadFile("ttl"); err == nil {
			ttl, _ = time.ParseDuration(string(text))
		}
		l.deadline = time.Now().Add(ttl)
	}
	return l.deadline
}

// hold runs the file "script" and writes the result to the file "result".
func hold() int {
	KeepIgnoredSignals()
	save := func(name, text string) {
		if err := os.WriteFile(name, []byte(text+"\n"), 0o600); err != nil {
			panic(err)
		}
	}
	save("holder", strconv.Itoa(os.Getpid()))
	grace, err := time.ParseDuration(os.Getenv("GRACE"))
	if err != nil {
		grace = 50 * time.Millisecond
	}
	result, err := Run(context.Background(), Command{
		Args: []string{"sh", "script"}, Env: os.Environ(), Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Warning: 200 * time.Millisecond, Grace: grace,
		Lingering: func(pids []int) { save("lingering", fmt.Sprint(pids)) },
	}, new(fileLease))
	if err != nil {
		save("result", err.Error())
		return 1
	}
	save("result", fmt.Sprintf("%+v", result))
	return result.Code
}

// family is a command with every kind of process that is hard to catch.
const family = `
stubborn='trap "" HUP INT QUIT TERM; echo $$ >$0; exec sleep 300'
sh -c "$stubborn" child &
(setsid sh -c "$stubborn" daemon &)
echo $PPID >guard
echo $$ >command
exec sleep 300
`

// job is a directory in which a holder runs a script. Processes report through files in it.
type job struct {
	*testing.T
	dir string
	// keyboard is the master side of the terminal, if there is one.
	keyboard *os.File
}

func newJob(t *testing.T, script string) *job {
	t.Parallel()
	j := &job{T: t, dir: t.TempDir()}
	j.write("script", script)
	return j
}

// start runs a shell in a new session. In it, $HOLD runs the holder.
func (j *job) start(terminal bool, shell ...string) {
	self, err := os.Executable()
	if err != nil {
		j.Fatal(err)
	}
	cmd := exec.Command(shell[0], shell[1:]...)
	cmd.Dir, cmd.Env = j.dir, append(os.Environ(), "HOLD="+self+" hold", "ENV=")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: terminal}
	if terminal {
		tty := j.openTerminal()
		defer tty.Close()
		cmd.Stdin, cmd.Stdout, cmd.Stderr = tty, tty, tty
	}
	if err := cmd.Start(); err != nil {
		j.Fatal(err)
	}
	j.Cleanup(func() {
		if pid, err := strconv.Atoi(j.read("holder")); err == nil && j.Failed() {
			syscall.Kill(pid, syscall.SIGKILL)
		}
		cmd.Process.Kill()
		cmd.Wait()
	})
}

func (j *job) startHolder(terminal bool) { j.start(terminal, "sh", "-c", "ulimit -c 0; exec $HOLD") }

func (j *job) openTerminal() *os.File {
	var err error
	if j.keyboard, err = os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0); err != nil {
		j.Skipf("no pseudo-terminals: %v", err)
	}
	j.Cleanup(func() { j.keyboard.Close() })
	if err := unix.IoctlSetPointerInt(int(j.keyboard.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		j.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(int(j.keyboard.Fd()), unix.TIOCGPTN)
	if err != nil {
		j.Fatal(err)
	}
	tty, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		j.Fatal(err)
	}
	return tty
}

func (j *job) press(keys string) {
	if _, err := j.keyboard.WriteString(keys); err != nil {
		j.Fatal(err)
	}
}

func (j *job) write(name, text string) {
	path := filepath.Join(j.dir, name)
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		j.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		j.Fatal(err)
	}
}

func (j *job) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(j.dir, name))
	return strings.TrimSpace(string(text))
}

func (j *job) await(what string, holds func() bool) {
	j.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			j.Fatalf("timed out waiting for %s; result: %q", what, j.read("result"))
		}
	}
}

func (j *job) awaitFile(name string) string {
	j.Helper()
	j.await("the file "+name, func() bool { return j.read(name) != "" })
	return j.read(name)
}

func (j *job) expect(name, want string) {
	j.Helper()
	if got := j.awaitFile(name); got != want {
		j.Errorf("%s is %q, want %q", name, got, want)
	}
}

func (j *job) expectResult(want Result) {
	j.Helper()
	j.expect("result", fmt.Sprintf("%+v", want))
}

func (j *job) pid(name string) int {
	j.Helper()
	pid, err := strconv.Atoi(j.awaitFile(name))
	if err != nil {
		j.Fatal(err)
	}
	return pid
}

// send signals a process, or its group if the name begins with a minus.
func (j *job) send(s syscall.Signal, name string) {
	j.Helper()
	name, group := strings.CutPrefix(name, "-")
	pid := j.pid(name)
	if group {
		id, err := syscall.Getpgid(pid)
		if err != nil {
			j.Fatal(err)
		}
		pid = -id
	}
	if err := syscall.Kill(pid, s); err != nil {
		j.Fatal(err)
	}
}

// status returns a field of /proc/PID/status, or "" if the process is gone.
func (j *job) status(name, field string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", j.pid(name)))
	_, rest, _ := strings.Cut(string(text), field+":\t")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

func (j *job) stopped(name string) bool { return strings.HasPrefix(j.status(name, "State"), "T") }

func (j *job) awaitFamily() {
	for _, name := range []string{"command", "child", "daemon"} {
		j.pid(name)
	}
}

func (j *job) familyIsGone() bool {
	return j.status("command", "State")+j.status("child", "State")+j.status("daemon", "State") == ""
}

func TestNoProcessSurvivesASignal(t *testing.T) {
	fatal := []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGKILL}
	for _, terminal := range []bool{false, true} {
		for _, target := range []string{"holder", "-holder", "command", "-command"} {
			for _, s := range fatal {
				t.Run(fmt.Sprintf("%s to %s, terminal %t", s, target, terminal), func(t *testing.T) {
					j := newJob(t, family)
					j.startHolder(terminal)
					j.awaitFamily()
					j.send(s, target)
					if s == syscall.SIGKILL && (strings.HasSuffix(target, "holder") || terminal && target == "-command") {
						j.await("the end of all processes", j.familyIsGone)
						return
					}
					j.expectResult(Result{Code: 128 + int(s)})
					if !j.familyIsGone() {
						t.Error("Run returned while processes were running")
					}
				})
			}
		}
	}
}

func TestNoProcessSurvivesTheGuard(t *testing.T) {
	j := newJob(t, family)
	j.startHolder(false)
	j.awaitFamily()
	j.send(syscall.SIGKILL, "guard")
	got := j.awaitFile("result") // the guard may not have reported the start yet
	if got != fmt.Sprintf("%+v", Result{Code: 137, GuardDied: true}) && !strings.Contains(got, "died while starting") {
		t.Errorf("result: %s", got)
	}
	if !j.familyIsGone() {
		t.Error("Run returned while processes were running")
	}
}

// shortTTL is long enough for a holder on a busy machine to start its command.
const shortTTL = "3s"

func TestNoProcessSurvivesTheLease(t *testing.T) {
	j := newJob(t, family)
	j.write("ttl", shortTTL)
	j.startHolder(false)
	j.awaitFamily()
	j.write("partition", "")
	j.await("the end of all processes", j.familyIsGone)
	if got := j.awaitFile("result"); !strings.Contains(got, "Expired:true") {
		t.Errorf("result: %s", got)
	}
}

// The processes are gone while the holder is still stopped, so continuing it can't revive them.
func TestNoProcessSurvivesAStoppedHolder(t *testing.T) {
	j := newJob(t, family)
	j.write("ttl", shortTTL)
	j.start(true, "sh", "-i")
	j.press("$HOLD\n")
	j.awaitFamily()
	j.press("\x1a") // Ctrl-Z
	j.await("the job to stop", func() bool { return j.stopped("holder") })
	j.await("the end of all processes", j.familyIsGone)
	j.press("fg\n")
	if got := j.awaitFile("result"); !strings.Contains(got, "Expired:true") {
		t.Errorf("result: %s", got)
	}
}

func TestNoProcessSurvivesAStoppedGuard(t *testing.T) {
	j := newJob(t, family)
	j.write("ttl", shortTTL)
	j.startHolder(false)
	j.awaitFamily()
	j.send(syscall.SIGSTOP, "holder")
	j.send(syscall.SIGSTOP, "guard")
	j.await("the end of all processes", j.familyIsGone)
}

func TestJobControl(t *testing.T) {
	j := newJob(t, `echo $$ >command; read line; echo "$line"; read line </dev/tty; echo "$line"`)
	j.start(true, "sh", "-i")
	j.press("$HOLD | sh -c 'echo $$ >reader; exec cat' >output\n")
	j.pid("reader") // if it missed the Ctrl-Z, the shell would go on waiting for it
	j.pid("command")
	isStopped := func() bool { return j.stopped("holder") && j.stopped("command") }
	j.press("\x1a") // Ctrl-Z
	j.await("the job to stop", isStopped)
	j.press("bg; echo yes >background\n")
	j.awaitFile("background")
	j.await("the job to stop on reading the terminal", isStopped)
	j.press("fg\n")
	j.await("the job to continue", func() bool { return !j.stopped("command") })
	j.press("one\ntwo\n")
	j.expectResult(Result{})
	j.await("the output", func() bool { return j.read("output") == "one\ntwo" })
}

// As with `ostraka lock … | less`, the terminal stays with the whole pipeline.
func TestPagerReadsTheTerminal(t *testing.T) {
	j := newJob(t, `echo started; until [ -s key ]; do sleep 0.05; done`)
	j.start(true, "sh", "-i")
	j.press("$HOLD | (read line; echo $line >pager; read key </dev/tty; echo $key >key)\n")
	j.expect("pager", "started")
	j.press("q\n")
	j.expect("key", "q")
	j.expectResult(Result{})
}

// Ctrl-C reaches the command directly, and a signal to the holder alone must still be forwarded. The holder is stopped
// so that it finds both at once. It then takes them in any order, most often by number: SIGHUP, SIGINT, SIGUSR1.
func TestCtrlCArrivesOnce(t *testing.T) {
	for _, last := range []syscall.Signal{syscall.SIGHUP, syscall.SIGUSR1} {
		t.Run("with "+last.String(), func(t *testing.T) {
			j := newJob(t, `trap 'echo int >>signals' INT; trap 'echo yes >other' HUP USR1; trap 'exit 0' TERM
echo $$ >command; while :; do sleep 0.05; done`)
			j.startHolder(true)
			j.pid("command")
			j.await("the witness", j.hasWitness)
			j.send(syscall.SIGSTOP, "holder")
			j.await("the holder to stop", func() bool { return j.stopped("holder") })
			j.press("\x03")
			j.awaitFile("signals")
			j.send(last, "holder")
			j.send(syscall.SIGCONT, "holder")
			j.awaitFile("other")
			j.send(syscall.SIGTERM, "holder")
			j.expectResult(Result{})
			j.expect("signals", "int")
		})
	}
}

func (j *job) hasWitness() bool {
	for _, p := range descendants(nil) {
		line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.pid))
		if p.group == j.pid("holder") && strings.Contains(string(line), "read line") {
			return true
		}
	}
	return false
}

func TestWaitsForWhatTheCommandLeaves(t *testing.T) {
	j := newJob(t, `setsid sh -c 'echo $$ >daemon; until [ -e go ]; do sleep 0.05; done; echo yes >done' & exit 7`)
	j.startHolder(false)
	if got := j.awaitFile("lingering"); got == "[]" || j.read("result") != "" {
		t.Errorf("lingering %s, result %q", got, j.read("result"))
	}
	j.write("go", "")
	j.expectResult(Result{Code: 7})
	if j.read("done") == "" {
		t.Error("the daemon did not finish")
	}
}

func TestWorkerMayCleanUp(t *testing.T) {
	j := newJob(t, `sh -c 'trap "sleep 0.2; echo yes >clean; exit" TERM; echo $$ >worker; while :; do sleep 0.05; done'; :`)
	j.start(false, "sh", "-c", "GRACE=1h exec $HOLD")
	j.pid("worker")
	j.send(syscall.SIGTERM, "holder")
	j.expectResult(Result{Code: 143})
	if j.read("clean") == "" {
		t.Error("Run returned before the worker had cleaned up")
	}
}

func TestStoppedCommandCanBeTerminated(t *testing.T) {
	j := newJob(t, `trap 'exit 3' TERM; echo $$ >command; kill -STOP $$`)
	j.startHolder(false)
	j.await("the command to stop", func() bool { return j.stopped("command") })
	j.send(syscall.SIGTERM, "holder")
	j.expectResult(Result{Code: 3})
}

func TestIgnoredSignalsStayIgnored(t *testing.T) {
	j := newJob(t, `echo $$ >command; exec sleep 300`)
	j.start(false, "sh", "-c", "trap '' HUP INT TSTP; exec $HOLD")
	j.pid("command")
	const want = 1<<(syscall.SIGHUP-1) | 1<<(syscall.SIGINT-1) | 1<<(syscall.SIGTSTP-1)
	for _, name := range []string{"holder", "command"} {
		if mask, _ := strconv.ParseUint(j.status(name, "SigIgn"), 16, 64); mask&want != want {
			t.Errorf("the %s ignores %#x, want %#x", name, mask, want)
		}
	}
	j.send(syscall.SIGHUP, "holder")
	j.send(syscall.SIGINT, "holder")
	j.send(syscall.SIGTERM, "holder")
	j.expectResult(Result{Code: 143})
}

func TestCommandInheritsOnlyTheCallersDescriptors(t *testing.T) {
	j := newJob(t, `echo three >&3; ls -l /proc/$$/fd | grep -c socket >sockets; :`)
	j.start(false, "sh", "-c", "exec $HOLD 3>output")
	j.expectResult(Result{})
	j.expect("output", "three")
	j.expect("sockets", "0")
}

func TestCommandDoesNotStartOnAnExpiredLease(t *testing.T) {
	j := newJob(t, `echo yes >ran`)
	j.write("ttl", "0s")
	j.startHolder(false)
	j.expect("result", ErrExpired.Error())
	if j.read("ran") != "" {
		t.Error("the command ran")
	}
}
