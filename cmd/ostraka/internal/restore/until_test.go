package restore

import (
	"strings"
	"testing"
	"time"
)

var testNow = time.Date(2026, 3, 1, 15, 0, 0, 0, time.FixedZone("CET", 3600))

func TestParseTime(t *testing.T) {
	for want, texts := range map[string][]string{
		"2026-03-01T13:05:30Z": {"2026-03-01T13:05:30Z", "2026-03-01t13:05:30z", " 2026-03-01  14:05:30 ", "14:05:30",
			"2026-03-01T15:05:30+02:00", "2026-03-01 15:05:30 +0200", "2026-03-01 15:05:30+02", "2026/03/01 14:05:30",
			"2026-03-01 13:05:30 UTC", "2026-03-01 14:05:30 CET", "2026-03-01 08:05:30 -0500 EST", "13:05:30Z",
			"Sun Mar  1 13:05:30 UTC 2026", "Sun, 01 Mar 2026 13:05:30 GMT", "1772370330", "@1772370330", "54m30s ago"},
		"2026-03-01T13:05:30.25Z": {"2026-03-01T13:05:30.250Z", "2026-03-01 14:05:30,25", "1772370330250",
			"1772370330.25", "1772370330250000000"},
		"2026-03-01T13:50:00Z": {"10m", "-10m", "10 minutes ago", "10min ago", "today 14:50", "2:50 pm",
			"2026-03-01T14:50"},
		"2026-02-28T08:05:00Z": {"yesterday 9:05", "1d5h55m ago"},
		"2026-02-27T14:00:00Z": {"2 days ago"},
		"2026-02-28T23:00:00Z": {"2026-03-01"},
	} {
		for _, text := range texts {
			if got, err := ParseTime(text, testNow); err != nil || got.UTC().Format(time.RFC3339Nano) != want {
				t.Errorf("%q: %v, %v; want %s", text, got.UTC(), err, want)
			}
		}
	}
	for want, texts := range map[string][]string{
		"write a time as": {"", "0", "10", "soon", "01/03/2026", "2026-02-30", "25:00", "+10m", "20260301",
			"0001-01-01"},
		"in the future": {"15:01", "2027-01-01"},
		"is ambiguous":  {"2026-03-01 08:00 PST", "2026-03-01 08:00 GMT+2"},
	} {
		for _, text := range texts {
			if got, err := ParseTime(text, testNow); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v, %v; want an error with %q", text, got, err, want)
			}
		}
	}
}

func FuzzParseTime(f *testing.F) {
	f.Add("2026-03-01T13:05:30.250Z")
	f.Add("2 days ago")
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := ParseTime(text, testNow); err == nil && (got.IsZero() || got.After(testNow)) {
			t.Errorf("%q: %v", text, got)
		}
	})
}
