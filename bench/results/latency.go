package results

import (
	"fmt"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// Quantiles summarises a histogram in microseconds.
type Quantiles struct {
	P50, P90, P99, P999, Max float64
	// Curve are points of the distribution for a chart: percentile and microseconds. It has only the percentiles with
	// 10 samples beyond them.
	Curve [][2]float64 `json:",omitempty"`
	// Histogram is the whole distribution. It lets turns be pooled.
	Histogram *Histogram `json:",omitempty"`
}

// Histogram is a histogram of nanoseconds in HdrHistogram's compressed encoding. Decoded histograms of every turn would
// enlarge the heap that the clients share.
type Histogram struct{ encoded []byte }

func (h *Histogram) decode() *hdrhistogram.Histogram {
	counts, err := hdrhistogram.Decode(h.encoded)
	if err != nil {
		panic(err) // UnmarshalText admits no such histogram
	}
	return counts
}

// MarshalText implements encoding.TextMarshaler.
func (h *Histogram) MarshalText() ([]byte, error) { return h.encoded, nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *Histogram) UnmarshalText(text []byte) (err error) {
	defer func() {
		if cause := recover(); cause != nil { // the decoder trusts the lengths in its input
			err = fmt.Errorf("a histogram is damaged: %v", cause)
		}
	}()
	if _, err := hdrhistogram.Decode(text); err != nil {
		return fmt.Errorf("a histogram is damaged: %w", err)
	}
	h.encoded = slices.Clone(text)
	return nil
}

func (q *Quantiles) latency() benchreport.Latency {
	return benchreport.Latency{Curve: q.Curve, Max: q.Max}
}

// QuantilesOf returns nil if h is empty.
func QuantilesOf(h *hdrhistogram.Histogram) *Quantiles {
	if h.TotalCount() == 0 {
		return nil
	}
	us := func(p float64) float64 { return float64(h.ValueAtQuantile(p)) / 1e3 }
	l := benchreport.Summarize(h, time.Nanosecond)
	return &Quantiles{P50: us(50), P90: us(90), P99: us(99), P999: us(99.9), Max: l.Max, Curve: l.Curve}
}

// PoolableQuantiles is quantiles with the histogram. It returns nil if h is nil or empty.
func PoolableQuantiles(h *hdrhistogram.Histogram) *Quantiles {
	if h == nil || h.TotalCount() == 0 {
		return nil
	}
	encoded, err := h.Encode(hdrhistogram.V2CompressedEncodingCookieBase)
	if err != nil {
		panic(err) // it writes only to memory
	}
	q := QuantilesOf(h)
	q.Histogram = &Histogram{encoded}
	return q
}

// Pool returns the distribution of the messages of all turns, and their number. For saved results that have no
// histograms, it returns the median of each percentile, and 0.
func Pool(turns []*Quantiles) (l benchreport.Latency, messages int64) {
	if slices.ContainsFunc(turns, func(q *Quantiles) bool { return q.Histogram == nil }) {
		var curves []benchreport.Latency
		for _, q := range turns {
			curves = append(curves, q.latency())
		}
		return benchreport.Combine(curves), 0
	}
	all := load.NewHistogram()
	for _, q := range turns {
		all.Merge(q.Histogram.decode())
	}
	return benchreport.Summarize(all, time.Nanosecond), all.TotalCount()
}
