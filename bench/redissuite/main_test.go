package main

import (
	"strings"
	"testing"
)

func TestOnlyPassedAndFailedCasesCount(t *testing.T) {
	var results []result
	for _, line := range []string{
		"@@\tpassed\tone\t", "a case's own output@@\tpassed\ttwo\t", "@@\tpassed\tthree\t", "other\toutput\there",
		"@@\tfailed\tfour\tExpected 1", "@@\tinternals\tfive\tdebug", "@@\tskipped\tsix\t",
	} {
		if r, ok := parseResult("scan", line); ok {
			results = append(results, r)
		}
	}
	var out strings.Builder
	if percent := report(&out, []string{"scan"}, results); percent != 75 {
		t.Errorf("%g %% passed, expected 75", percent)
	}
	if !strings.Contains(out.String(), "3 of 4 cases passed") {
		t.Errorf("the report has no total:\n%s", &out)
	}
}
