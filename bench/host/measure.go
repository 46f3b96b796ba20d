package host

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// counted are the broker's own counters that are reported per message, by the name in the report.
var counted = []struct{ name, metric string }{
	{RoundsName, "mortarmq_shard_rounds_total"},
	{"commit syscalls", "mortarmq_commit_ring_syscalls_total"},
	{"commit SQEs", "mortarmq_commit_ring_sqes_total"},
	{"commit flushes", "mortarmq_commit_ring_flushes_total"},
	{journalBytesName, "mortarmq_commit_ring_written_bytes_total"},
	{"store syscalls", "mortarmq_store_ring_syscalls_total"},
	{"store SQEs", "mortarmq_store_ring_sqes_total"},
	{"store flushes", "mortarmq_store_ring_flushes_total"},
	{SegmentBytesName, "mortarmq_store_ring_written_bytes_total"},
	{"store bytes read", "mortarmq_store_ring_read_bytes_total"},
	{sendfileBytesName, `mortarmq_network_path_bytes_total{path="sendfile"}`},
	{allocationsName, "go_memstats_mallocs_total"},
	{"bytes allocated", "go_memstats_alloc_bytes_total"},
	{CollectionsName, "go_gc_duration_seconds_count"},
}

// Keys of Sample.PerMessage.
const (
	RoundsName        = "rounds"
	allocationsName   = "allocations"
	CollectionsName   = "garbage collections"
	sendfileBytesName = "sendfile bytes"
	journalBytesName  = "commit bytes written"
	SegmentBytesName  = "store bytes written"
)

// Names of the two counters that the kernel keeps (proc(5), status): threads that went to sleep, threads that were
// preempted.
const (
	sleepsName    = "voluntary switches"
	preemptedName = "involuntary switches"
)

// reading is everything that is read before and after a measurement.
type reading struct {
	broker   harness.Usage
	self     harness.Usage
	busy     float64 // seconds of all processors that somebody used
	idle     float64
	stolen   float64
	counters map[string]float64 // by counted.name
	shards   int                // of each broker
}

func (h *Host) takeReading() (*reading, error) {
	c := &reading{counters: map[string]float64{}}
	var err error
	c.broker, err = h.Usage()
	if err != nil {
		return nil, err
	}
	c.self, err = harness.ReadUsage(os.Getpid())
	if err != nil {
		return nil, err
	}
	c.busy, c.idle, c.stolen, err = machine.Times()
	if err != nil {
		return nil, err
	}
	for _, d := range h.Daemons() {
		if err := c.addCounters(d); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (c *reading) addCounters(d *harness.Daemon) error {
	var text bytes.Buffer
	if err := d.Fetch("/metrics", &text); err != nil {
		return fmt.Errorf("the broker's counters: %w", err)
	}
	c.shards = bytes.Count(text.Bytes(), []byte("\nmortarmq_shard_rounds_total{"))
	sums := sumMetrics(text.Bytes())
	for _, k := range counted {
		if v, ok := sums[k.metric]; ok {
			c.counters[k.name] += v
		}
	}
	sleeps, preempted, err := machine.Switches(d.PID())
	if err != nil {
		return err
	}
	c.counters[sleepsName] += float64(sleeps)
	c.counters[preemptedName] += float64(preempted)
	return nil
}

// sumMetrics adds up the samples of each metric of a Prometheus text over its labels, except for the label path.
func sumMetrics(text []byte) map[string]float64 {
	sums := map[string]float64{}
	for line := range bytes.Lines(text) {
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		at := bytes.LastIndexByte(bytes.TrimRight(line, "\n"), ' ')
		if at < 0 {
			continue
		}
		v, err := strconv.ParseFloat(strings.TrimSpace(string(line[at:])), 64)
		if err != nil {
			continue
		}
		name, labels, _ := bytes.Cut(line[:at], []byte("{"))
		if bytes.HasPrefix(labels, []byte("path=")) {
			name = line[:at]
		}
		sums[string(name)] += v
	}
	return sums
}

// between fills in what happened between two readings.
func between(s *results.Sample, a, b *reading) {
	sec := func(x, y time.Duration) float64 { return max(0, (y - x).Seconds()) }
	c := &results.CPUSplit{
		BrokerUser: sec(a.broker.User, b.broker.User), BrokerSystem: sec(a.broker.System, b.broker.System),
		GeneratorUser: sec(a.self.User, b.self.User), GeneratorSystem: sec(a.self.System, b.self.System),
		Idle: max(0, b.idle-a.idle), Stolen: max(0, b.stolen-a.stolen),
	}
	c.Other = max(0, b.busy-a.busy-c.BrokerUser-c.BrokerSystem-c.GeneratorUser-c.GeneratorSystem)
	s.CPU = c
	s.PeakRSSBytes, s.Shards = b.broker.PeakRSS, b.shards
	if s.Messages == 0 {
		return
	}
	s.CPUSecondsPerMillion = (c.BrokerUser + c.BrokerSystem) / float64(s.Messages) * 1e6
	for name, v := range b.counters {
		if s.PerMessage == nil {
			s.PerMessage = map[string]float64{}
		}
		s.PerMessage[name] = (v - a.counters[name]) / float64(s.Messages)
	}
}

// Measure runs fn, and records what it completed and what that cost.
func (h *Host) Measure(s *results.Sample, completed func() uint64, fn func() error) error {
	before, err := h.takeReading()
	if err != nil {
		return err
	}
	had, began := completed(), time.Now()
	if err := fn(); err != nil {
		return err
	}
	elapsed := time.Since(began).Seconds()
	after, err := h.takeReading()
	if err != nil {
		return err
	}
	s.Messages, s.Seconds = completed()-had, elapsed
	s.MsgsPerSec = float64(s.Messages) / elapsed
	s.MBPerSec = s.MsgsPerSec * float64(s.Size) / 1e6
	between(s, before, after)
	return nil
}

// MeasureMachine is Host.measure without a broker.
func MeasureMachine(s *results.Sample, completed func() uint64, fn func() error) error {
	return new(Host).Measure(s, completed, fn)
}
