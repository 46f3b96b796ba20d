package bench

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
)

// The chart's size and plot area, in pixels.
const (
	chartWidth, chartHeight = 760, 380
	plotLeft, plotRight     = 80, 600
	plotTop, plotBottom     = 50, 330
)

// chartPercentiles are some of curvePercentiles. A run of a few seconds has too few messages for higher ones.
var chartPercentiles = []float64{50, 75, 90, 95, 99, 99.5, 99.9}

var chartColors = []string{"#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000", "#888888"}

// deliveryMs returns a percentile of the latency until arrival in milliseconds, 0 if the sample lacks it.
func deliveryMs(percentile float64) func(*Sample) float64 {
	return orZero(func(s *Sample) *Quantiles { return s.DeliverLatency }, func(q *Quantiles) float64 {
		if i := slices.IndexFunc(q.Curve, func(p [2]float64) bool { return p[0] == percentile }); i >= 0 {
			return q.Curve[i][1] / 1000
		}
		return 0
	})
}

// latencyChart draws delivery latency by percentile as SVG, on logarithmic axes. Each system's line is the median over the rounds.
func latencyChart(list []*group) string {
	first, last := chartPercentiles[0], chartPercentiles[len(chartPercentiles)-1]
	systems := (&figure{workload: "end-to-end", variant: "1 member", size: kib, value: deliveryMs(first)}).measured(list)
	title := "Delivery latency was not measured"
	low, high := -1.0, 1.0 // powers of ten
	for _, g := range systems {
		title = fmt.Sprintf("Delivery latency by percentile at %.0f messages/s of 1 KiB", g.samples[0].Rate)
		low = min(low, math.Floor(math.Log10(max(g.spread(deliveryMs(first)).median, 1e-3))))
		high = max(high, math.Ceil(math.Log10(g.spread(deliveryMs(last)).median)))
	}
	x := func(p float64) float64 {
		return plotLeft + (plotRight-plotLeft)*math.Log((100-first)/(100-p))/math.Log((100-first)/(100-last))
	}
	y := func(power float64) float64 { return plotBottom - (plotBottom-plotTop)*(power-low)/(high-low) }

	var b strings.Builder
	add := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	add(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="13">`, chartWidth, chartHeight)
	add(`<rect width="%d" height="%d" fill="white"/><text x="%d" y="28" font-size="15">%s</text>`, chartWidth, chartHeight, plotLeft, title)
	for power := low; power <= high; power++ {
		add(`<path d="M%d %.1fH%d" stroke="#ddd"/>`, plotLeft, y(power), plotRight)
		add(`<text x="%d" y="%.1f" text-anchor="end">%g ms</text>`, plotLeft-8, y(power)+4, math.Pow10(int(power)))
	}
	for _, p := range chartPercentiles {
		add(`<text x="%.1f" y="%d" text-anchor="middle">p%g</text>`, x(p), plotBottom+22, p)
	}
	for i, g := range systems {
		var points []string
		for _, p := range chartPercentiles {
			if ms := g.spread(deliveryMs(p)).median; ms > 0 {
				points = append(points, fmt.Sprintf("%.1f,%.1f", x(p), y(math.Log10(ms))))
			}
		}
		style := fmt.Sprintf(`fill="none" stroke-width="2" stroke="%s"`, chartColors[i%len(chartColors)])
		if !g.samples[0].Durable {
			style += ` stroke-dasharray="5 4"`
		}
		add(`<polyline points="%s" %s/>`, strings.Join(points, " "), style)
		add(`<path d="M%d %dh24" %s/>`, plotRight+14, plotTop+22*i, style)
		add(`<text x="%d" y="%d">%s</text>`, plotRight+44, plotTop+22*i+4, html.EscapeString(g.label()))
	}
	add("</svg>")
	return b.String()
}
