package stat

import (
	"math/bits"
	"sync/atomic"
	"time"
)

const (
	// Buckets is the number of bounded buckets in a Histogram. Their bounds run from 25 µs to 13.1 s, and each is at
	// most a quarter above the one before.
	Buckets = 1 + doublings*BucketsPerDoubling
	// BucketsPerDoubling is the number of equal buckets between a bound and its double.
	BucketsPerDoubling = 4

	doublings  = 19
	firstBound = 25 * time.Microsecond
	// firstWidth is the width of the buckets just above firstBound.
	firstWidth = firstBound / BucketsPerDoubling
)

// Bound returns the longest duration that bucket i counts.
func Bound(i int) time.Duration {
	return (firstBound + time.Duration(i%BucketsPerDoubling)*firstWidth) << (i / BucketsPerDoubling)
}

// bucketOf returns the bucket that counts d, or Buckets if d exceeds every bound.
func bucketOf(d time.Duration) int {
	if d <= firstBound {
		return 0
	}
	doubling := bits.Len64(uint64((d-1)/firstBound)) - 1
	step := int(((d-1)>>doubling - firstBound) / firstWidth)
	return min(1+doubling*BucketsPerDoubling+step, Buckets)
}

// Histogram counts durations without locks or allocation. The zero value is empty.
type Histogram struct {
	counts [Buckets + 1]atomic.Uint64
	micros atomic.Uint64 // a sum of nanoseconds would overflow within weeks under load
}

// Add counts n events that each took d.
func (h *Histogram) Add(d time.Duration, n uint32) {
	if n == 0 {
		return
	}
	d = max(d, 1)
	h.counts[bucketOf(d)].Add(uint64(n))
	h.micros.Add((uint64(d)*uint64(n) + 500) / 1000)
}

// Load returns the current counts. A nil Histogram is empty.
func (h *Histogram) Load() (d Distribution) {
	if h == nil {
		return d
	}
	for i := range h.counts {
		d.Counts[i] = h.counts[i].Load()
	}
	d.Micros = h.micros.Load()
	return d
}

// Distribution is a copy of a Histogram.
type Distribution struct {
	// Counts is not cumulative. Its last element counts what exceeds every bound.
	Counts [Buckets + 1]uint64 `json:"counts"`
	// Micros is the sum of all durations, in microseconds.
	Micros uint64 `json:"sum_us"`
}

// Count returns the number of events.
func (d Distribution) Count() (n uint64) {
	for _, c := range d.Counts {
		n += c
	}
	return n
}

// Plus returns the events of both distributions.
func (d Distribution) Plus(other Distribution) Distribution {
	for i, c := range other.Counts {
		d.Counts[i] += c
	}
	d.Micros += other.Micros
	return d
}

// Since returns the events that were added after an earlier copy of the same histogram.
func (d Distribution) Since(earlier Distribution) Distribution {
	for i, c := range earlier.Counts {
		d.Counts[i] -= c
	}
	d.Micros -= earlier.Micros
	return d
}

// Quantile estimates the q-quantile by linear interpolation within its bucket, as Prometheus does. It returns 0 if
// there are no events, and at most the last bound.
func (d Distribution) Quantile(q float64) time.Duration {
	rank, low := q*float64(d.Count()), time.Duration(0)
	if rank == 0 {
		return 0
	}
	for i, c := range d.Counts[:Buckets] {
		if rank <= float64(c) {
			return low + time.Duration(float64(Bound(i)-low)*rank/float64(c))
		}
		rank, low = rank-float64(c), Bound(i)
	}
	return low
}

// CountAbove returns a lower bound of the number of events that took longer than limit.
func (d Distribution) CountAbove(limit time.Duration) (n uint64) {
	for i, c := range d.Counts[1:] {
		if Bound(i) >= limit {
			n += c
		}
	}
	return n
}

// TimeAbove returns a lower bound of the total duration of the events that took longer than limit.
func (d Distribution) TimeAbove(limit time.Duration) (total time.Duration) {
	for i, c := range d.Counts[1:] {
		if low := Bound(i); low >= limit {
			total += low * time.Duration(c)
		}
	}
	return total
}
