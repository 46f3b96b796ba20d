package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/gofrs/flock"
)

// LockPath is locked during a run, so that two runs on one machine follow one another.
const LockPath = "/tmp/mortarmq-bench.lock"

// sampleEvery is the distance of the points of a throughput curve.
const sampleEvery = 100 * time.Millisecond

// errSkipped is returned by a case that can't run on this machine.
var errSkipped = errors.New("skipped")

// Sample is the result of one case in one round. Times are seconds, latencies microseconds.
type Sample struct {
	Workload string
	// Variant tells cases of a workload apart: the number of partitions, of members, of bytes stored.
	Variant string `json:",omitempty"`
	// System is what was measured: mortard, a peer's name, or "machine".
	System string
	// Durable says that a publish is answered when it was flushed to disk, on a majority of the nodes.
	Durable bool
	Size    int // bytes
	Round   int
	Tool    string `json:",omitempty"` // what measured a limit
	// Rate, in messages per second, and WarmupSeconds are the settings of a fixed-rate end-to-end run.
	Rate          float64 `json:",omitempty"`
	WarmupSeconds float64 `json:",omitempty"`
	// Unsteady says that a warm-up of the Versus workload ended before the broker had stopped getting faster.
	Unsteady bool `json:",omitempty"`
	// Overloaded says that a fixed rate of the Versus workload was too high: a queue grew, or no CPU time was left.
	Overloaded bool `json:",omitempty"`
	// BusyDisk says that a latency turn of the Versus workload began before the disk was quiet.
	BusyDisk bool `json:",omitempty"`
	// Pauses are those of the machine during a turn of the Versus workload at a fixed rate.
	Pauses *Pauses `json:",omitempty"`
	// Trace is set in the turns of the traced row.
	Trace *Trace `json:",omitempty"`
	// Steady is set in the turns of the steady rows.
	Steady *SteadyOutcome `json:",omitempty"`
	// Fault is set in the turns of FaultRows.
	Fault *FaultOutcome `json:",omitempty"`

	Messages     uint64  `json:",omitempty"`
	Seconds      float64 `json:",omitempty"`
	MsgsPerSec   float64 `json:",omitempty"`
	MBPerSec     float64 `json:",omitempty"` // of values, 10^6 bytes
	DrainSeconds float64 `json:",omitempty"` // from SIGTERM until mortard had everything in segments and was gone
	// SustainedMsgsPerSec counts the drain as part of the run.
	SustainedMsgsPerSec float64 `json:",omitempty"`
	StartSeconds        float64 `json:",omitempty"` // from the start of the process until it served

	Latency        *Quantiles `json:",omitempty"`
	DeliverLatency *Quantiles `json:",omitempty"`
	PublishLatency *Quantiles `json:",omitempty"`

	// CPUSecondsPerMillion is the servers' CPU time per million messages: mortard's from the first measured message until
	// its exit, segments included, a peer's until the last message.
	CPUSecondsPerMillion float64 `json:",omitempty"`
	PeakRSSBytes         int64   `json:",omitempty"`
	Retried              uint64  `json:",omitempty"`
	// ThreadSecondsPerMillion is the CPU time per million messages of the servers' busiest thread.
	ThreadSecondsPerMillion float64 `json:",omitempty"`
	// Shards is the number of shards of each mortard.
	Shards int `json:",omitempty"`

	CPU *CPUSplit `json:",omitempty"`
	// PerMessage are the broker's own counters during the measurement, per message.
	PerMessage map[string]float64 `json:",omitempty"`
	Values     map[string]float64 `json:",omitempty"`
	// PerSecond is the throughput over time, one point per sampleEvery.
	PerSecond []float64 `json:",omitempty"`
	// Timeline is the course of a long run.
	Timeline []Moment `json:",omitempty"`
	// Stalls are the indexes, from 0, of the publishes that were slow in every broker of the stalls workload.
	Stalls []int `json:",omitempty"`

	cpuAtStart time.Duration
	target     *target
}

func (s *Sample) setLimit(l *diskLimit) {
	s.Tool, s.MsgsPerSec, s.MBPerSec = l.Tool, l.PerSec, l.MBps
	lat := l.Latency
	s.Latency = &lat
}

// Name is the case that was measured, without the system.
func (s *Sample) Name() string {
	g := group{workload: s.Workload, variant: s.Variant, size: s.Size}
	return g.name()
}

// Allocations returns how many objects mortard allocated per message during the measurement; false where that was not
// counted.
func (s *Sample) Allocations() (perMessage float64, ok bool) {
	perMessage, ok = s.PerMessage[allocationsName]
	return perMessage, ok
}

// fileName is the beginning of the names of files about this sample.
func (s *Sample) fileName() string {
	parts := []string{s.Workload}
	if s.Variant != "" {
		parts = append(parts, strings.ReplaceAll(s.Variant, " ", ""))
	}
	if s.System != mortardName {
		parts = append(parts, s.System)
	}
	return strings.Join(append(parts, sizeName(s.Size), fmt.Sprint(s.Round)), "-")
}

// runner carries a run's settings and its scratch directory.
type runner struct {
	cfg  *Config
	dir  string
	log  io.Writer
	kept map[*target]server // slow starters of this round
	// workload and target, which may be nil, are those of the present case.
	workload string
	target   *target
	// profiles of all cases so far.
	profiles []profiles
}

// Run measures everything that cfg asks for and returns the samples in the order in which they were taken. Progress goes
// to log. It holds the machine's benchmark lock meanwhile.
func Run(ctx context.Context, cfg *Config, log io.Writer) ([]Sample, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := cfg.checkPeers(); err != nil {
		return nil, err
	}
	unlock, err := lock(ctx, cfg.lockPath, log)
	if err != nil {
		return nil, err
	}
	defer unlock()
	dir, err := os.MkdirTemp(cfg.Dir, "mortarmq-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	ctx, stop := watchFreeSpace(ctx, cfg.Dir, freeBytes)
	defer stop()
	preciseTimers()
	r := &runner{cfg: cfg, dir: dir, log: log, kept: map[*target]server{}}
	defer r.endKept()
	var samples []Sample
	if slices.Contains(cfg.Workloads, Versus) {
		samples, err = r.runVersus(ctx)
	}
	more, moreErr := r.rounds(ctx, cfg.cases())
	samples, err = append(samples, more...), errors.Join(err, moreErr)
	if ctx.Err() != nil { // any other error may be its consequence
		err = context.Cause(ctx)
	}
	if len(r.profiles) > 0 {
		err = errors.Join(err, summarise(cfg.Mortard, cfg.Out, r.profiles))
	}
	return samples, err
}

// reserveBytes is the free space at which a run ends. A broker on a full disk would make its clients wait.
const reserveBytes = 512 << 20

// watchFreeSpace returns a context that ends, with that as its cause, when dir's file system is nearly full.
func watchFreeSpace(ctx context.Context, dir string, free func(string) (int64, error)) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	check := func() {
		if n, err := free(dir); err == nil && n < reserveBytes {
			cancel(fmt.Errorf("the disk is nearly full: %s had %d MiB left; "+
				"free about 10 GB, or choose another directory with DIR= or --dir", dir, n>>20))
		}
	}
	check()
	go func() {
		for ctx.Err() == nil {
			time.Sleep(sampleEvery)
			check()
		}
	}()
	return ctx, func() { cancel(nil) }
}

func (r *runner) rounds(ctx context.Context, cases []benchCase) (samples []Sample, err error) {
	for round := 1; round <= r.cfg.Rounds; round++ {
		if round > 1 {
			cases = rotated(cases)
		}
		for i := range cases {
			c := &cases[i]
			s := Sample{Workload: c.workload, Variant: c.variant, System: c.system, Durable: c.durable, Size: c.size, Round: round, target: c.target}
			fmt.Fprintf(r.log, "round %d/%d  case %2d/%d  %s ... ", round, r.cfg.Rounds, i+1, len(cases), c)
			began := now()
			err := r.runCase(ctx, c, &s)
			if i+1 == len(cases) || cases[i+1].target != c.target {
				err = errors.Join(err, r.leave(c.target))
			}
			if errors.Is(err, errSkipped) {
				fmt.Fprintln(r.log, err)
				continue
			}
			if err != nil {
				fmt.Fprintln(r.log, "failed")
				return samples, fmt.Errorf("%s, round %d: %w", c, round, err)
			}
			fmt.Fprintf(r.log, "%s  (took %.1f s)\n", s.brief(), float64(now()-began)/1e9)
			samples = append(samples, s)
		}
		r.endKept()
	}
	return samples, nil
}

// rotated has another system begin wherever several take turns: whoever follows somebody else finds the disk as that has left it.
func rotated(cases []benchCase) []benchCase {
	var list []benchCase
	for len(cases) > 0 {
		first, all := 0, 0 // how many cases the first system has, and all together
		for all < len(cases) && cases[all].comparedWith(&cases[0]) {
			if first == all && cases[all].system == cases[0].system {
				first++
			}
			all++
		}
		list = append(append(list, cases[first:all]...), cases[:first]...)
		cases = cases[all:]
	}
	return list
}

// comparedWith says whether systems take turns in the two cases. Clusters do so after all their cases: starting one takes long.
func (c *benchCase) comparedWith(other *benchCase) bool {
	return c.workload == other.workload && (c.workload == "cluster" || (c.variant == other.variant && c.size == other.size))
}

func (r *runner) runCase(ctx context.Context, c *benchCase, s *Sample) error {
	r.workload, r.target = c.workload, c.target
	err := os.RemoveAll(r.dataDir())
	if err == nil {
		if c.alone != nil {
			err = c.alone(ctx, r, s)
		} else {
			err = r.runOn(ctx, c, s)
		}
	}
	return errors.Join(err, os.RemoveAll(r.dataDir()))
}

// runOn runs a case on a server that is started for it, or kept from an earlier case of the round.
func (r *runner) runOn(ctx context.Context, c *benchCase, s *Sample) error {
	srv := r.kept[c.target]
	if p, ok := srv.(*peerServer); ok {
		p.signal(syscall.SIGCONT)
	}
	if srv == nil {
		var err error
		if srv, err = c.target.open(ctx, r, s); err != nil {
			return err
		}
		if c.target.slow {
			r.kept[c.target] = srv
		}
	}
	if c.target.slow {
		return c.load(ctx, r, s, srv)
	}
	defer srv.kill() // a no-op after close
	if err := c.load(ctx, r, s, srv); err != nil {
		return errors.Join(err, crashed(srv))
	}
	return srv.close(s)
}

// leave is called when another target's turn begins: a kept server of one node waits for its next case, a cluster, whose
// nodes would take a pause for failures of one another, ends.
func (r *runner) leave(t *target) error {
	srv, ok := r.kept[t].(*peerServer)
	if !ok {
		return nil
	}
	if t.nodes == 1 {
		srv.signal(syscall.SIGSTOP)
		return nil
	}
	delete(r.kept, t)
	return srv.close(nil)
}

// endKept ends the kept servers. Their data is thrown away, so how they end does not matter.
func (r *runner) endKept() {
	for t, srv := range r.kept {
		if p, ok := srv.(*peerServer); ok {
			p.signal(syscall.SIGCONT)
		}
		srv.kill()
		delete(r.kept, t)
	}
}

// crashed tells of brokers that ended by themselves.
func crashed(srv server) error {
	var errs []error
	for _, d := range srv.daemons() {
		errs = append(errs, d.Crashed())
	}
	return errors.Join(errs...)
}

const dataDirName = "data"

func (r *runner) dataDir() string { return filepath.Join(r.dir, dataDirName) }

// lock waits for the exclusive lock on path; the file stays.
func lock(ctx context.Context, path string, log io.Writer) (unlock func(), err error) {
	l := flock.New(path, flock.SetPermissions(0o666))
	locked, err := l.TryLock()
	if err == nil && !locked {
		fmt.Fprintf(log, "another benchmark holds %s: waiting\n", path)
		_, err = l.TryLockContext(ctx, sampleEvery)
	}
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return func() { _ = l.Unlock() }, nil
}
