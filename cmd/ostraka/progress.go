package main

import (
	"fmt"
	"io"
	"time"

	"github.com/schollz/progressbar/v3"
)

// progress shows on a terminal how far a long job is: a bar with rate and time left where the end is known. Anywhere
// else it shows nothing. It is for one goroutine.
type progress struct {
	bar  *progressbar.ProgressBar // nil: show nothing
	what string
}

// newProgress begins with a total in bytes; -1: the end is not known.
func (a *app) newProgress(what string, bytes int64) *progress {
	if !a.progress {
		return &progress{}
	}
	return &progress{what: what, bar: progressbar.NewOptions64(bytes,
		progressbar.OptionSetWriter(unescaped(a.err)),
		progressbar.OptionSetDescription(what),
		progressbar.OptionShowBytes(true),
		progressbar.OptionSetPredictTime(true),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionSetWidth(30),
		progressbar.OptionClearOnFinish(),
	)}
}

// newCounter is the progress of a job that counts keys, and does not know how many there are.
func (a *app) newCounter(what string) *progress {
	if !a.progress {
		return &progress{}
	}
	return &progress{bar: progressbar.NewOptions64(-1,
		progressbar.OptionSetWriter(unescaped(a.err)),
		progressbar.OptionSetDescription(what),
		progressbar.OptionShowCount(),
		progressbar.OptionSetSpinnerChangeInterval(0), // no goroutine that draws after end
		progressbar.OptionThrottle(100*time.Millisecond),
	)}
}

// count says how many keys a counter's job has done.
func (p *progress) count(keys int64) {
	if p.bar != nil {
		p.bar.Set64(keys)
	}
}

// at says where the job is: bytes done, and records.
func (p *progress) at(bytes, records int64) {
	if p.bar == nil {
		return
	}
	p.bar.Describe(fmt.Sprintf("%s, %d records", p.what, records))
	p.bar.Set64(bytes) // a bar that cannot be drawn is no reason to stop
}

// end takes the bar away, whether the job is done or not.
func (p *progress) end() {
	if p.bar != nil {
		p.bar.Clear()
	}
}

// statusLine is a line on the terminal that each new text replaces.
type statusLine struct {
	out   io.Writer
	shown bool
}

// show replaces the line; an empty text removes it. Wrapping is off meanwhile, or the start of a long line would stay.
func (l *statusLine) show(text string) {
	if l.shown || text != "" {
		fmt.Fprintf(unescaped(l.out), "\r\x1b[K\x1b[?7l%s\x1b[?7h", appendEscaped(nil, []byte(text)))
	}
	l.shown = text != ""
}
