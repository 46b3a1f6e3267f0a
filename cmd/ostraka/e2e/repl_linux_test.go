package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ostraka-db/ostraka/bench/cluster"
)

// atTerminal starts a command on a pseudo-terminal, and returns it with the user's end of that.
func atTerminal(t *testing.T, args ...string) (*exec.Cmd, *os.File) {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		t.Skipf("no pseudo-terminals: %v", err)
	}
	user := os.NewFile(uintptr(fd), "/dev/ptmx")
	t.Cleanup(func() { user.Close() })
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	cmd := exec.CommandContext(testContext(t), binary, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = terminal, terminal, terminal
	cmd.Env = append(os.Environ(), "TERM=xterm", "OSTRAKA_HISTORY=")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if err := user.SetDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	return cmd, user
}

func TestCommandsAtATerminal(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	endpoint := startCluster(t, cluster.Options{Nodes: 1, Shards: 1}).Endpoints()[0]
	repl, user := atTerminal(t, "repl", "--endpoints", endpoint, "--timeout", "60")
	const prompt = "\r\nostraka> "
	for _, step := range []struct{ what, typed, shown string }{
		{"the start", "", prompt},
		{"upper case", "SET greeting hello\r", "OK" + prompt},
		{"Tab", "ge\tgreeting\r", "\nhello" + prompt},
		{"the previous line", "\x1b[A\r", "\nhello" + prompt},
		{"a command that fails", "get none\r", "key not found" + prompt},
		{"Ctrl-C within a line", "del greeting\x1b[D\x03get greeting\r", "\nhello" + prompt},
		{"wide characters", "set 日本語 x\x1b[D\x1b[D\x1b[D\x7f", "ostraka> set 日語 x\x1b[16G"},
		{"the edited line", "\r", "OK" + prompt},
		{"a combining character", "set ae\u0301\x7fb y\r", "OK" + prompt},
		{"control characters", `set $'\x1b[2J\u009b' $'\a\u009b'` + "\r", "OK" + prompt},
		{"what was stored", "keys\r", `"\x1b[2J\u009b"` + "\r\nab\r\ngreeting\r\n日語" + prompt},
		{"a value with control characters", `get $'\x1b[2J\u009b'` + "\r", "\n" + `\a\u009b` + prompt},
		{"Ctrl-C in a command", "watch\r", "watching from "},
		{"the end of that command", "\x03", prompt},
		{"Ctrl-D", "\x04", ""},
	} {
		if _, err := user.WriteString(step.typed); err != nil {
			t.Fatal(err)
		}
		for screen := new(strings.Builder); !strings.HasSuffix(screen.String(), step.shown); {
			if _, err := io.CopyN(screen, user, 1); err != nil {
				t.Fatalf("%s: got %q, want %q in it: %v", step.what, screen, step.shown, err)
			}
		}
	}
	if err := repl.Wait(); err != nil {
		t.Error(err)
	}

	get, user := atTerminal(t, "get", "greeting", "--endpoints", endpoint, "--timeout", "60")
	if screen, _ := io.ReadAll(user); get.Wait() != nil || string(screen) != "hello\r\n" {
		t.Errorf("get: %v, %q", get.ProcessState, screen)
	}
}
