package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ostraka-db/ostraka/bench/internal/stats"
)

func (r *result) faults() int {
	n := 0
	for _, count := range r.struck {
		n += count
	}
	return n
}

// failure says in one line why a run did not pass; empty: it did.
func (r *result) failure(aborted error) string {
	switch {
	case len(r.violations) > 0:
		return fmt.Sprintf("%d violations, the first: %s", len(r.violations), firstLine(r.violations[0]))
	case aborted != nil:
		return "aborted: " + firstLine(aborted.Error())
	}
	return ""
}

func (r *result) print(out io.Writer) {
	var kinds []string
	for name, count := range r.struck {
		kinds = append(kinds, fmt.Sprintf("%s %d", name, count))
	}
	slices.Sort(kinds)
	fmt.Fprintf(out, "seed %d: %.1f minutes, %d operations (%d in checked histories, %d of unknown outcome), %d faults (%s)\n",
		r.seed, r.length.Minutes(), r.operations, r.checked, r.unknown, r.faults(), strings.Join(kinds, ", "))
	if r.moving {
		fmt.Fprintf(out, "%d moves and reshards were completed beside the faults\n", r.moves)
	}
	if len(r.gaps) > 0 {
		gaps := stats.Summarize(stats.Column(r.gaps, time.Duration.Seconds))
		fmt.Fprintf(out, "longest write stall per round: median %.2fs, max %.2fs\n", gaps.Median, gaps.Max)
	}
	for _, v := range r.violations {
		fmt.Fprintln(out, "violation:", v)
	}
}

// emptyLedger is the form of a ledger: two rows of totals, and a last section to which failed runs are appended. All
// other text is left as it is.
const emptyLedger = `# Torture results

| runs | passed | minutes | operations | checked | faults | last run |
| --- | --- | --- | --- | --- | --- | --- |
| 0 | 0 | 0.0 | 0 | 0 | 0 | none |

| passed runs with moves all the time | minutes | faults | moves |
| --- | --- | --- | --- |
| 0 | 0.0 | 0 | 0 |

## Open

`

var (
	totalsRow = regexp.MustCompile(`(?m)^\| \d+ \| \d+ \| [\d.]+ \| \d+ \| \d+ \| \d+ \|.*$`)
	movingRow = regexp.MustCompile(`(?m)^\| \d+ \| [\d.]+ \| \d+ \| \d+ \|$`)
)

// record adds a run to the ledger at path, which several runs may share.
func (r *result) record(path, commit string, aborted error) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return err
	}
	defer f.Close() // releases the lock
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("locking %s: %w", path, err)
	}
	text, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	ledger, err := r.addTo(string(text), time.Now().Format(time.DateOnly)+" at "+commit, r.failure(aborted))
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	_, err = f.WriteAt([]byte(ledger), 0)
	return errors.Join(err, f.Truncate(int64(len(ledger))))
}

func (r *result) addTo(ledger, when, failure string) (string, error) {
	if !totalsRow.MatchString(ledger) {
		ledger += emptyLedger
	}
	var runs, passed, operations, checked, faults int64
	var minutes float64
	row := totalsRow.FindString(ledger)
	_, err := fmt.Sscanf(row, "| %d | %d | %f | %d | %d | %d |", &runs, &passed, &minutes, &operations, &checked, &faults)
	if err != nil {
		return "", fmt.Errorf("reading the totals: %w", err)
	}
	if failure == "" {
		passed++
	} else {
		ledger += fmt.Sprintf("- Seed %d, %.1f minutes, %s: %s\n", r.seed, r.length.Minutes(), when, failure)
	}
	totals := fmt.Sprintf("| %d | %d | %.1f | %d | %d | %d | %s |", runs+1, passed, minutes+r.length.Minutes(),
		operations+r.operations, checked+r.checked, faults+int64(r.faults()), when)
	ledger = strings.Replace(ledger, row, totals, 1)
	if r.moving && failure == "" {
		return r.addMoving(ledger)
	}
	return ledger, nil
}

// addMoving counts a passed run in which moves ran all the time.
func (r *result) addMoving(ledger string) (string, error) {
	var runs, faults, moves int64
	var minutes float64
	if _, err := fmt.Sscanf(movingRow.FindString(ledger), "| %d | %f | %d | %d |", &runs, &minutes, &faults, &moves); err != nil {
		return "", fmt.Errorf("reading the totals of runs with moves: %w", err)
	}
	return movingRow.ReplaceAllLiteralString(ledger, fmt.Sprintf("| %d | %.1f | %d | %d |", runs+1,
		minutes+r.length.Minutes(), faults+int64(r.faults()), moves+r.moves)), nil
}

// commit names what is checked out, with a + where it was changed.
func commit() string {
	out, err := exec.Command("git", "describe", "--always", "--dirty=+", "--abbrev=10").Output()
	if err != nil {
		return "?"
	}
	return strings.TrimSpace(string(out))
}
