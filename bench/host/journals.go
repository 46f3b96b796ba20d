package host

import (
	"bytes"
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	flushMetric   = "mortarmq_journal_flush_seconds"
	publishMetric = "mortarmq_publish_latency_seconds"
)

// JournalReading is the state of a host's journals at one time. That of the floor is empty.
type JournalReading struct {
	Flushes, Publishes HistogramReading
	// Files includes one that is being prepared.
	Files int
}

// ReadJournals reads the brokers' metrics, and counts their journal files.
func (h *Host) ReadJournals() (JournalReading, error) {
	var metrics bytes.Buffer
	for _, d := range h.Daemons() {
		if err := d.Fetch("/metrics", &metrics); err != nil {
			return JournalReading{}, err
		}
	}
	r := JournalReading{
		Flushes:   parseHistogram(metrics.Bytes(), flushMetric),
		Publishes: parseHistogram(metrics.Bytes(), publishMetric),
	}
	err := filepath.WalkDir(h.Dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && strings.HasPrefix(entry.Name(), "journal-") { // other files may vanish meanwhile
			r.Files++
		}
		return nil
	})
	return r, err
}

// HistogramReading is a histogram of durations, summed over its labels.
type HistogramReading struct {
	// CountWithin counts the events that took at most so many seconds.
	CountWithin    map[float64]float64
	count, seconds float64
}

func parseHistogram(metrics []byte, name string) HistogramReading {
	sums := sumMetrics(metrics)
	r := HistogramReading{CountWithin: map[float64]float64{}, count: sums[name+"_count"], seconds: sums[name+"_sum"]}
	bucketLine := regexp.MustCompile(`(?m)^` + name + `_bucket\{.*\ble="([^"]+)".*\} (\S+)$`)
	for _, match := range bucketLine.FindAllSubmatch(metrics, -1) {
		bound, boundErr := strconv.ParseFloat(string(match[1]), 64)
		count, countErr := strconv.ParseFloat(string(match[2]), 64)
		if boundErr == nil && countErr == nil && !math.IsInf(bound, 0) {
			r.CountWithin[bound] += count
		}
	}
	return r
}

// Since returns the mean time of the events since an earlier reading, and the highest bound of a bucket that the
// longest exceeded, in seconds.
func (r HistogramReading) Since(before HistogramReading) (mean, longestAbove float64) {
	count := r.count - before.count
	for _, bound := range slices.Sorted(maps.Keys(r.CountWithin)) {
		if r.CountWithin[bound]-before.CountWithin[bound] < count {
			longestAbove = bound
		}
	}
	return (r.seconds - before.seconds) / max(count, 1), longestAbove
}
