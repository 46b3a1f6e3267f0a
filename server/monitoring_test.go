package server

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestMonitoringNamesRealMetrics checks the alert rules and the dashboard against what a node registers, and against
// the metrics of "ostraka backup follow", which this package cannot import.
func TestMonitoringNamesRealMetrics(t *testing.T) {
	read := func(path string) string {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(content)
	}
	labelsOf := make(map[string][]string)
	for _, m := range describeMetrics(t) {
		labels := strings.Split(m.labels, ", ")
		if m.kind == "histogram" {
			labelsOf[m.name+"_bucket"], labelsOf[m.name+"_count"], labelsOf[m.name+"_sum"] = labels, labels, labels
		} else {
			labelsOf[m.name] = labels
		}
	}
	for _, m := range regexp.MustCompile(`\{"(ostraka_\w+)"`).FindAllStringSubmatch(
		read("../cmd/ostraka/internal/backup/metrics.go"), -1) {
		labelsOf[m[1]] = nil
	}

	dashboard := read("../deploy/monitoring/dashboard.json")
	if !json.Valid([]byte(dashboard)) {
		t.Error("the dashboard is not JSON")
	}
	selector := regexp.MustCompile(`\b((?:ostraka|process|go)_\w+)(?:\{([^}]*)\})?`)
	matcher := regexp.MustCompile(`(\w+)(?:=|!=|=~|!~)\\?"`)
	for file, text := range map[string]string{"dashboard.json": dashboard,
		"alerts.yml": read("../deploy/monitoring/alerts.yml")} {
		selectors := selector.FindAllStringSubmatch(text, -1)
		if len(selectors) == 0 {
			t.Errorf("%s names no metric", file)
		}
		for _, s := range selectors {
			labels, exists := labelsOf[s[1]]
			if !exists {
				t.Errorf("%s: there is no metric %s", file, s[1])
			}
			for _, m := range matcher.FindAllStringSubmatch(s[2], -1) {
				if m[1] != "job" && m[1] != "instance" && !slices.Contains(labels, m[1]) {
					t.Errorf("%s: %s has no label %s", file, s[1], m[1])
				}
			}
		}
	}
}
