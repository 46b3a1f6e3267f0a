// Package plot draws benchmark results as SVG: a heading over panels of bars or lines, two in a row.
//
//	Title
//	notes
//	■ legend
//	┌ panel ┐ ┌ panel ┐
//	┌ panel ┐ …
package plot

import (
	"encoding/xml"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/ostraka-db/ostraka/bench/internal/stats"
)

// Color is an SVG color.
type Color string

// These colors can be told apart with any kind of color blindness, and in grey.
const (
	Orange    Color = "#d2601a"
	LightBlue Color = "#7d9cc0"
	DarkBlue  Color = "#44546a"
	Grey      Color = "#c8c8c8"
)

// Figure is one picture.
type Figure struct {
	Title  string
	Notes  []string
	Legend []Label
	Panels []Panel
}

// Label names a color.
type Label struct {
	Name  string
	Color Color
}

// Panel is one diagram. Its x axis has categories, and its y axis begins at 0.
type Panel struct {
	Title, XLabel string
	Categories    []string
	// Bars are drawn side by side in each category, with a whisker over their range. Lines connect the medians.
	Bars, Lines []Series
	// Guide is a dashed line to compare with; none without a name.
	Guide Guide
}

// Series has the values of one color, by the index of their category. Some may be missing.
type Series struct {
	Color  Color
	Values map[int]stats.Spread
}

// Guide is a named value.
type Guide struct {
	Name  string
	Value float64
}

// Sizes in pixels.
const (
	width, padding, lineHeight = 1000, 20, 20
	panelWidth, panelHeight    = 470, 300
	// The axes enclose a panel but for these margins.
	left, right, top, bottom = 62.0, panelWidth - 10.0, 38.0, panelHeight - 46.0
	barWidthMax              = 44
	gridLines                = 5
)

// SVG draws the figure.
func (f Figure) SVG() []byte {
	var c canvas
	head := 28.0 + lineHeight*float64(len(f.Notes)+1)
	height := int(head) + padding + panelHeight*((len(f.Panels)+1)/2)
	c.add(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" `+
		`font-family="sans-serif" fill="#222">`, width, height)
	c.rect(0, 0, width, float64(height), "#fff")
	c.text(padding, 28, "start", 17, f.Title)
	for i, note := range f.Notes {
		c.text(padding, 28+lineHeight*float64(i+1), "start", 12, note)
	}
	x := float64(padding)
	for _, l := range f.Legend {
		c.rect(x, head-10, 12, 12, l.Color)
		c.text(x+18, head, "start", 12, l.Name)
		x += 50 + 7*float64(len(l.Name))
	}
	for i, p := range f.Panels {
		c.add(`<g transform="translate(%d %d)">`, padding+i%2*(panelWidth+padding), int(head)+padding+i/2*panelHeight)
		p.draw(&c)
		c.add("</g>")
	}
	c.add("</svg>")
	return []byte(c.String())
}

// axes place values in a panel.
type axes struct {
	categoryWidth, yMax float64
}

func (a axes) x(category int) float64  { return left + a.categoryWidth*(float64(category)+0.5) }
func (a axes) y(value float64) float64 { return bottom - (bottom-top)*value/a.yMax }

func (p Panel) axes() axes {
	highest := p.Guide.Value
	for _, s := range slices.Concat(p.Bars, p.Lines) {
		for _, v := range s.Values {
			highest = max(highest, v.Median, v.Max)
		}
	}
	return axes{(right - left) / float64(len(p.Categories)), niceCeiling(highest * 1.08)} // room for the labels
}

func (p Panel) draw(c *canvas) {
	a := p.axes()
	c.text(left, 18, "start", 13, p.Title)
	for i := range gridLines + 1 {
		v := a.yMax * float64(i) / gridLines
		c.line(left, a.y(v), right, a.y(v), `stroke="#ddd"`)
		c.text(left-6, a.y(v)+4, "end", 11, number(v))
	}
	for i, name := range p.Categories {
		c.text(a.x(i), bottom+18, "middle", 12, name)
		p.drawBars(c, a, i)
	}
	c.text((left+right)/2, bottom+36, "middle", 12, p.XLabel)
	if g := p.Guide; g.Name != "" {
		c.line(left, a.y(g.Value), right, a.y(g.Value), `stroke="#444" stroke-dasharray="5 4"`)
		c.text(left+4, a.y(g.Value)-5, "start", 11, g.Name)
	}
	for _, s := range p.Lines {
		p.drawLine(c, a, s)
	}
}

func (p Panel) drawBars(c *canvas, a axes, category int) {
	n := float64(len(p.Bars))
	thick := min(0.8*a.categoryWidth/n, barWidthMax)
	for i, s := range p.Bars {
		if v, ok := s.Values[category]; ok {
			x := a.x(category) + thick*(float64(i)+0.5-n/2)
			c.rect(x-thick/2+1, a.y(v.Median), thick-2, bottom-a.y(v.Median), s.Color)
			c.line(x, a.y(v.Min), x, a.y(v.Max), `stroke="#111"`)
			c.text(x, a.y(v.Max)-4, "middle", 10, number(v.Median))
		}
	}
}

func (p Panel) drawLine(c *canvas, a axes, s Series) {
	var points []string
	for i := range p.Categories {
		if v, ok := s.Values[i]; ok {
			x, y := a.x(i), a.y(v.Median)
			points = append(points, fmt.Sprintf("%.1f,%.1f", x, y))
			c.add(`<circle cx="%.1f" cy="%.1f" r="3" fill="%s"/>`, x, y, s.Color)
			c.text(x, y-8, "middle", 10, number(v.Median))
		}
	}
	c.add(`<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`, strings.Join(points, " "), s.Color)
}

// number prints three significant digits: 0.071, 12.3, 950, 9.54k, 1.2M.
func number(v float64) string {
	switch {
	case v >= 999_500:
		return fmt.Sprintf("%.3gM", v/1e6)
	case v >= 999.5:
		return fmt.Sprintf("%.3gk", v/1e3)
	}
	return fmt.Sprintf("%.3g", v)
}

// niceCeiling rounds up to a number whose fifths are easy to read; 1 for 0.
func niceCeiling(v float64) float64 {
	if v <= 0 {
		return 1
	}
	power := math.Pow(10, math.Floor(math.Log10(v)))
	for _, step := range []float64{1, 1.5, 2, 2.5, 3, 4, 5, 6, 8} {
		if step*power >= v {
			return step * power
		}
	}
	return 10 * power
}

// canvas collects SVG elements, one a line.
type canvas struct{ strings.Builder }

func (c *canvas) add(format string, args ...any) { fmt.Fprintf(c, format+"\n", args...) }

func (c *canvas) rect(x, y, w, h float64, fill Color) {
	c.add(`<rect x="%.1f" y="%.1f" width="%.1f" height="%.1f" fill="%s"/>`, x, y, w, h, fill)
}

func (c *canvas) line(x1, y1, x2, y2 float64, style string) {
	c.add(`<line x1="%.1f" y1="%.1f" x2="%.1f" y2="%.1f" %s/>`, x1, y1, x2, y2, style)
}

func (c *canvas) text(x, y float64, anchor string, size int, s string) {
	if s == "" {
		return
	}
	var escaped strings.Builder
	_ = xml.EscapeText(&escaped, []byte(s)) // a Builder never fails
	c.add(`<text x="%.1f" y="%.1f" text-anchor="%s" font-size="%d">%s</text>`, x, y, anchor, size, &escaped)
}
