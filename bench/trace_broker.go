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

const flushMetric = "mortarmq_journal_flush_seconds"

var flushBucketLine = regexp.MustCompile(`(?m)^` + flushMetric + `_bucket\{.*\ble="([^"]+)".*\} (\S+)$`)

// journalReading is the state of a host's journals at one time. That of the floor is empty.
type journalReading struct {
	// flushesWithin counts the flushes that took at most so many seconds.
	flushesWithin         map[float64]float64
	flushes, flushSeconds float64
	// files includes one that is being prepared.
	files int
}

func readJournals(h *host) (journalReading, error) {
	var metrics bytes.Buffer
	for _, d := range h.daemons() {
		if err := d.Fetch("/metrics", &metrics); err != nil {
			return journalReading{}, err
		}
	}
	r := parseFlushes(metrics.Bytes())
	err := filepath.WalkDir(h.dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && strings.HasPrefix(entry.Name(), "journal-") { // other files may vanish meanwhile
			r.files++
		}
		return nil
	})
	return r, err
}

func parseFlushes(metrics []byte) journalReading {
	sums := sumMetrics(metrics)
	r := journalReading{flushesWithin: map[float64]float64{}, flushes: sums[flushMetric+"_count"],
		flushSeconds: sums[flushMetric+"_sum"]}
	for _, match := range flushBucketLine.FindAllSubmatch(metrics, -1) {
		bound, boundErr := strconv.ParseFloat(string(match[1]), 64)
		count, countErr := strconv.ParseFloat(string(match[2]), 64)
		if boundErr == nil && countErr == nil && !math.IsInf(bound, 0) {
			r.flushesWithin[bound] += count
		}
	}
	return r
}

// flushesSince returns the mean time of the flushes since an earlier reading, and the highest bound of a bucket that
// the longest exceeded, in seconds.
func (r journalReading) flushesSince(before journalReading) (mean, longestAbove float64) {
	count := r.flushes - before.flushes
	for _, bound := range slices.Sorted(maps.Keys(r.flushesWithin)) {
		if r.flushesWithin[bound]-before.flushesWithin[bound] < count {
			longestAbove = bound
		}
	}
	return (r.flushSeconds - before.flushSeconds) / max(count, 1), longestAbove
}
