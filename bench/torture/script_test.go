package main

import (
	"bytes"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSeedMakesTheSameScript(t *testing.T) {
	nodes := []string{"n1", "n2", "n3"}
	make100 := func(seed uint64) (rounds []round) {
		w := newScriptWriter(seed, faults, nodes)
		for range 100 {
			rounds = append(rounds, w.next())
		}
		return rounds
	}
	if !reflect.DeepEqual(make100(1), make100(1)) {
		t.Error("one seed made two scripts")
	}
	if reflect.DeepEqual(make100(1), make100(2)) {
		t.Error("two seeds made one script")
	}
}

// Every fault comes up, names nodes that there are, rounds without faults are mixed in, and two faults of a kind never
// meet.
func TestScriptsUseEveryFault(t *testing.T) {
	nodes := []string{"n1", "n2", "n3", "n4", "n5"}
	w := newScriptWriter(3, faults, nodes)
	seen := make(map[string]int)
	quiet, double := 0, 0
	shortest, longest := pauseMax, time.Duration(0) // pause
	for range 2000 {
		r := w.next()
		if r.HoldMS <= 0 || r.PeaceMS <= 0 {
			t.Fatalf("%+v", r)
		}
		if len(r.Actions) == 0 {
			quiet++
		}
		kinds := make(map[kind]bool)
		losing := 0
		if hold := time.Duration(r.HoldMS) * time.Millisecond; len(r.Actions) > 0 && r.Actions[0].Fault == "pause-leader" {
			shortest, longest = min(shortest, hold), max(longest, hold)
		}
		for _, a := range r.Actions {
			seen[a.Fault]++
			f := faultNamed(a.Fault)
			if kinds[f.kind] {
				t.Errorf("two faults of a kind at once: %+v", r.Actions)
			}
			kinds[f.kind] = true
			if f.losesData {
				losing++
			}
			for _, node := range a.Nodes {
				if node != leader && !slices.Contains(nodes, node) {
					t.Errorf("%s strikes %q", a.Fault, node)
				}
			}
		}
		if len(r.Actions) == 2 {
			if f, g := faultNamed(r.Actions[0].Fault), faultNamed(r.Actions[1].Fault); onDeadDisk(f, r.Actions[0], g, r.Actions[1]) {
				t.Errorf("files are to change on a disk that is gone: %+v", r.Actions)
			}
		}
		if losing > 1 {
			t.Errorf("two nodes lose data at once: %+v", r.Actions)
		}
		if len(r.Actions) == 2 {
			double++
		}
	}
	for _, f := range faults {
		if seen[f.name] == 0 {
			t.Errorf("%s never came up", f.name)
		}
	}
	if shortest < holdMin || shortest > time.Second || longest > pauseMax || longest < pauseMax*8/10 {
		t.Errorf("leaders are paused for %s to %s", shortest, longest)
	}
	if quiet < 200 || double < 100 {
		t.Errorf("of 2000 rounds %d were without a fault, and %d had two", quiet, double)
	}
}

// docs/testing.md names every fault, and only tests that exist.
func TestFaultsAreListed(t *testing.T) {
	const root = "../.."
	list, err := os.ReadFile(filepath.Join(root, "docs/testing.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range faults {
		if !bytes.Contains(list, []byte("`"+f.name+"`")) {
			t.Errorf("%s is not in the list", f.name)
		}
	}
	missing := make(map[string]bool)
	for _, name := range regexp.MustCompile(`\bTest[A-Z]\w+`).FindAllString(string(list), -1) {
		missing[name] = true
	}
	if err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		code, err := os.ReadFile(path)
		for name := range missing {
			if bytes.Contains(code, []byte("func "+name)) {
				delete(missing, name)
			}
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for name := range missing {
		t.Errorf("there is no %s", name)
	}
}

func TestScriptIsReadBack(t *testing.T) {
	path := filepath.Join(t.TempDir(), "script.json")
	s := &script{Seed: 4, Nodes: 3, Rounds: []round{{PeaceMS: 1, HoldMS: 2}, {PeaceMS: 3, HoldMS: 4,
		Actions: []action{{Fault: "loss", Nodes: []string{"n1"}, Amount: 30}}}}}
	if err := s.write(path); err != nil {
		t.Fatal(err)
	}
	got, err := readScript(path)
	if err != nil || !reflect.DeepEqual(got, s) {
		t.Errorf("%+v, %v", got, err)
	}
	s.Rounds[1].Actions[0].Fault = "meteor"
	if err := s.write(path); err != nil {
		t.Fatal(err)
	}
	if _, err := readScript(path); err == nil {
		t.Error("a script with a fault that there is not was read")
	}
}

func TestSelftestOfNothing(t *testing.T) {
	if err := selftest(t.Context(), options{out: io.Discard}, "snyc"); err == nil {
		t.Error("a build that there isn't was caught")
	}
}

// A replay may use the binary that the run to repeat has kept in the directory, which is emptied.
func TestRunKeepsItsBinary(t *testing.T) {
	opts := options{dir: t.TempDir()}
	opts.binary = filepath.Join(opts.dir, "ostraka")
	if err := os.WriteFile(opts.binary, []byte("the binary"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := opts.claim(); err != nil {
		t.Fatal(err)
	}
	if kept, err := os.ReadFile(opts.binary); err != nil || string(kept) != "the binary" {
		t.Errorf("%q, %v", kept, err)
	}
}

// Reports and the ledger name runs by their seeds, so a seed keeps its script: those from before the cluster could
// change do with -spares 0.
func TestSeedKeepsItsScript(t *testing.T) {
	usable := slices.DeleteFunc(slices.Clone(faults), func(f *fault) bool { return f.needs == spares })
	w := newScriptWriter(1798226718482017668, usable, []string{"n1", "n2", "n3"})
	for range 25 {
		w.next()
	}
	if r := w.next(); describe(r.Actions) != "disk-hangs [n3] + replace [n1]" || r.HoldMS != 5996 {
		t.Errorf("%+v", r)
	}
}
