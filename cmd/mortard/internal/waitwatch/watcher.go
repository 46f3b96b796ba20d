// Package waitwatch measures how long messages wait for their groups. It samples the broker only while somebody
// measures latency, so the delivery of messages does no work for it.
package waitwatch

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
)

const (
	// The gaps between samples double from minGap to maxGap and then start again, so that short waits span two samples
	// too. While nothing waits, they stay at maxGap.
	minGap = 6 * time.Millisecond
	maxGap = 32 * minGap
	// A sample pauses delivery, so a large broker takes fewer: one a second with 10,000 cursors.
	gapPerCost = 100 * time.Microsecond
	maxCostGap = 4 * time.Second
	// kafkaGap is the least time between two readings of the Kafka groups. Each partition adds kafkaGapPerPartition.
	kafkaGap             = 500 * time.Millisecond
	kafkaGapPerPartition = 400 * time.Microsecond
	sampleTimeout        = 3 * time.Second
	// keepResultsFor is how long the results outlast a watch, whose last reading may be late.
	keepResultsFor = 10 * time.Second
)

// Source is the broker that is watched.
type Source interface {
	SampleWaits(context.Context) (waits.Sample, error)
	// LedKafkaGroups returns nil on a follower.
	LedKafkaGroups(context.Context) ([]stat.KafkaGroup, error)
	ProbeEventLoops()
}

// Watcher samples a Source. Any goroutine may use it.
type Watcher struct {
	// SendWaits is the table that the listeners fill during a watch. It may be nil. Set it before the first watch.
	SendWaits *sendwait.Table

	source Source
	// now returns the uptime of the process.
	now func() time.Duration

	mu      sync.Mutex
	running bool
	until   time.Duration
	peaks   peakTable
	// completeSamples and refusedIDs count from the start of the process.
	completeSamples, refusedIDs uint64
}

// New returns an idle Watcher. uptime is the clock of Results.
func New(source Source, uptime func() time.Duration) *Watcher {
	return &Watcher{source: source, now: uptime, peaks: peakTable{}}
}

// Watch keeps sampling for at least d, or until ctx ends. All callers share the samples.
func (w *Watcher) Watch(ctx context.Context, d time.Duration) {
	w.SendWaits.Watch(d)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.until = max(w.until, w.now()+d)
	if d > 0 && !w.running {
		w.running = true
		go w.run(ctx)
	}
}

// Results returns the counts so far, and the longest wait of each subject that was seen after the uptime since. With a
// since of 0 it returns only the counts.
func (w *Watcher) Results(since time.Duration) diagnosis.WaitCounters {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := diagnosis.WaitCounters{
		Samples: w.completeSamples,
		Counts:  []waits.WaitCount{{Subject: waits.Subject{Kind: waits.DedupLimit}, Count: w.refusedIDs}},
		Sends:   w.SendWaits.Counts(),
	}
	if since > 0 {
		c.Held = w.peaks.longestSince(since)
	}
	return c
}

// series is the state that links consecutive samples.
type series struct {
	timer waitTimer
	kafka kafkaTracker
	// nextKafkaAt is when the Kafka groups are read again.
	nextKafkaAt time.Duration
	// refusedIDs is from the last sample, or nil before the first.
	refusedIDs *uint64
	gap        time.Duration
}

func (w *Watcher) run(ctx context.Context) {
	var s series
	for w.continues() {
		w.source.ProbeEventLoops()
		if ctxtime.Sleep(ctx, w.takeSample(ctx, &s)) != nil {
			return
		}
	}
	time.AfterFunc(keepResultsFor, w.dropResultsIfIdle)
}

// continues reports whether a watch is in progress, and otherwise marks the Watcher as idle.
func (w *Watcher) continues() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running = w.now() < w.until
	return w.running
}

func (w *Watcher) dropResultsIfIdle() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.now() >= w.until+keepResultsFor {
		w.peaks = peakTable{}
	}
}

// takeSample returns the time until the next sample. A sample that fails is not counted, which the report points out.
func (w *Watcher) takeSample(ctx context.Context, s *series) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	began := w.now()
	sample, err := w.source.SampleWaits(ctx)
	if err != nil {
		return maxGap
	}
	ended := w.now()
	s.gap = nextGap(s.gap, len(sample.Held) > 0)
	kafkaErr := w.addKafkaGroups(ctx, s, &sample)
	held := s.timer.observe(sample.Held, began, ended)

	w.mu.Lock()
	defer w.mu.Unlock()
	fits := w.peaks.add(held, ended)
	if fits && kafkaErr == nil && !sample.Truncated {
		w.completeSamples++
	}
	if s.refusedIDs != nil && sample.RefusedIDs > *s.refusedIDs {
		w.refusedIDs += sample.RefusedIDs - *s.refusedIDs
	}
	s.refusedIDs = new(sample.RefusedIDs)
	return max(s.gap, min(time.Duration(sample.Cost)*gapPerCost, maxCostGap))
}

func (w *Watcher) addKafkaGroups(ctx context.Context, s *series, sample *waits.Sample) error {
	if began := w.now(); began >= s.nextKafkaAt {
		groups, err := w.source.LedKafkaGroups(ctx)
		if err != nil {
			return err
		}
		native := len(sample.Held)
		partitions := s.kafka.observe(groups, sample, began, w.now())
		kept := excuseHeldConsumers(sample.Held[native:], groups, w.SendWaits.Counts())
		sample.Held = sample.Held[:native+len(kept)]
		s.nextKafkaAt = w.now() + kafkaGap + time.Duration(partitions)*kafkaGapPerPartition
	}
	s.kafka.nameBlockedGroups(sample)
	return nil
}

func nextGap(last time.Duration, somethingWaits bool) time.Duration {
	switch {
	case !somethingWaits:
		return maxGap
	case last == 0 || last == maxGap:
		return minGap
	}
	return 2 * last
}
