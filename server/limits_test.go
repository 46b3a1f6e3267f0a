package server

import (
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/store"
)

func TestLimitsDefaults(t *testing.T) {
	l, err := Limits{}.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	if l.store() != store.DefaultLimits() {
		t.Errorf("keys and values: %v", l.store())
	}
	if again, err := l.withDefaults(); err != nil || again != l {
		t.Errorf("defaults change themselves: %v, %v", again, err)
	}
	// The largest values need larger batches than the default.
	if _, err := (Limits{ValueBytesMax: store.MaxLimits().ValueBytesMax}).withDefaults(); err != nil {
		t.Error(err)
	}
}

func TestLimitsRefused(t *testing.T) {
	for name, l := range map[string]Limits{
		"key_bytes_max":              {KeyBytesMax: 32<<10 + 1},
		"value_bytes_max":            {ValueBytesMax: 64<<20 + 1},
		"batch_ops_max":              {BatchOpsMax: -1},
		"batch_bytes_max":            {BatchBytesMax: 8 << 20},
		"scan_items_max":             {ScanItemsMax: -1},
		"scan_bytes_max":             {ScanBytesMax: -1},
		"connections_max":            {ConnectionsMax: -1},
		"streams_per_connection_max": {StreamsPerConnectionMax: -1},
		"calls_max":                  {CallsMax: -1},
		"request_timeout":            {RequestTimeout: -time.Second},
	} {
		if _, err := l.withDefaults(); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestLargestMessagesPass: what the limits allow fits into gRPC's messages, with the largest values there can be.
func TestLargestMessagesPass(t *testing.T) {
	l, err := Limits{ValueBytesMax: store.MaxLimits().ValueBytesMax}.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	if page := l.ScanBytesMax + l.ValueBytesMax + l.KeyBytesMax; l.messageBytesMax() <= page {
		t.Errorf("messages of %d bytes, pages of %d", l.messageBytesMax(), page)
	}
	if answer := l.BatchBytesMax + l.ValueBytesMax; l.messageBytesMax() <= answer {
		t.Errorf("messages of %d bytes, answers to batches of %d", l.messageBytesMax(), answer)
	}
	if entry := exec.EntryValuesMax + l.KeyBytesMax + messageOverhead; entry > transport.MessageBytesMax {
		t.Errorf("entries of %d bytes, nodes exchange %d", entry, transport.MessageBytesMax)
	}
}
