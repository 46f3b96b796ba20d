package bench

import (
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/repeat"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// workPath serves a node's counters of background work. Unlike /metrics, it visits no partition and waits for no shard.
const workPath = "/api/v1/latency/counters"

// workInterval is the work between two readings.
type workInterval struct {
	middle time.Time
	work   WorkByKind
}

// workLog follows the background work of a host's brokers.
type workLog struct {
	// nodes is empty if the brokers do not report their work.
	nodes     []*harness.Daemon
	intervals []workInterval

	last   WorkByKind
	lastAt time.Time
}

// newWorkLog returns a log that stays empty for a broker other than mortard.
func newWorkLog(h *Host) (*workLog, error) {
	l := &workLog{nodes: h.daemons()}
	if !l.isAvailable() {
		return l, nil
	}
	reading, err := l.read()
	if err == nil && len(reading) == 0 {
		err = fmt.Errorf("%s has no background work: use mortard 0.9.0 or later", workPath)
	}
	return l, err
}

func (l *workLog) isAvailable() bool { return len(l.nodes) > 0 }

func (l *workLog) read() (WorkByKind, error) {
	reading := WorkByKind{}
	for _, d := range l.nodes {
		var counters struct {
			Background []struct {
				Kind       string `json:"work"`
				Count      int64  `json:"count"`
				DiskMicros int64  `json:"at_disk_us"`
			} `json:"background_work"`
		}
		if err := d.FetchJSON(workPath, &counters); err != nil {
			return nil, fmt.Errorf("read the background work: %w", err)
		}
		for _, c := range counters.Background {
			reading.add(c.Kind, Work{Count: c.Count, DiskMicros: c.DiskMicros})
		}
	}
	return reading, nil
}

// record reads the counters every second while fn runs, and before and after it.
func (l *workLog) record(fn func() error) error {
	if !l.isAvailable() {
		return fn()
	}
	if err := l.sample(); err != nil {
		return err
	}
	return errors.Join(repeat.During(time.Second, l.sample, fn), l.sample())
}

func (l *workLog) sample() error {
	reading, err := l.read()
	if err != nil {
		return err
	}
	at := time.Now()
	if l.last != nil {
		l.intervals = append(l.intervals, workInterval{at.Add(-at.Sub(l.lastAt) / 2), reading.since(l.last)})
	}
	l.last, l.lastAt = reading, at
	return nil
}

// addTo adds the recorded work to the seconds of a turn that began then.
func (l *workLog) addTo(o *SteadyOutcome, began time.Time) {
	o.WorkCounted = l.isAvailable()
	for _, interval := range l.intervals {
		o.secondAt(interval.middle.Sub(began)).addWork(interval.work)
	}
}
