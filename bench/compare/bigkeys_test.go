package main

import (
	"context"
	"io"
	"testing"
	"time"
)

type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) RedisError()     {}

func TestBigKeyRows(t *testing.T) {
	const ms = time.Millisecond
	theirs := bigKeyResult{wall: 10 * ms, cpu: 2 * ms, cpuMax: 2 * ms, seen: "23", measured: true}
	for failure, want := range map[error]string{
		nil:                      "case\t25.0 / 10.0\t2.5\t6.0 / 2.0\t3.0\t4.5\t99 / 23",
		errorReply("ERR large"):  "case\t-\t-\t-\t-\t-\trefused (ERR large) / 23",
		context.DeadlineExceeded: "case\t-\t-\t-\t-\t-\ttimed out / 23",
	} {
		ours := bigKeyResult{wall: 25 * ms, cpu: 6 * ms, cpuMax: 9 * ms, seen: "99", measured: true}
		ours, err := explainFailure(ours, failure)
		if got := bigKeyRow("case", ours, theirs); got != want || err != nil {
			t.Errorf("after %v: %q, %v; want %q", failure, got, err, want)
		}
	}
	if _, err := explainFailure(theirs, io.EOF); err != io.EOF {
		t.Errorf("a broken connection became %v", err)
	}
}
