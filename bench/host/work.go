package host

import (
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/repeat"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// workPath serves a node's counters of background work. Unlike /metrics, it visits no partition and waits for no shard.
const workPath = "/api/v1/latency/counters"

// workInterval is the work between two readings.
type workInterval struct {
	middle time.Time
	work   results.WorkByKind
}

// WorkLog follows the background work of a host's brokers.
type WorkLog struct {
	// nodes is empty if the brokers do not report their work.
	nodes     []*harness.Daemon
	intervals []workInterval

	last   results.WorkByKind
	lastAt time.Time
}

// NewWorkLog returns a log that stays empty for a broker other than mortard.
func NewWorkLog(h *Host) (*WorkLog, error) {
	l := &WorkLog{nodes: h.Daemons()}
	if !l.isAvailable() {
		return l, nil
	}
	reading, err := l.read()
	if err == nil && len(reading) == 0 {
		err = fmt.Errorf("%s has no background work: use mortard 0.9.0 or later", workPath)
	}
	return l, err
}

func (l *WorkLog) isAvailable() bool { return len(l.nodes) > 0 }

func (l *WorkLog) read() (results.WorkByKind, error) {
	reading := results.WorkByKind{}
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
			reading.Add(c.Kind, results.Work{Count: c.Count, DiskMicros: c.DiskMicros})
		}
	}
	return reading, nil
}

// Record reads the counters every second while fn runs, and before and after it.
func (l *WorkLog) Record(fn func() error) error {
	if !l.isAvailable() {
		return fn()
	}
	if err := l.sample(); err != nil {
		return err
	}
	return errors.Join(repeat.During(time.Second, l.sample, fn), l.sample())
}

func (l *WorkLog) sample() error {
	reading, err := l.read()
	if err != nil {
		return err
	}
	at := time.Now()
	if l.last != nil {
		l.intervals = append(l.intervals, workInterval{at.Add(-at.Sub(l.lastAt) / 2), reading.Since(l.last)})
	}
	l.last, l.lastAt = reading, at
	return nil
}

// AddTo adds the recorded work to the seconds of a turn that began then.
func (l *WorkLog) AddTo(o *results.SteadyOutcome, began time.Time) {
	o.WorkCounted = l.isAvailable()
	for _, interval := range l.intervals {
		o.SecondAt(interval.middle.Sub(began)).AddWork(interval.work)
	}
}
