package benchreport

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Charts have no background. These colors have enough contrast on both white and black.
const inkColor = "#727c88"

var systemColors = []string{"#2f81f7", "#db6d28", "#2da44e", "#a371f7", "#db61a2", "#b08800"}

// The layout of a chart in pixels. The legend is to the right of the plot.
const (
	chartWidth, chartHeight = 760, 340
	plotLeft, plotRight     = 56, 540
	plotTop, plotBottom     = 44, 290
)

// typicalRate is the highest rate that the chart of percentiles shows.
const typicalRate = 20_000

// Chart is an SVG image that needs no script and no style sheet.
type Chart struct{ File, Title, SVG string }

// Charts returns the chart of latency by percentile, and that of p99 by rate, as far as the points allow.
func Charts(points []Point) (charts []Chart) {
	var rates []float64
	for _, p := range points {
		if p.Rate > 0 {
			rates = append(rates, p.Rate)
		}
	}
	slices.Sort(rates)
	if rates = slices.Compact(rates); len(rates) == 0 {
		return nil
	}
	above, _ := slices.BinarySearch(rates, typicalRate+1)
	plots := []*plot{percentilePlot(points, rates[max(0, above-1)])}
	if len(rates) > 1 {
		plots = append(plots, ratePlot(points, rates))
	}
	for _, p := range plots {
		if len(p.lines) > 0 {
			charts = append(charts, Chart{p.file, p.title, p.svg()})
		}
	}
	return charts
}

func percentilePlot(points []Point, rate float64) *plot {
	nines := func(percentile float64) float64 { return -math.Log10(1 - percentile/100) }
	c := &plot{file: "percentiles.svg", axis: "Percentile",
		title: "Latency by percentile at " + Count(rate) + " messages/s"}
	highest := 0.0
	for _, p := range points {
		for _, on := range p.Curve {
			if p.Rate == rate && on[0] >= 50 {
				c.add(p, nines(on[0]), on[1])
				highest = max(highest, on[0])
			}
		}
	}
	for _, percentile := range []float64{50, 90, 99, 99.9, 99.99, 99.999} {
		c.ticks = append(c.ticks, tick{nines(percentile), fmt.Sprint("p", percentile)})
		if percentile >= highest && len(c.ticks) > 1 {
			break
		}
	}
	return c
}

func ratePlot(points []Point, rates []float64) *plot {
	c := &plot{file: "rates.svg", title: "p99 latency by rate", axis: "Thousands of messages per second", dots: true}
	for _, p := range points {
		if p.Rate > 0 && !p.Overloaded { // the latency of a growing queue depends on the length of the run
			c.add(p, math.Log10(p.Rate), p.At(99))
		}
	}
	for _, rate := range rates {
		reached := slices.ContainsFunc(points, func(p Point) bool { return p.Rate >= rate && !p.Overloaded })
		if reached || len(c.ticks) < 2 {
			c.ticks = append(c.ticks, tick{math.Log10(rate), fmt.Sprint(rate / 1000)})
		}
	}
	return c
}

// plot draws latencies on a logarithmic scale. Its horizontal axis runs from the first tick to the last.
type plot struct {
	file, title, axis string
	ticks             []tick
	lines             []*line
	dots              bool
}

type tick struct {
	x     float64
	label string
}

type line struct {
	system, until string
	// points are pairs of x and the logarithm of a time in milliseconds.
	points [][2]float64
}

func (c *plot) add(p Point, x, microseconds float64) {
	if microseconds <= 0 {
		return
	}
	i := slices.IndexFunc(c.lines, func(l *line) bool { return l.system == p.System && l.until == p.Until })
	if i < 0 {
		i, c.lines = len(c.lines), append(c.lines, &line{system: p.System, until: p.Until})
	}
	c.lines[i].points = append(c.lines[i].points, [2]float64{x, math.Log10(microseconds / 1e3)})
}

// decades returns the powers of ten between which all points lie.
func (c *plot) decades() (low, high float64) {
	low, high = math.Inf(1), math.Inf(-1)
	for _, l := range c.lines {
		for _, p := range l.points {
			low, high = min(low, math.Floor(p[1])), max(high, math.Floor(p[1])+1)
		}
	}
	return low, high
}

// color gives all lines of a system the same color.
func (c *plot) color(system string) string {
	var systems []string
	for _, l := range c.lines {
		if l.system != Floor && !slices.Contains(systems, l.system) {
			systems = append(systems, l.system)
		}
	}
	if i := slices.Index(systems, system); i >= 0 {
		return systemColors[i%len(systemColors)]
	}
	return inkColor
}

func (c *plot) svg() string {
	low, high := c.decades()
	first, last := c.ticks[0].x, c.ticks[len(c.ticks)-1].x
	x := func(v float64) float64 { return plotLeft + (v-first)/(last-first)*(plotRight-plotLeft) }
	y := func(v float64) float64 { return plotBottom - (v-low)/(high-low)*(plotBottom-plotTop) }

	var b canvas
	b.begin(c.title, chartHeight)
	b.text(plotLeft, 22, `font-size="15" font-weight="600"`, c.title+", in ms")
	b.text((plotLeft+plotRight)/2, chartHeight-8, `text-anchor="middle"`, c.axis)
	for decade := low; decade <= high; decade++ {
		b.path(gridStroke(0.4), plotLeft, y(decade), plotRight, y(decade))
		b.text(plotLeft-8, y(decade)+4, `text-anchor="end"`, decadeLabel(decade))
		for _, step := range []float64{2, 5} {
			if v := decade + math.Log10(step); v < high {
				b.path(gridStroke(0.12), plotLeft, y(v), plotRight, y(v))
			}
		}
	}
	for _, t := range c.ticks {
		b.path(gridStroke(0.12), x(t.x), plotTop, x(t.x), plotBottom)
		b.text(x(t.x), plotBottom+19, `text-anchor="middle"`, t.label)
	}
	for i, l := range c.lines {
		color := c.color(l.system)
		stroke := fmt.Sprintf(`stroke="%s" stroke-width="2.5" stroke-linejoin="round"`, color)
		if l.until == Publish {
			stroke += ` stroke-dasharray="5 4"`
		}
		var xy []float64
		for _, p := range l.points {
			xy = append(xy, x(p[0]), y(p[1]))
			if c.dots {
				fmt.Fprintf(&b, `<circle cx="%.1f" cy="%.1f" r="3.5" fill="%s"/>`+"\n", x(p[0]), y(p[1]), color)
			}
		}
		b.path(stroke, xy...)
		row := float64(plotTop + 6 + 22*i)
		b.path(stroke, plotRight+20, row, plotRight+43, row)
		b.text(plotRight+50, row+4, `text-anchor="start"`, l.system+", "+l.until)
	}
	return b.String() + "</svg>\n"
}

func gridStroke(opacity float64) string {
	return fmt.Sprintf(`stroke="%s" opacity="%g"`, inkColor, opacity)
}

// decadeLabel formats a power of ten without an exponent.
func decadeLabel(decade float64) string {
	return strconv.FormatFloat(math.Pow10(int(decade)), 'f', -1, 64)
}

// canvas collects the elements of an SVG image.
type canvas struct{ strings.Builder }

func (b *canvas) begin(title string, height int) {
	fmt.Fprintf(b, `<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d" `+
		`role="img" font-family="system-ui, sans-serif" font-size="13" fill="%s">`+"\n<title>%s</title>\n",
		chartWidth, height, inkColor, html.EscapeString(title))
}

func (b *canvas) text(x, y float64, attributes, text string) {
	fmt.Fprintf(b, `<text x="%.1f" y="%.1f" %s>%s</text>`+"\n", x, y, attributes, html.EscapeString(text))
}

func (b *canvas) path(attributes string, xy ...float64) {
	points := strings.Trim(fmt.Sprintf("%.1f", xy), "[]")
	fmt.Fprintf(b, `<polyline fill="none" %s points="%s"/>`+"\n", attributes, points)
}
