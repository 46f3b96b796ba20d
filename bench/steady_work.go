package bench

import (
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// workPath serves a node's counters of background work. Unlike /metrics, it visits no partition and waits for no shard.
const workPath = "/api/v1/latency/counters"

// workKinds are the broker's names for its background work, with their titles in reports.
var workKinds = []struct{ name, title string }{
	{"writeback", "Writeback"},
	{"sweep", "Sweeps"},
	{"checkpoint", "Checkpoints"},
	{"segment_roll", "Segment rolls"},
	{"removal", "Removals"},
}

// Work is an amount of one kind of background work.
type Work struct {
	Count int64 `json:",omitempty"`
	// DiskMicros is the time during which the work had an operation in flight.
	DiskMicros int64 `json:",omitempty"`
}

// WorkByKind has background work by the broker's name for it, summed over all nodes and shards.
type WorkByKind map[string]Work

func (w WorkByKind) add(kind string, more Work) {
	w[kind] = Work{Count: w[kind].Count + more.Count, DiskMicros: w[kind].DiskMicros + more.DiskMicros}
}

// since returns the kinds that have changed since an earlier reading, and by how much.
func (w WorkByKind) since(before WorkByKind) WorkByKind {
	done := WorkByKind{}
	for kind, total := range w {
		if earlier := before[kind]; total != earlier {
			done[kind] = Work{Count: total.Count - earlier.Count, DiskMicros: total.DiskMicros - earlier.DiskMicros}
		}
	}
	return done
}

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

// newWorkLog returns a log that stays empty for a Java broker, and for a mortard without the counters if that is
// allowed.
func newWorkLog(h *host, mayLackCounters bool) (*workLog, error) {
	l := &workLog{nodes: h.daemons()}
	if !l.isAvailable() {
		return l, nil
	}
	reading, err := l.read()
	if err == nil && len(reading) == 0 {
		err = fmt.Errorf("%s has no background work: pass an older mortard as --base", workPath)
	}
	if err != nil && mayLackCounters {
		return &workLog{}, nil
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
	return errors.Join(repeatDuring(time.Second, l.sample, fn), l.sample())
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
