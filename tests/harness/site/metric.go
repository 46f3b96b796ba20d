package site

import (
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// Metrics is one response of /metrics.
type Metrics string

// Metrics scrapes a node.
func (f *Fixture) Metrics(id int) Metrics {
	f.t.Helper()
	var text strings.Builder
	harness.Check(f.t, f.Node(id).Fetch("/metrics", &text))
	return Metrics(text.String())
}

// Sum adds up the series of a metric that have all the given labels, each written as name="value".
func (m Metrics) Sum(name string, labels ...string) (sum float64) {
	for line := range strings.Lines(string(m)) {
		matches := strings.HasPrefix(line, name+"{") || strings.HasPrefix(line, name+" ")
		for _, label := range labels {
			matches = matches && strings.Contains(line, label)
		}
		if matches {
			value, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			sum += value
		}
	}
	return sum
}

// Above returns how many events of a histogram exceeded one of its bounds.
func (m Metrics) Above(name, bound string, labels ...string) float64 {
	return m.Sum(name+"_count", labels...) - m.Sum(name+"_bucket", append([]string{`le="` + bound + `"`}, labels...)...)
}
