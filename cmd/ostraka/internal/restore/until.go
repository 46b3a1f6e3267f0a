package restore

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// ParseTime reads a past time as people type it, or paste it from a log. A time without a zone is in that of now.
func ParseTime(text string, now time.Time) (time.Time, error) {
	t, err := parseTime(strings.ToUpper(strings.Join(strings.Fields(text), " ")), now)
	switch {
	case err != nil:
		return t, fmt.Errorf("%.80q: %w", text, err)
	case t.After(now):
		return t, fmt.Errorf("%.80q is in the future: it is now %s", text, now.Format("2006-01-02 15:04:05 MST"))
	case t.Year() < 2000:
		return t, fmt.Errorf("%.80q: %w", text, errTimeForm)
	}
	return t, nil
}

var errTimeForm = errors.New(`write a time as "2026-03-01 14:05:30", 2026-03-01T14:05:30Z, 14:05, "yesterday 14:05", ` +
	`"10m ago" or Unix time`)

func parseTime(text string, now time.Time) (time.Time, error) {
	if t, ok := parseUnix(text); ok {
		return t.In(now.Location()), nil
	}
	if ago, ok := parseAgo(text); ok {
		return now.Add(-ago), nil
	}
	day := now
	if rest, ok := strings.CutPrefix(text, "YESTERDAY "); ok {
		text, day = rest, now.AddDate(0, 0, -1)
	}
	if text = strings.TrimPrefix(text, "TODAY "); timeOfDay.MatchString(text) {
		text = day.Format("2006-01-02 ") + text
	}
	for _, layout := range layouts() {
		t, err := time.ParseInLocation(layout, text, now.Location())
		if err != nil {
			continue
		}
		// Package time takes an abbreviation that it does not know for UTC.
		zone, _ := t.Zone()
		if strings.Contains(layout, "MST") && !strings.Contains(layout, "-07") &&
			t.Location() != now.Location() && zone != "UTC" && zone != "GMT" {
			return t, fmt.Errorf("the time zone %s is ambiguous: write its offset, such as +02:00", zone)
		}
		return t, nil
	}
	return time.Time{}, errTimeForm
}

var timeOfDay = regexp.MustCompile(`^\d{1,2}:\d\d`)

// layouts lists the forms of a date and time. Package time accepts a fraction after the seconds of each.
func layouts() []string {
	all := []string{time.DateOnly, time.UnixDate, time.ANSIC, time.RFC1123Z, time.RFC1123}
	zones := []string{"", "Z07:00", " Z07:00", "Z0700", " Z0700", "Z07", " Z07", " -0700 MST", " MST"}
	for _, date := range []string{"2006-01-02T", "2006-01-02 ", "2006/01/02 "} {
		for _, clock := range []string{"15:04:05", "15:04", "3:04:05 PM", "3:04 PM", "3:04PM"} {
			for _, zone := range zones {
				all = append(all, date+clock+zone)
			}
		}
	}
	return all
}

var unixTime = regexp.MustCompile(`^@?(\d{10})(?:\.(\d{1,9})|((?:\d{3}){0,3}))$`)

// parseUnix reads seconds with an optional fraction, or whole milliseconds, microseconds or nanoseconds.
func parseUnix(text string) (time.Time, bool) {
	m := unixTime.FindStringSubmatch(text)
	if m == nil {
		return time.Time{}, false
	}
	seconds, _ := strconv.ParseInt(m[1], 10, 64)
	nanos, _ := strconv.ParseInt((m[2] + m[3] + "000000000")[:9], 10, 64)
	return time.Unix(seconds, nanos), true
}

var (
	unitWords = strings.NewReplacer("seconds", "s", "second", "s", "secs", "s", "sec", "s", "minutes", "m",
		"minute", "m", "mins", "m", "min", "m", "hours", "h", "hour", "h", "days", "d", "day", "d", " ", "")
	leadingDays = regexp.MustCompile(`^(\d{1,4})d`)
)

// parseAgo reads "10m", "-10m", "1h30m ago", "10 minutes ago" or "2 days ago".
func parseAgo(text string) (time.Duration, bool) {
	text = unitWords.Replace(strings.ToLower(strings.TrimPrefix(strings.TrimSuffix(text, "AGO"), "-")))
	var days int
	if m := leadingDays.FindStringSubmatch(text); m != nil {
		days, _ = strconv.Atoi(m[1])
		text = "0s" + text[len(m[0]):]
	}
	d, err := time.ParseDuration(text)
	return d + time.Duration(days)*24*time.Hour, err == nil && text != "0" && !strings.HasPrefix(text, "+")
}
