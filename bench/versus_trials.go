package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/internal/load"
)

const (
	// diskKey names, in Sample.Values, the bytes written per byte of payload.
	diskKey = "disk_bytes_per_payload_byte"
	// writebackDelay is longer than mortard keeps committed messages out of its segments.
	writebackDelay = 1500 * time.Millisecond
	// fillLimit ends the filling of a cached backlog on a slow broker.
	fillLimit = 10 * time.Second
)

// entrant is one system in one row.
type entrant struct {
	row     *row
	system  *system
	host    *host
	client  load.Client
	r       *runner
	newName func() string
	warmup  warmup
	// java is set if the client publishes through it.
	java *javaProducer
	// kept is a job whose topic lasts for the whole row, such as the job that reads a backlog.
	kept *load.Job
}

// trialFunc measures an entrant once.
type trialFunc func(ctx context.Context, e *entrant, s *Sample) error

// newJob returns the row's job on a new topic.
func (e *entrant) newJob(ctx context.Context) (load.Job, error) {
	job := e.row.job
	job.Topic = load.Topic{Name: e.newName(), Partitions: cmp.Or(e.row.partitions, fewPartitions)}
	job.LeadIn, job.Duration = e.r.cfg.Warmup, e.r.cfg.loadTime()
	return job, e.client.Create(ctx, job.Topic)
}

// withJob calls fn with newJob's result, and then deletes the topic.
func (e *entrant) withJob(ctx context.Context, fn func(load.Job) error) error {
	job, err := e.newJob(ctx)
	if err != nil {
		return err
	}
	return errors.Join(fn(job), e.remove(ctx, job.Topic))
}

func (e *entrant) remove(ctx context.Context, t load.Topic) error {
	if err := e.client.Delete(ctx, t); err != nil {
		return fmt.Errorf("delete topic %s: %w", t.Name, err)
	}
	if k, ok := e.host.jvm.(*jvmpeer.Kafka); ok {
		return k.AwaitDeleted(ctx, t.Name)
	}
	return nil
}

// measure runs a job, and repeats it with new groups until its timed parts add up to least. The rate in s is that of
// those parts; CPU time and counters cover everything.
func (e *entrant) measure(ctx context.Context, s *Sample, job load.Job, least time.Duration) error {
	runtime.GC() // the garbage of the previous client is not this one's cost
	stop, err := e.profileClient(s)
	if err != nil {
		return err
	}
	var progress atomic.Uint64
	var sum load.Result
	threads := readThreadTimes(e.host.pids())
	err = e.r.measure(e.host, s, progress.Load, func() error {
		for {
			job.Group = e.newName()
			res, err := e.client.Run(ctx, job, &progress)
			res.Messages, res.Elapsed = sum.Messages+res.Messages, sum.Elapsed+res.Elapsed
			sum = res
			if err != nil || sum.Elapsed >= least {
				return err
			}
		}
	})
	if err := errors.Join(err, stop()); err != nil {
		return err
	}
	s.setResult(sum)
	if s.Messages > 0 {
		busiest := readThreadTimes(e.host.pids()).busiestSince(threads)
		s.ThreadSecondsPerMillion = busiest.Seconds() / float64(s.Messages) * 1e6
	}
	return nil
}

// measureTimedPart is measure without connection setup and lead-in, which would outweigh a short turn. The job's own
// Meter runs around the measurement.
func (e *entrant) measureTimedPart(ctx context.Context, s *Sample, job load.Job) error {
	if s.Round == 1 && (e.host.jvm != nil || e.java != nil) {
		job.LeadIn += min(2*job.Duration, 5*time.Second) // a JVM may compile again for a new shape of its load
	}
	var progress atomic.Uint64
	var used cpuTime
	s.Values, job.Group = map[string]float64{}, e.newName()
	around := job.Timed
	job.Meter = func(timed func() error) error {
		runtime.GC() // the garbage of the setup
		return around(func() error {
			return withPauseProbe(ctx, s, func() (err error) {
				used, err = e.meter(s, progress.Load, timed)
				return err
			})
		})
	}
	res, err := e.client.Run(ctx, job, &progress)
	if err != nil {
		return err
	}
	s.setResult(res)
	s.CPUSecondsPerMillion = used.total.Seconds() / float64(res.Messages) * 1e6
	s.ThreadSecondsPerMillion = used.busiestThread.Seconds() / float64(res.Messages) * 1e6
	s.Overloaded = s.Overloaded || (e.row.deployed && job.Rate > 0 && s.CPU.idlePercent() < leastIdlePercent)
	return nil
}

// meter measures the timed part of a job, and returns the CPU time that the servers used for it.
func (e *entrant) meter(s *Sample, completed func() uint64, timed func() error) (used cpuTime, err error) {
	stop, err := e.profileClient(s)
	if err != nil {
		return used, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	pids := e.host.pids()
	if e.row.job.Kind != load.Publish {
		err = e.r.measure(e.host, s, completed, func() (err error) {
			used, err = cpuDuring(pids, func() error { return e.meterJava(s, timed) })
			return err
		})
		return used, err
	}
	// A stream leaves writeback behind. That of the lead-in must not count, and that of the timed part must.
	if err := e.host.awaitIdle(); err != nil {
		return used, err
	}
	return cpuDuring(pids, func() error {
		metered := func() error { return e.host.meterResources(s, func() error { return e.meterJava(s, timed) }) }
		return errors.Join(e.r.measure(e.host, s, completed, metered), e.host.awaitIdle())
	})
}

func (s *Sample) setResult(res load.Result) {
	s.MsgsPerSec, s.Overloaded = float64(res.Messages)/res.Elapsed.Seconds(), res.Overloaded
	s.MBPerSec = s.MsgsPerSec * float64(s.Size) / 1e6
	s.Latency, s.PublishLatency = poolableQuantiles(res.Latency), poolableQuantiles(res.PublishLatency)
	if s.Trace != nil {
		s.Trace.locateSlowMessages(res, s.Rate)
	}
}

// profileClient takes a CPU profile of this process, where the Go clients run, if profiles are wanted.
func (e *entrant) profileClient(s *Sample) (stop func() error, err error) {
	if !e.r.cfg.Profile {
		return func() error { return nil }, nil
	}
	f, err := os.Create(filepath.Join(e.r.cfg.Out, s.fileName()+"-client-cpu.pprof"))
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() error {
		pprof.StopCPUProfile()
		return f.Close()
	}, nil
}

func onNewTopic(ctx context.Context, e *entrant, s *Sample) error {
	return e.withJob(ctx, func(job load.Job) error {
		if job.Kind == load.Transact || e.host.isRocketMQ() { // these do not tell their timed part
			return withPauseProbe(ctx, s, func() error { return e.measure(ctx, s, job, 0) })
		}
		return e.measureTimedPart(ctx, s, job)
	})
}

func diskBytes(ctx context.Context, e *entrant, s *Sample) error {
	return e.withJob(ctx, func(job load.Job) error {
		before, err := e.host.writtenBytes()
		if err != nil {
			return err
		}
		if err := e.measure(ctx, s, job, 0); err != nil {
			return err
		}
		time.Sleep(writebackDelay)
		after, err := e.host.writtenBytes()
		s.Values = map[string]float64{diskKey: float64(after-before) / float64(s.Messages) / float64(s.Size)}
		return err
	})
}

// sustained publishes more than the kernel lets the page cache hold unwritten.
func sustained(ctx context.Context, e *entrant, s *Sample) error {
	pages, err := procValue("/proc/vmstat", "nr_dirty_threshold")
	if err != nil {
		return fmt.Errorf("%w: %w", errSkipped, err)
	}
	bytes := pages * int64(os.Getpagesize()) * 5 / 4
	if err := e.needSpace(bytes); err != nil {
		return err
	}
	return e.withJob(ctx, func(job load.Job) error {
		job.Count, job.Duration = uint64(bytes)/uint64(job.Size), 0
		return e.measure(ctx, s, job, 0)
	})
}

func (e *entrant) needSpace(bytes int64) error {
	free, err := freeBytes(e.host.dir)
	if need := bytes + bytes/2; err == nil && free < need {
		return fmt.Errorf("%w: it needs %d MiB free, and there are %d", errSkipped, need>>20, free>>20)
	}
	return err
}

// fill publishes so many bytes to the topic of job, for at most limit unless that is 0, and sets job.Count.
func (e *entrant) fill(ctx context.Context, job *load.Job, bytes int64, limit time.Duration) error {
	res, err := e.client.Run(ctx, load.Job{Kind: load.Publish, Topic: job.Topic, Size: job.Size,
		Count: uint64(max(1, bytes/int64(job.Size))), Duration: limit}, new(atomic.Uint64))
	job.Count = res.Total
	if err != nil {
		return err
	}
	return e.host.settle()
}

// cacheBacklog stores the entrant's backlog unless it has one, and reads it into the page cache. A kernel may have
// reclaimed it since the last round.
func (e *entrant) cacheBacklog(ctx context.Context) error {
	if e.kept == nil {
		if err := e.storeBacklog(ctx); err != nil {
			return err
		}
	}
	return e.readBacklog(ctx)
}

func (e *entrant) readBacklog(ctx context.Context) error {
	job := *e.kept
	job.Group = e.newName()
	_, err := e.client.Run(ctx, job, new(atomic.Uint64))
	return err
}

// storeBacklog stores the entrant's backlog. mortard's first read of it bypasses the page cache, and is done here.
func (e *entrant) storeBacklog(ctx context.Context) error {
	e.kept = e.host.backlogs[e.row.name]
	if e.kept != nil {
		return nil
	}
	job, err := e.newJob(ctx)
	if err != nil {
		return err
	}
	e.kept = &job
	if e.row.nodes > 1 {
		e.host.backlogs[e.row.name] = e.kept
	}
	bytes := e.r.cfg.Versus.BacklogBytes
	if job.Size < kib {
		bytes /= 2
	}
	if e.host.isRocketMQ() || e.row.remote {
		bytes /= 4
	}
	if err := e.fill(ctx, &job, bytes, fillLimit); err != nil || e.host.jvm != nil {
		return err
	}
	return e.readBacklog(ctx)
}

// cachedBacklog reads a backlog that has been read before. A slow broker's single pass may exceed the duration. The
// measurement is repeated if the kernel had reclaimed more than a hundredth of the backlog.
func cachedBacklog(ctx context.Context, e *entrant, s *Sample) error {
	if e.kept == nil {
		if err := e.cacheBacklog(ctx); err != nil {
			return err
		}
	}
	least := e.r.cfg.Duration / 2
	if e.r.cfg.Profile {
		least = e.r.cfg.profileTime()
	}
	before, beforeErr := e.host.readBytes()
	if err := e.measure(ctx, s, *e.kept, least); err != nil {
		return err
	}
	after, afterErr := e.host.readBytes()
	if beforeErr == nil && afterErr == nil && after-before <= int64(e.kept.Count)*int64(e.kept.Size)/100 {
		return nil
	}
	return e.measure(ctx, s, *e.kept, least)
}

func halfBacklog(v *VersusConfig) int64 { return v.BacklogBytes / 2 }

func beyondMemory(*VersusConfig) int64 { return memoryBytes() * 9 / 8 }

// firstRead reads a backlog that has just been written.
func firstRead(volume func(*VersusConfig) int64) trialFunc {
	return func(ctx context.Context, e *entrant, s *Sample) error {
		bytes := volume(&e.r.cfg.Versus)
		if err := e.needSpace(bytes); err != nil {
			return err
		}
		return e.withJob(ctx, func(job load.Job) error {
			if err := e.fill(ctx, &job, bytes, 0); err != nil {
				return err
			}
			return e.measure(ctx, s, job, 0)
		})
	}
}

// besideReaders is the quiet-topic workload on a mortard that has been warmed up.
func besideReaders(ctx context.Context, e *entrant, s *Sample) error {
	if err := e.cacheBacklog(ctx); err != nil {
		return err
	}
	stored, err := openGoTopic(ctx, e.host.mortard.addr, e.kept.Topic.Name, 1)
	if err != nil {
		return err
	}
	defer stored.close()
	b := &backlog{topic: stored, count: e.kept.Count}
	b.groups.Store(uint64(s.Round) << 32) // each round has new groups
	return errors.Join(b.measureBeside(ctx, e.r, s, e.host.mortard), e.remove(ctx, load.Topic{Name: topicName}))
}

// idleMemory measures a new mortard that has been idle for up to a second.
func idleMemory(ctx context.Context, e *entrant, s *Sample) error {
	return e.withNewBroker(ctx, s, func(m *mortardServer) error {
		time.Sleep(min(2*e.r.cfg.Duration, time.Second))
		u, err := m.usage()
		s.Values = map[string]float64{idleRSSKey: float64(u.RSS) / 1e6}
		return err
	})
}

// peakMemory publishes to a new mortard at full speed. The turns of one process would not be independent, because it
// keeps its memory.
func peakMemory(ctx context.Context, e *entrant, s *Sample) error {
	return e.withNewBroker(ctx, s, func(m *mortardServer) error {
		c := load.NewGo(load.GoOptions{Addr: m.addr, Batches: true})
		job := load.Job{Kind: load.Publish, Topic: load.Topic{Name: topicName, Partitions: fewPartitions},
			Size: s.Size, Duration: e.r.cfg.Duration}
		if err := c.Create(ctx, job.Topic); err != nil {
			return err
		}
		_, err := c.Run(ctx, job, new(atomic.Uint64))
		return err
	})
}

// withNewBroker runs fn on a broker of its own, and records that broker's peak memory.
func (e *entrant) withNewBroker(ctx context.Context, s *Sample, fn func(*mortardServer) error) error {
	r := &runner{cfg: e.r.cfg, dir: filepath.Join(e.r.dir, e.row.name), workload: Versus,
		target: &target{release: e.system.name == releaseName}}
	return errors.Join(r.withBroker(ctx, s, fn), os.RemoveAll(r.dir))
}
