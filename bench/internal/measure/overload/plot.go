package overload

import (
	"encoding/xml"
	"fmt"
	"math"
	"strconv"
	"strings"
)

// The picture, in pixels: for each load a panel of what was answered in time over what was offered, and one of latencies.
const (
	plotWidth, panelWidth, panelHeight, headHeight = 1000, 470, 300, 66

	marginLeft, marginTop, marginRight, marginUnder = 62.0, 40.0, 14.0, 46.0
	gridLines                                       = 5
)

const (
	goodColor   = "#d2601a"
	medianColor = "#7d9cc0"
	guideColor  = "#44546a"
)

// draw returns the report as SVG.
func (r *report) draw() []byte {
	var b strings.Builder
	height := headHeight + panelHeight*len(r.Loads)
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12" fill="#222">`+"\n",
		plotWidth, height, plotWidth, height)
	fmt.Fprintf(&b, `<rect width="%d" height="%d" fill="#fff"/>`+"\n", plotWidth, height)
	text(&b, 20, 26, "start", 17, "Ostraka, asked for more than it can do")
	text(&b, 20, 46, "start", 12, fmt.Sprintf("%s · %s", r.Began.Format("2006-01-02"), r.conditions()))
	for i, l := range r.Loads {
		for j, p := range []panel{l.goodput(r), l.latencies()} {
			fmt.Fprintf(&b, `<g transform="translate(%d %d)">`+"\n", 20+j*(panelWidth+20), headHeight+i*panelHeight)
			p.draw(&b)
			b.WriteString("</g>\n")
		}
	}
	b.WriteString("</svg>\n")
	return []byte(b.String())
}

// panel is a diagram of lines over the stages.
type panel struct {
	title  string
	stages []string
	lines  []line
	// guide is a value that the lines are to be held against, with its name.
	guide     float64
	guideName string
}

type line struct {
	name, color string
	values      []float64
}

func (l *loadReport) panel() panel {
	var p panel
	for _, s := range l.Stages {
		p.stages = append(p.stages, fmt.Sprintf("× %g", s.Factor))
	}
	return p
}

func (l *loadReport) goodput(r *report) panel {
	p := l.panel()
	p.title = fmt.Sprintf("%s answered within %d ms, a second%s", l.Load, r.DeadlineMillis, l.bounded())
	p.guide, p.guideName = 0.9*l.Peak.Goodput, "90 % of the peak"
	good := line{"", goodColor, nil}
	for _, s := range l.Stages {
		good.values = append(good.values, s.Goodput)
	}
	p.lines = []line{good}
	return p
}

func (l *loadReport) latencies() panel {
	p := l.panel()
	p.title = l.Load + ": milliseconds from when the call was due to its answer"
	p.guide, p.guideName = 2*float64(l.Peak.P99)/1000, "twice the peak's p99"
	median, high := line{"p50", medianColor, nil}, line{"p99", goodColor, nil}
	for _, s := range l.Stages {
		median.values = append(median.values, float64(s.P50)/1000)
		high.values = append(high.values, float64(s.P99)/1000)
	}
	p.lines = []line{median, high}
	return p
}

// roundUp returns the next number that reads well on an axis.
func roundUp(v float64) float64 {
	unit := math.Pow(10, math.Floor(math.Log10(v)))
	for _, n := range []float64{1, 1.5, 2, 2.5, 3, 4, 5, 7.5} {
		if n*unit >= v {
			return n * unit
		}
	}
	return 10 * unit
}

// draw puts the panel at the origin.
func (p panel) draw(b *strings.Builder) {
	const width, height = panelWidth - marginLeft - marginRight, panelHeight - marginTop - marginUnder
	top := p.guide
	for _, l := range p.lines {
		for _, v := range l.values {
			top = max(top, v)
		}
	}
	step := roundUp(max(top*1.1, 1) / gridLines)
	top = gridLines * step
	x := func(i int) float64 { return marginLeft + width*(float64(i)+0.5)/float64(len(p.stages)) }
	y := func(v float64) float64 { return marginTop + height*(1-v/top) }
	text(b, marginLeft, 18, "start", 13, p.title)
	for i := range gridLines + 1 {
		v := step * float64(i)
		fmt.Fprintf(b, `<line x1="%.1f" x2="%.1f" y1="%.1f" y2="%.1f" stroke="#ddd"/>`+"\n", marginLeft, marginLeft+width, y(v), y(v))
		text(b, marginLeft-6, y(v)+4, "end", 11, strconv.FormatFloat(v, 'f', -1, 64))
	}
	for i, name := range p.stages {
		text(b, x(i), marginTop+height+18, "middle", 12, name)
	}
	text(b, marginLeft+width/2, marginTop+height+36, "middle", 12, "offered, as a multiple of the sustainable load")
	fmt.Fprintf(b, `<line x1="%.1f" x2="%.1f" y1="%.1f" y2="%.1f" stroke="%s" stroke-dasharray="5 4"/>`+"\n",
		marginLeft, marginLeft+width, y(p.guide), y(p.guide), guideColor)
	text(b, marginLeft+4, y(p.guide)-5, "start", 11, p.guideName)
	for _, l := range p.lines {
		var points strings.Builder
		for i, v := range l.values {
			fmt.Fprintf(&points, "%.1f,%.1f ", x(i), y(v))
			text(b, x(i), y(v)-8, "middle", 10, fmt.Sprintf("%.0f", v))
			fmt.Fprintf(b, `<circle cx="%.1f" cy="%.1f" r="3" fill="%s"/>`+"\n", x(i), y(v), l.color)
		}
		fmt.Fprintf(b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n", strings.TrimSpace(points.String()), l.color)
		if n := len(l.values); n > 0 {
			text(b, x(n-1)+8, y(l.values[n-1])+14, "start", 11, l.name)
		}
	}
}

func text(b *strings.Builder, x, y float64, anchor string, size int, s string) {
	fmt.Fprintf(b, `<text x="%.1f" y="%.1f" text-anchor="%s" font-size="%d">`, x, y, anchor, size)
	_ = xml.EscapeText(b, []byte(s)) // a Builder takes everything
	b.WriteString("</text>\n")
}
