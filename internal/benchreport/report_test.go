package benchreport

import (
	"encoding/xml"
	"strings"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// uniform returns the latency of samples from 1 to count microseconds.
func uniform(count int64) Latency {
	h := hdrhistogram.New(1, 1e6, 5)
	for i := range count {
		h.RecordValue(i + 1)
	}
	return Summarize(h, time.Microsecond)
}

func TestSummarize_NeedsTenSamplesBeyondAPercentile(t *testing.T) {
	for percentile, least := range map[float64]int64{50: 20, 99: 1000, 99.9: 10_000} {
		if few, enough := uniform(least-1).At(percentile), uniform(least).At(percentile); few != 0 ||
			enough != float64(least-10) {
			t.Errorf("p%v is %v of %d samples, and %v of one fewer", percentile, enough, least, few)
		}
	}
}

func TestCombine_KeepsTheWorstMaximum(t *testing.T) {
	l := Combine([]Latency{uniform(100), uniform(2000), uniform(200)})
	if l.At(50) != 100 || l.At(99) != 0 || l.Max != 2000 {
		t.Errorf("got %+v", l)
	}
}

func TestTable_AlignsFiguresAndOmitsRepeatedLoads(t *testing.T) {
	table := Table{Title: "T", Columns: []string{"Load", "µs", ""}, Note: "N",
		Rows: [][]string{{"a", Number(1_234_567), "x"}, {"a", Number(9.999), ""}, {"b", Number(0), ""}}}
	want := "T\n  Load         µs\n  a     1,230,000  x\n             10.0\n  b             -\n  N\n"
	if got := table.Text(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestCharts_AreWellFormedForAnyPoints(t *testing.T) {
	point := func(rate float64, count int64, overloaded bool) Point {
		return Point{System: "<A&B>", Until: Publish, Rate: rate, Latency: uniform(count), Overloaded: overloaded}
	}
	for _, tt := range []struct {
		points []Point
		charts int
	}{
		{nil, 0},
		{[]Point{point(0, 1000, false), point(10, 5, false)}, 0},
		{[]Point{point(1e5, 20, false)}, 1},
		{[]Point{point(1000, 1000, true), point(2000, 1000, true)}, 1},
		{[]Point{point(1000, 1000, false), point(2000, 1000, true), point(4000, 1000, true)}, 2},
	} {
		charts := Charts(tt.points)
		if len(charts) != tt.charts {
			t.Errorf("%+v: got %d charts", tt, len(charts))
		}
		for _, c := range charts {
			err := xml.Unmarshal([]byte(c.SVG), new(struct{}))
			if err != nil || strings.Contains(c.SVG, "NaN") || strings.Contains(c.SVG, "Inf") {
				t.Errorf("%v in %s", err, c.SVG)
			}
		}
	}
}
