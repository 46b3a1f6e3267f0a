package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/ingest"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/records"
)

// stateEvery is how often an import saves its position.
const stateEvery = time.Second

// importRun is one run of import.
type importRun struct {
	a       *app
	flags   *importFlags
	name    string
	options records.ReadOptions

	input *importInput
	// state is nil if the import can't be resumed.
	state    *ingest.StateFile
	progress *progress
	// before is what earlier runs did, and total includes this one.
	before, total ingest.Counts
	firstSkipped  *records.LineError

	// stderr orders the messages of the reading goroutine and of this one.
	stderr sync.Mutex
}

func (run *importRun) do(ctx context.Context, kv keyValue) (err error) {
	if run.input, err = run.a.openInput(run.name); err != nil {
		return err
	}
	defer run.input.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { run.input.Close() })() // a read may wait for input that never comes

	o := run.options
	o.Warn = func(message string) { run.say("warning: %s", message) }
	reader, err := records.NewReader(run.input, o)
	if err != nil {
		return fmt.Errorf("%s: %w", run.name, cmp.Or(ctx.Err(), err))
	}
	if err := run.openState(kv.ClusterID()); err != nil {
		return err
	}
	if run.flags.resume {
		if err := run.resume(reader); err != nil {
			return fmt.Errorf("%s: %w", run.name, cmp.Or(ctx.Err(), err))
		}
	}
	return run.load(ctx, cancel, reader, kv)
}

// importInput is a file or stdin. Closing it ends a read that waits.
type importInput struct {
	io.ReadCloser
	// size is -1 unless it is a regular file. read counts its bytes as stored, which may be compressed.
	size int64
	read atomic.Int64
}

func (a *app) openInput(name string) (*importInput, error) {
	if name == "-" {
		return &importInput{ReadCloser: a.stdin(), size: -1}, nil
	}
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	in := &importInput{ReadCloser: file, size: -1}
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		in.size = info.Size()
	}
	return in, nil
}

func (in *importInput) Read(b []byte) (int, error) {
	n, err := in.ReadCloser.Read(b)
	in.read.Add(int64(n))
	return n, err
}

func (run *importRun) openState(clusterID string) (err error) {
	path, input := run.flags.state, run.name
	if run.name != "-" {
		path = cmp.Or(path, run.name+".import-state")
		if input, err = filepath.Abs(run.name); err != nil {
			return err
		}
	}
	switch {
	case path == "" && run.flags.resume:
		return usagef("resuming an import from stdin needs --state FILE")
	case path == "":
		return nil
	}
	run.state = ingest.NewStateFile(path, input, fingerprint(clusterID, run.options), stateEvery)
	if run.flags.resume {
		return nil
	}
	return run.state.Begin()
}

func (run *importRun) resume(reader *records.Reader) error {
	s, err := run.state.Resume()
	if err != nil {
		return err
	}
	if err := reader.SkipTo(s.Position); err != nil {
		return err
	}
	run.before, run.total = s.Counts, s.Counts
	run.say("resuming after line %d: %d records are already imported", s.Position.Line, s.Counts.Records)
	return nil
}

func (run *importRun) load(ctx context.Context, cancel func(), reader *records.Reader, kv keyValue) error {
	f := run.flags
	o := ingest.Options{Batch: f.batch, Concurrency: f.concurrency, RetryFor: f.retryFor, TTL: f.ttl,
		Acknowledged: run.acknowledged, End: cancel}
	if f.onError == "skip" {
		o.Skip = run.skip
	}
	run.progress = run.a.newProgress("importing", run.input.size)
	begun := time.Now()
	counts, err := ingest.Run(ctx, reader, kv, o)
	run.progress.end()
	if err := errors.Join(err, run.closeState(err == nil)); err != nil {
		_, badFile := errors.AsType[*records.FileError](err)
		switch {
		case run.total.Records == 0:
		case run.state != nil && !badFile:
			run.say("stopped after %d records; --resume continues from there", run.total.Records)
		default:
			run.say("stopped after %d records", run.total.Records)
		}
		return err
	}
	if err := run.summary(counts, time.Since(begun)); err != nil {
		return err
	}
	if run.total.Records == 0 && run.firstSkipped != nil {
		return fmt.Errorf("nothing was imported, every record was skipped; the first: %w", run.firstSkipped)
	}
	return nil
}

func (run *importRun) skip(bad *records.LineError) {
	run.firstSkipped = cmp.Or(run.firstSkipped, bad)
	run.say("skipped: %s", oneLine(bad))
}

// acknowledged is called when everything before p is in the cluster.
func (run *importRun) acknowledged(p records.Position, c ingest.Counts) error {
	run.total = run.before.Plus(c)
	run.stderr.Lock()
	run.progress.at(run.input.read.Load(), run.total.Records)
	run.stderr.Unlock()
	if run.state == nil || run.total.Records == 0 { // there is nothing to resume
		return nil
	}
	err := run.state.Keep(p, run.total)
	if err != nil && run.flags.state == "" && !run.flags.resume {
		// Nobody asked for a state file: a read-only directory is no reason not to import.
		run.say("warning: this import can't be resumed: %v", err)
		run.state, err = nil, nil
	}
	return err
}

// closeState saves the state of an interrupted import, and removes that of a finished one.
func (run *importRun) closeState(finished bool) error {
	switch {
	case run.state == nil:
		return nil
	case finished:
		return run.state.Remove()
	}
	return run.state.Flush()
}

func (run *importRun) summary(c ingest.Counts, took time.Duration) error {
	if c.Detached > 0 {
		run.say("warning: the lease of %d records does not exist; they have their ttl_ms, if any, instead", c.Detached)
	}
	if run.flags.json {
		return run.a.printJSON(struct {
			ingest.Counts
			Seconds float64 `json:"seconds"`
		}{c, took.Seconds()})
	}
	rate := float64(c.Records) / max(took.Seconds(), 1e-3)
	run.say("imported %d records in %s (%.0f per second), skipped %d",
		c.Records, took.Round(time.Millisecond), rate, c.Skipped)
	return nil
}

func (run *importRun) say(format string, args ...any) {
	run.stderr.Lock()
	defer run.stderr.Unlock()
	if run.progress != nil {
		run.progress.end() // the next update draws the bar again, below the message
	}
	run.a.say(format, args...)
}

// explain adds the next step to an error about one record. Skipping is advised only for a file that has good records.
func (run *importRun) explain(err error) error {
	if _, ok := errors.AsType[*records.LineError](err); !ok {
		return err
	}
	// The chain is cut, since a record that the cluster calls invalid is no usage error.
	advise := func(hint string) error { return hintedError{errors.New(err.Error()), hint} }
	invalid, isInvalid := errors.AsType[*client.InvalidError](err)
	switch {
	case isInvalid && invalid.Field == "lease":
		return advise(`the column "lease" names the key that a key expires with; ` +
			"if it means something else in this file, add --ignore-column lease")
	case errors.Is(err, client.ErrLimit):
		return advise("shorten the record, or raise the limit: see `ostraka server --help`")
	case run.flags.onError != "skip" && !isInvalid && run.hasGoodRecords():
		return advise("correct the record, or leave out bad records with --on-error skip")
	case errors.Is(err, records.ErrMissing):
		return advise("choose what to import with --key-column and --value-column, or check --format and --delimiter")
	}
	return advise("correct the file, or see `ostraka import --help` for other ways to read it")
}

// hasGoodRecords reports whether most of a file's first records can be read. Of stdin, only the past is known.
func (run *importRun) hasGoodRecords() bool {
	if run.input.size < 0 {
		return run.total.Records > 0
	}
	file, err := os.Open(run.name)
	if err != nil {
		return false
	}
	defer file.Close()
	reader, err := records.NewReader(file, run.options)
	if err != nil {
		return false
	}
	const sample = 100
	good, bad := 0, 0
	for good+bad < sample {
		_, err := reader.Next()
		if _, isBad := errors.AsType[*records.LineError](err); isBad {
			bad++
		} else if err == nil {
			good++
		} else if errors.Is(err, io.EOF) {
			break
		} else {
			return false
		}
	}
	return good > 0 && good >= bad
}
