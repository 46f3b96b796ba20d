// Package benchreport presents measurements as tables, charts and a web page. `make bench` and `mortarmq bench` share
// it, so that their reports can be read side by side.
package benchreport

import (
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// tailSamples is how many samples must lie beyond a percentile for it to be reported.
const tailSamples = 10

var percentiles = []float64{0, 10, 25, 50, 75, 90, 95, 98, 99, 99.5, 99.8, 99.9, 99.95, 99.98, 99.99, 99.999}

// Latency is a distribution of times in microseconds.
type Latency struct {
	// Curve has pairs of a percentile and its time, in rising order. It ends where the samples become too few.
	Curve [][2]float64
	Max   float64
}

// Summarize reads a histogram whose values count the given unit.
func Summarize(h *hdrhistogram.Histogram, unit time.Duration) Latency {
	scale := float64(unit) / float64(time.Microsecond)
	l := Latency{Max: float64(h.Max()) * scale}
	for _, p := range percentiles {
		const rounding = 1e-6
		if beyond := float64(h.TotalCount()) * (100 - p) / 100; beyond+rounding >= tailSamples {
			l.Curve = append(l.Curve, [2]float64{p, float64(h.ValueAtQuantile(p)) * scale})
		}
	}
	return l
}

// At returns the time of a percentile, or 0 if it is not on the curve.
func (l Latency) At(percentile float64) float64 {
	for _, point := range l.Curve {
		if point[0] == percentile {
			return point[1]
		}
	}
	return 0
}

// Combine merges repeated measurements: it takes the median of each percentile that all have, and the largest maximum.
func Combine(turns []Latency) (l Latency) {
	for _, t := range turns {
		l.Max = max(l.Max, t.Max)
	}
	for _, p := range percentiles {
		var times []float64
		for _, t := range turns {
			times = append(times, t.At(p))
		}
		slices.Sort(times)
		if n := len(times); n > 0 && times[0] > 0 {
			l.Curve = append(l.Curve, [2]float64{p, (times[n/2] + times[(n-1)/2]) / 2})
		}
	}
	return l
}

// The events at which a latency ends.
const (
	Publish  = "publish"  // the producer has the response
	Delivery = "delivery" // a consumer has the message
)

// Floor is the name of the minimal durable server. Charts draw it in gray.
const Floor = "Floor"

// Point is the latency of one system under one load.
type Point struct {
	Load, System string
	// Until is Publish or Delivery.
	Until string
	// Rate is the number of messages per second. Only points that have one appear in charts.
	Rate float64
	Latency
	// Overloaded says that the system did not keep up with the rate.
	Overloaded bool
}

// LatencyTable has a line for each point.
func LatencyTable(points []Point) Table {
	t := Table{Title: "Latency in ms", Columns: []string{"Load", "System", "Until", "p50", "p99", "p99.9", "Max", ""},
		Note: "At a fixed rate, latency starts when a message is due. " +
			"A percentile needs 10 samples beyond it."}
	for _, p := range points {
		remark := ""
		if p.Overloaded {
			remark = "overloaded"
		}
		t.Rows = append(t.Rows, []string{p.Load, p.System, p.Until,
			Number(p.At(50) / 1e3), Number(p.At(99) / 1e3), Number(p.At(99.9) / 1e3), Number(p.Max / 1e3), remark})
	}
	return t
}
