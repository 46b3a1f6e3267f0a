package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestLedgerKeepsTotalsAndFailures(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ledger.md")
	run := result{seed: 7, length: 90 * time.Second, operations: 1000, checked: 400, struck: map[string]int{"a": 2, "b": 1},
		moving: true, moves: 5}
	var runs sync.WaitGroup
	for range 8 { // runs that share a machine share the ledger
		runs.Go(func() {
			if err := run.record(path, "abc", nil); err != nil {
				t.Error(err)
			}
		})
	}
	runs.Wait()
	must(t, run.record(path, "abc", errors.New("no disks")))
	run.violations = []string{"a write is lost\nand more details", "another"}
	must(t, run.record(path, "def", nil))

	text, err := os.ReadFile(path)
	must(t, err)
	totals, open, _ := strings.Cut(string(text), "## Open")
	if !strings.Contains(totals, "| 10 | 8 | 15.0 | 10000 | 4000 | 30 | ") || !strings.Contains(totals, " at def |") {
		t.Errorf("totals:\n%s", totals)
	}
	if !strings.Contains(totals, "| 8 | 12.0 | 24 | 40 |") {
		t.Errorf("only the passed runs should count as runs with moves:\n%s", totals)
	}
	if strings.Count(open, "\n- Seed 7") != 2 || !strings.HasSuffix(open, "the first: a write is lost\n") {
		t.Errorf("open:\n%s", open)
	}
}

// The project's ledger is edited by hand too.
func TestProjectLedgerCanBeUpdated(t *testing.T) {
	text, err := os.ReadFile("../../docs/torture-ledger.md")
	must(t, err)
	_, open, _ := strings.Cut(string(text), "\n## Open\n")
	if !totalsRow.Match(text) || !movingRow.Match(text) || open == "" || strings.Contains(open, "\n#") {
		t.Error("it needs both rows of totals, and Open as its last section")
	}
}
