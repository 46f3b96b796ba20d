package benchreport

import (
	"fmt"
	"math"
	"slices"
	"strconv"
)

// Timeline is the course of one run. Its slices have an element for each second, and times are in microseconds.
type Timeline struct {
	Title    string
	P99, Max []float64
	// Probe is the longest flush of another process. A time of 0 is not drawn.
	Probe []float64
	Lanes []Lane
}

// Lane is one kind of background work, with its time at the disk in each second.
type Lane struct {
	Title  string
	AtDisk []float64
}

// The layout of a timeline chart in pixels. Each panel has a heading, a plot, its lanes and the time axis.
const (
	timelineLeft, timelineRight = 104, chartWidth - 20
	timelineTop                 = 56
	panelHeading, panelHeight   = 26, 110
	lanePitch                   = 13
	timeAxisHeight              = 28
)

// timelineCurves are drawn in this order, so the last is on top.
var timelineCurves = []struct {
	title, stroke string
	of            func(Timeline) []float64
}{
	{"Flush probe", `stroke="` + systemColors[1] + `" stroke-width="1" stroke-dasharray="3 2"`,
		func(t Timeline) []float64 { return t.Probe }},
	{"Maximum", `stroke="` + inkColor + `" stroke-width="1" opacity="0.7"`,
		func(t Timeline) []float64 { return t.Max }},
	{"p99", `stroke="` + systemColors[0] + `" stroke-width="2" stroke-linejoin="round"`,
		func(t Timeline) []float64 { return t.P99 }},
}

// laneBars are thicker for more time at the disk.
var laneBars = []struct {
	title       string
	aboveMicros float64
	thickness   int
}{{"Bars: disk time", 0, 3}, {"over 10 ms", 10e3, 7}, {"over 100 ms", 100e3, 11}}

// timelinePlot draws panels that share their scales. Latency is on a logarithmic one.
type timelinePlot struct {
	canvas
	seconds int
	// low and high are the powers of ten, of milliseconds, between which all times lie.
	low, high float64
	// top is where the next element begins.
	top float64
}

// TimelineChart draws one panel for each timeline, all on the same scales.
func TimelineChart(file, title string, panels []Timeline) Chart {
	p := &timelinePlot{seconds: 1, low: -1, high: 1, top: timelineTop}
	height := timelineTop
	for _, t := range panels {
		p.fit(t)
		height += panelHeading + panelHeight + lanePitch*len(t.Lanes) + timeAxisHeight
	}
	p.begin(title, height)
	p.text(timelineLeft, 22, `font-size="15" font-weight="600"`, title+", in ms")
	p.legend(panels)
	for _, t := range panels {
		p.text(timelineLeft, p.top+panelHeading-8, `font-weight="600"`, t.Title)
		p.top += panelHeading
		p.curves(t)
		p.lanes(t.Lanes)
		p.timeAxis()
	}
	return Chart{file, title, p.String() + "</svg>\n"}
}

// fit widens the scales to hold a timeline.
func (p *timelinePlot) fit(t Timeline) {
	p.seconds = max(p.seconds, len(t.P99))
	for _, micros := range slices.Concat(t.P99, t.Max, t.Probe) {
		if micros > 0 {
			exponent := math.Log10(micros / 1e3)
			p.low, p.high = min(p.low, math.Floor(exponent)), max(p.high, math.Ceil(exponent))
		}
	}
}

func (p *timelinePlot) x(second float64) float64 {
	return timelineLeft + second/float64(p.seconds)*(timelineRight-timelineLeft)
}

// legend names the curves that some panel has, and the bars if one has lanes.
func (p *timelinePlot) legend(panels []Timeline) {
	const baseline, sampleWidth, letterWidth, gap = 44, 18, 6, 28
	left := float64(timelineLeft)
	entry := func(stroke, title string) {
		p.path(stroke, left, baseline-4, left+sampleWidth, baseline-4)
		p.text(left+sampleWidth+5, baseline, `font-size="11"`, title)
		left += float64(sampleWidth + letterWidth*len(title) + gap)
	}
	for _, c := range slices.Backward(timelineCurves) {
		isDrawn := func(t Timeline) bool { return slices.ContainsFunc(c.of(t), func(v float64) bool { return v > 0 }) }
		if slices.ContainsFunc(panels, isDrawn) {
			entry(c.stroke, c.title)
		}
	}
	if slices.ContainsFunc(panels, func(t Timeline) bool { return len(t.Lanes) > 0 }) {
		for _, bar := range laneBars {
			entry(barStroke(inkColor, bar.thickness), bar.title)
		}
	}
}

func (p *timelinePlot) curves(t Timeline) {
	y := func(exponent float64) float64 { return p.top + (p.high-exponent)/(p.high-p.low)*panelHeight }
	for decade := p.low; decade <= p.high; decade++ {
		p.path(gridStroke(0.3), timelineLeft, y(decade), timelineRight, y(decade))
		p.text(timelineLeft-8, y(decade)+3, `text-anchor="end" font-size="11"`, decadeLabel(decade))
	}
	for _, c := range timelineCurves {
		var xy []float64
		for second, micros := range c.of(t) {
			if micros > 0 {
				xy = append(xy, p.x(float64(second)+0.5), y(math.Log10(micros/1e3)))
			}
		}
		if len(xy) > 0 {
			p.path(c.stroke, xy...)
		}
	}
	p.top += panelHeight
}

// lanes draws one bar for each series of seconds with the same thickness.
func (p *timelinePlot) lanes(lanes []Lane) {
	for i, lane := range lanes {
		p.top += lanePitch
		color := systemColors[(i+1)%len(systemColors)] // the first is that of the p99
		p.text(timelineLeft-8, p.top+3, fmt.Sprintf(`text-anchor="end" font-size="11" fill="%s"`, color), lane.Title)
		p.path(gridStroke(0.12), timelineLeft, p.top, timelineRight, p.top)
		for first, end := 0, 0; first < len(lane.AtDisk); first = end {
			thickness := barThickness(lane.AtDisk[first])
			for end < len(lane.AtDisk) && barThickness(lane.AtDisk[end]) == thickness {
				end++
			}
			if thickness > 0 {
				p.path(barStroke(color, thickness), p.x(float64(first)), p.top, p.x(float64(end)), p.top)
			}
		}
	}
}

func barThickness(micros float64) (thickness int) {
	for _, bar := range laneBars {
		if micros > bar.aboveMicros {
			thickness = bar.thickness
		}
	}
	return thickness
}

func barStroke(color string, thickness int) string {
	return fmt.Sprintf(`stroke="%s" stroke-width="%d"`, color, thickness)
}

func (p *timelinePlot) timeAxis() {
	const mostTicks = 8
	step := 1
	for _, round := range []int{2, 5, 15, 30, 60} {
		if p.seconds > mostTicks*step {
			step = round
		}
	}
	for p.seconds > mostTicks*step {
		step *= 2
	}
	for second := 0; second <= p.seconds; second += step {
		p.text(p.x(float64(second)), p.top+19, `text-anchor="middle" font-size="11"`, strconv.Itoa(second)+" s")
	}
	p.top += timeAxisHeight
}
