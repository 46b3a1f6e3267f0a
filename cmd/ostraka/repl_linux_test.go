package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a pseudo-terminal.
func openTerminal(t *testing.T) (person, program *os.File) {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		t.Skipf("no pseudo-terminals: %v", err)
	}
	person = os.NewFile(uintptr(fd), "/dev/ptmx")
	t.Cleanup(func() { person.Close() })
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if program, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	return person, program
}

func TestReplConverses(t *testing.T) {
	person, program := openTerminal(t)
	f := newFake()
	f.put([]byte("greeting"), []byte("hello"), 0)
	a := &app{in: program, out: program, err: program, connect: f.connect,
		lookupEnv: func(name string) (string, bool) { return "", name == "OSTRAKA_HISTORY" }}
	code := make(chan int, 1)
	go func() {
		defer program.Close()
		code <- a.run(t.Context(), []string{"repl"})
	}()
	if err := person.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	const prompt = "\r\nostraka> "
	for _, step := range []struct{ what, typed, shown string }{
		{"the beginning", "", prompt},
		{"Tab", "get gr\t\r", "hello" + prompt},
		{"the line before", "\x1b[A\r", "hello" + prompt},
		{"a command that fails", "get none\r", "key not found" + prompt},
		{"Ctrl-C within a line", "del greeting\x1b[D\x03get greeting\r", "hello" + prompt},
		{"Ctrl-D", "\x04", ""},
	} {
		if _, err := person.WriteString(step.typed); err != nil {
			t.Fatal(err)
		}
		for screen := new(strings.Builder); !strings.HasSuffix(screen.String(), step.shown); {
			if _, err := io.CopyN(screen, person, 1); err != nil {
				t.Fatalf("%s: %q, want %q in it: %v", step.what, screen, step.shown, err)
			}
		}
	}
	if got := <-code; got != exitDone {
		t.Errorf("code %d", got)
	}
}
