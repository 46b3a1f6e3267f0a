package audit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// memory is an Output whose disk can be full, or stall.
type memory struct {
	stall chan struct{} // if not nil, a write waits until it is closed

	mu             sync.Mutex
	full           bool
	synced, latest []byte
}

func (m *memory) Write(line []byte) (int, error) {
	if m.stall != nil {
		<-m.stall
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.full {
		return 0, errors.New("no space left")
	}
	m.latest = append(m.latest, line...)
	return len(line), nil
}

func (m *memory) Sync() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.synced = m.latest
	return nil
}

func (m *memory) Close() error { return nil }

type line struct {
	Event, User string
	Dropped     map[string]int
}

func parse(t *testing.T, data []byte) (lines []line) {
	t.Helper()
	for text := range bytes.Lines(data) {
		var l line
		if err := json.Unmarshal(text, &l); err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		lines = append(lines, l)
	}
	return lines
}

// count returns how many events of a kind were written, and how many were counted as dropped.
func count(lines []line, kind string) (written, dropped int) {
	for _, l := range lines {
		dropped += l.Dropped[kind]
		if l.Event == kind {
			written++
		}
	}
	return written, dropped
}

var (
	alice   = Caller{User: "alice", Method: "password", From: "10.0.0.7:5000"}
	discard = slog.New(slog.DiscardHandler)
)

func TestAChangeIsOnDiskWhenItReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := new(memory)
		log := New("n1", out, discard)
		defer log.Close()
		role := &ostrakapb.Role{Read: [][]byte{[]byte("a/"), {0xff}}}
		log.Change(alice, "Auth.Change", Describe(&ostrakapb.ChangeAuthRequest{
			Change:   &ostrakapb.ChangeAuthRequest_AddRole{AddRole: role},
			Password: &ostrakapb.Password{Form: &ostrakapb.Password_Clear{Clear: []byte("hunter2")}},
		}), errors.New("refused"))
		const want = `{"time":"2000-01-01T00:00:00Z","node":"n1","event":"change","user":"alice","method":"password",` +
			`"from":"10.0.0.7:5000","action":"Auth.Change","request":{"add_role":{"read":["a/",{"base64":"/w=="}]},` +
			`"password":{"clear":"[redacted]"}},"error":"refused"}` + "\n"
		if got := string(out.synced); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	})
}

func TestEverySecretOfTheAuthServiceIsRedacted(t *testing.T) {
	messages, secrets := ostrakapb.File_ostraka_v1_auth_proto.Messages(), 0
	for i := range messages.Len() {
		message := messages.Get(i)
		for j := range message.Fields().Len() {
			field := message.Fields().Get(j)
			if message.Name() == "Password" || field.Kind() == protoreflect.BytesKind && message.Name() != "Role" {
				if secrets++; !field.Options().(*descriptorpb.FieldOptions).GetDebugRedact() {
					t.Errorf("%s lacks debug_redact", field.FullName())
				}
			}
		}
	}
	if secrets == 0 {
		t.Error("no field was looked at")
	}
}

func TestUserTextStaysText(t *testing.T) {
	names := []string{"a\n{\"event\":\"login\"}", `"},{"user":"root`, "\x1b[2J\r\x7f\u009b",
		"\u202eevil\u2028\U000e0001", "José 世界"}
	out := new(memory)
	log := New("n1", out, discard)
	for _, name := range append(names, "\xff"+strings.Repeat("é", 1<<16)) {
		log.Login(Caller{User: name}, errors.New(name))
	}
	log.Close()
	lines := parse(t, out.latest)
	if len(lines) != len(names)+1 || len(out.latest) > 4096 {
		t.Fatalf("%d lines of %d bytes", len(lines), len(out.latest))
	}
	for i, name := range names {
		if lines[i].User != name || lines[i].Event != "login_failed" {
			t.Errorf("%q was logged as %+v", name, lines[i])
		}
	}
	if bytes.ContainsFunc(out.latest, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
		t.Errorf("a terminal would not print all of %q", out.latest)
	}
}

func TestAFloodIsCountedAndHidesNothingElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flood = 20 * burst
		out := new(memory)
		log := New("n1", out, discard)
		for range flood {
			log.Refusal(alice, "KV.Get", errors.New("denied"))
		}
		log.Login(alice, nil)
		log.Change(alice, "Auth.Change", nil, nil)
		log.Close()
		lines := parse(t, out.latest)
		refusals, dropped := count(lines, "refusal")
		logins, _ := count(lines, "login")
		changes, _ := count(lines, "change")
		if refusals != burst || dropped != flood-burst || logins != 1 || changes != 1 {
			t.Errorf("%d refusals, %d dropped, %d logins, %d changes", refusals, dropped, logins, changes)
		}
	})
}

func TestAStalledDiskHoldsNobodyUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &memory{stall: make(chan struct{})}
		log := New("n1", out, discard)
		start := time.Now()
		log.Login(alice, nil)
		log.Change(alice, "Auth.Change", nil, nil)
		if took := time.Since(start); took != changeWaitMax {
			t.Errorf("took %v", took)
		}
		close(out.stall)
		log.Close()
		if lines := parse(t, out.latest); len(lines) != 2 {
			t.Errorf("got %+v", lines)
		}
	})
}

func TestOnAFullDiskAChangeGoesToTheNodesLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodeLog bytes.Buffer
		out := &memory{full: true}
		log := New("n1", out, slog.New(slog.NewTextHandler(&nodeLog, nil)))
		log.Change(alice, "Auth.Change", nil, nil)
		time.Sleep(3 * droppedInterval)
		out.mu.Lock()
		out.full = false
		out.mu.Unlock()
		log.Close()
		if _, dropped := count(parse(t, out.latest), "change"); dropped != 1 {
			t.Errorf("the audit log: %s", out.latest)
		}
		if text := nodeLog.String(); strings.Count(text, "cannot write") != 1 || !strings.Contains(text, "alice") {
			t.Errorf("the node's log: %s", text)
		}
	})
}

func openTemp(t *testing.T, contents string) *File {
	t.Helper()
	path := filepath.Join(t.TempDir(), "audit.log")
	if contents != "" {
		must(t, os.WriteFile(path, []byte(contents), 0o600))
	}
	f, err := OpenFile(path)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeLine(t *testing.T, f *File, text string) {
	t.Helper()
	_, err := f.Write([]byte(text + "\n"))
	must(t, err)
}

func expectFile(t *testing.T, path, want string) {
	t.Helper()
	got, err := os.ReadFile(path)
	must(t, err)
	info, err := os.Stat(path)
	must(t, err)
	if string(got) != want || info.Mode().Perm() != 0o600 {
		t.Errorf("%s has mode %v and %q, want %q", path, info.Mode(), got, want)
	}
}

func TestFileRotatesBySize(t *testing.T) {
	f := openTemp(t, "")
	f.bytesMax = 7
	for i := 10; i < 25; i++ {
		writeLine(t, f, fmt.Sprint(i))
	}
	expectFile(t, f.path, "24\n")
	expectFile(t, f.path+".1", "22\n23\n")
	expectFile(t, f.path+".4", "16\n17\n")
	if all, _ := filepath.Glob(f.path + "*"); len(all) != 1+oldFilesMax {
		t.Errorf("files: %v", all)
	}
}

func TestFileFollowsAnotherProgramsRotation(t *testing.T) {
	f := openTemp(t, "cut sho")
	writeLine(t, f, "a")
	must(t, os.Rename(f.path, f.path+".old"))
	writeLine(t, f, "b")
	expectFile(t, f.path+".old", "cut sho\na\n")
	expectFile(t, f.path, "b\n")
	must(t, os.Truncate(f.path, 0))
	writeLine(t, f, "c")
	expectFile(t, f.path, "c\n")
}
