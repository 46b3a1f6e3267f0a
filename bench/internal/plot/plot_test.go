package plot

import (
	"encoding/xml"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/bench/internal/stats"
)

func TestFigure(t *testing.T) {
	series := []Series{{Orange, map[int]stats.Spread{0: {Median: 1000, Min: 900, Max: 1100}, 2: {Median: 2000, Max: 2000}}}}
	categories := []string{"a", "b", "c"}
	svg := Figure{Title: "<x> & y", Panels: []Panel{
		{Categories: categories, Bars: series},
		{Categories: categories, Lines: series, Guide: Guide{"limit", 5000}},
		{}, // nothing was measured
	}}.SVG()
	var got struct {
		Texts  []string `xml:"text"`
		Panels []struct {
			Texts []string `xml:"text"`
			Bars  []struct {
				Height float64 `xml:"height,attr"`
			} `xml:"rect"`
			Points []struct{} `xml:"circle"`
		} `xml:"g"`
	}
	if err := xml.Unmarshal(svg, &got); err != nil || len(got.Panels) != 3 || got.Texts[0] != "<x> & y" {
		t.Fatalf("%v:\n%s", err, svg)
	}
	if bars := got.Panels[0].Bars; len(bars) != 2 || bars[0].Height <= 0 || bars[1].Height != 2*bars[0].Height {
		t.Errorf("bars %v for 1000, nothing and 2000", bars)
	}
	if lines := got.Panels[1]; len(lines.Points) != 2 || !slices.Contains(lines.Texts, "6k") {
		t.Errorf("want two points, and an axis that has room for the guide: %+v", lines)
	}
	if strings.Contains(string(svg), "NaN") || strings.Contains(string(svg), "Inf") {
		t.Errorf("%s", svg)
	}
}

func TestNumbers(t *testing.T) {
	for value, want := range map[float64]float64{0: 1, 1: 1, 1.01: 1.5, 21_000: 25_000, 0.07: 0.08, 81: 100} {
		if got := niceCeiling(value); got != want {
			t.Errorf("an axis for %g ends at %g, want %g", value, got, want)
		}
	}
	for value, want := range map[float64]string{0: "0", 12.34: "12.3", 999.6: "1k", 95_400: "95.4k", 999_999: "1M"} {
		if got := number(value); got != want {
			t.Errorf("%g is %s, want %s", value, got, want)
		}
	}
}
