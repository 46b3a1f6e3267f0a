package wal

import "testing"

// A vote in the oldest segment must not keep the compacted segments behind it, also where much of the log is live.
func TestVoteDoesNotPinCompactedSegments(t *testing.T) {
	const entries, compacted, entryBytes = 400, 120, 900
	cfg := testConfig(t, newMem(t))
	l := open(t, cfg)
	must(t, l.Replica(victim).SetRecord("vote", []byte("n1")))
	r := l.Replica(worker)
	for i := range uint64(entries) {
		must(t, appendTo(r, one(i+1, 1, entryBytes)))
		must(t, l.WaitDurable(t.Context(), r.Appended()))
	}
	before := l.Stats().Segments
	must(t, r.Compact(compacted))
	freed := compacted*entryBytes/int(cfg.SegmentBytes) - 1
	waitFor(t, "the compacted segments to be purged", func() bool { return l.Stats().Segments <= before-freed })
	must(t, l.Close())

	l = open(t, cfg)
	if vote := string(l.Replica(victim).Record("vote")); vote != "n1" {
		t.Errorf("the vote is %q after a restart", vote)
	}
	must(t, l.Close())
}
