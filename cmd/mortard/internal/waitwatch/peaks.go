package waitwatch

import (
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

// maxPeaks is how many peaks a subject keeps. Beyond it, the latest one is replaced.
const maxPeaks = 8

// peakTable gives each of several overlapping watches the longest waits since its own start. For each subject it has
// the waits that no later one has exceeded, oldest and so longest first.
type peakTable map[waits.Subject][]peak

type peak struct {
	at              time.Duration
	waitedUs, ageUs int64
	messages        uint64
}

// add records the waits of a sample, and reports whether all of them fit.
func (t peakTable) add(held map[waits.Subject]diagnosis.HeldMessages, now time.Duration) (fits bool) {
	expired := func(p peak) bool { return now-p.at > diagnosis.MaxDuration+keepResultsFor }
	maps.DeleteFunc(t, func(_ waits.Subject, peaks []peak) bool { return expired(peaks[len(peaks)-1]) })
	fits = true
	for subject, h := range held {
		switch peaks := t[subject]; {
		case h.WaitedUs == 0:
		case peaks == nil && len(t) == waits.MaxHeld:
			fits = false
		default:
			peaks = slices.DeleteFunc(peaks, func(p peak) bool { return p.waitedUs <= h.WaitedUs || expired(p) })
			t[subject] = append(peaks[:min(len(peaks), maxPeaks-1)], peak{now, h.WaitedUs, h.AgeUs, h.Messages})
		}
	}
	return fits
}

func (t peakTable) longestSince(since time.Duration) (list []diagnosis.HeldMessages) {
	for subject, peaks := range t {
		if i := slices.IndexFunc(peaks, func(p peak) bool { return p.at >= since }); i >= 0 {
			list = append(list, diagnosis.HeldMessages{
				Subject: subject, Messages: peaks[i].messages, WaitedUs: peaks[i].waitedUs, AgeUs: peaks[i].ageUs,
			})
		}
	}
	return list
}
