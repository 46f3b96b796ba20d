package bench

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

// journalReading is the state of a host's journals at one time. That of the floor is empty.
type journalReading struct {
	flushes, publishes histogramReading
	// files includes one that is being prepared.
	files int
}

// readJournals reads the brokers' metrics, and counts their journal files.
func (h *Host) readJournals() (journalReading, error) {
	var metrics bytes.Buffer
	for _, d := range h.daemons() {
		if err := d.Fetch("/metrics", &metrics); err != nil {
			return journalReading{}, err
		}
	}
	r := journalReading{
		flushes:   parseHistogram(metrics.Bytes(), flushMetric),
		publishes: parseHistogram(metrics.Bytes(), publishMetric),
	}
	err := filepath.WalkDir(h.dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && strings.HasPrefix(entry.Name(), "journal-") { // other files may vanish meanwhile
			r.files++
		}
		return nil
	})
	return r, err
}

// histogramReading is a histogram of durations, summed over its labels.
type histogramReading struct {
	// countWithin counts the events that took at most so many seconds.
	countWithin    map[float64]float64
	count, seconds float64
}

func parseHistogram(metrics []byte, name string) histogramReading {
	sums := sumMetrics(metrics)
	r := histogramReading{countWithin: map[float64]float64{}, count: sums[name+"_count"], seconds: sums[name+"_sum"]}
	bucketLine := regexp.MustCompile(`(?m)^` + name + `_bucket\{.*\ble="([^"]+)".*\} (\S+)$`)
	for _, match := range bucketLine.FindAllSubmatch(metrics, -1) {
		bound, boundErr := strconv.ParseFloat(string(match[1]), 64)
		count, countErr := strconv.ParseFloat(string(match[2]), 64)
		if boundErr == nil && countErr == nil && !math.IsInf(bound, 0) {
			r.countWithin[bound] += count
		}
	}
	return r
}

// since returns the mean time of the events since an earlier reading, and the highest bound of a bucket that the
// longest exceeded, in seconds.
func (r histogramReading) since(before histogramReading) (mean, longestAbove float64) {
	count := r.count - before.count
	for _, bound := range slices.Sorted(maps.Keys(r.countWithin)) {
		if r.countWithin[bound]-before.countWithin[bound] < count {
			longestAbove = bound
		}
	}
	return (r.seconds - before.seconds) / max(count, 1), longestAbove
}
