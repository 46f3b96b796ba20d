package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

const (
	compactionName  = "compaction"
	compactionTopic = "changelog"
	compactionSize  = 100
	// There are ten times Config.CatchupMessages updates, of a hundredth as many keys.
	updatesPerKey = 100
	// The probe publishes to another topic at probeRate per second, in runs of probeRun.
	probeRate = 5000
	probeRun  = 250 * time.Millisecond
	// compactionSegment is the broker's default segment_max_bytes.
	compactionSegment = 64 << 20
	// settledAfter is how long the files must have kept their size. Removing one takes two checkpoints of 30 s.
	settledAfter = 75 * time.Second

	diskRatioKey    = "disk_over_allowance"
	probeRatioKey   = "p99_during_over_before"
	probeDuringKey  = "p99_during_ms"
	probeBeforeKey  = "p99_before_ms"
	compactionKey   = "compaction_s"
	diskBytesKey    = "disk_mb"
	uncompactedName = "mortarmq_topic_uncompacted_bytes"
)

func (l *caseList) compactionCases() {
	l.list = append(l.list, benchCase{
		workload: compactionName, system: mortardName, durable: true, size: compactionSize, alone: compaction,
	})
}

func compactionGoals() []goal {
	of := func(key string) func(*medians) (float64, bool) {
		return func(m *medians) (float64, bool) {
			return m.of(compactionName, "", mortardName, compactionSize, value(key)), !m.bad
		}
	}
	return []goal{
		{what: "compaction: disk / (3 x survivors + a segment)", bound: 1, most: true, value: of(diskRatioKey)},
		{what: "compaction: publish p99 during / before", bound: 1.5, most: true, value: of(probeRatioKey)},
	}
}

// compaction fills one partition with updates and then has it compacted. It measures the latency of another topic's
// publishes before and during the passes, and the size of the segments once nothing changes any more.
func compaction(ctx context.Context, r *runner, s *Sample) error {
	return r.withBroker(ctx, s, func(m *mortardServer) error {
		t, err := openGoTopic(ctx, m.addr, compactionTopic, 1)
		if err != nil {
			return err
		}
		defer t.close()
		updates := uint64(10 * r.cfg.CatchupMessages)
		keys := max(updates/updatesPerKey, 1)
		// The keys are in no order, so that most survivors are alone in their batches.
		key := func(dst []byte, n uint64) []byte { return findKey(dst, n*0x9E3779B97F4A7C15>>20%keys) }
		g, err := t.sender(ctx, s, key)
		if err != nil {
			return err
		}
		if err := r.measure(m, s, g.Completed, func() error { return g.Run(updates, nil) }); err != nil {
			return err
		}
		s.Values, err = probeCompaction(ctx, m, t, r.cfg.Duration)
		if err != nil {
			return err
		}
		stored, err := settledSegments(ctx, m, r.cfg.Duration)
		survivors := keys * uint64(len(findKey(nil, keys-1))+s.Size)
		s.Values[diskBytesKey] = float64(stored) / 1e6
		s.Values[diskRatioKey] = float64(stored) / float64(3*survivors+compactionSegment)
		return err
	})
}

// probeCompaction turns compaction on, and returns when the topic has no uncompacted messages.
func probeCompaction(ctx context.Context, m *mortardServer, t *goTopic, quiet time.Duration) (
	map[string]float64, error,
) {
	other, err := openGoTopic(ctx, m.addr, topicName, 1)
	if err != nil {
		return nil, err
	}
	defer other.close()
	before, during := newHist(), newHist()
	producer := uint64(0)
	probe := func(then func(*Publisher)) error {
		producer++
		p, err := NewPublisher(PublisherOptions{
			Addr: m.addr, TopicID: other.id, Partitions: []uint16{0}, ProducerID: producer, ValueBytes: compactionSize,
			Window: maxWindow,
		})
		if err != nil {
			return err
		}
		defer p.Close()
		defer then(p)
		return p.RunRated(ctx, probeRate, 0, uint64(probeRate*probeRun.Seconds()))
	}
	// The first half lets the writeback of the updates end. Both outlast the 10 s in which they cannot be compacted.
	if quiet >= time.Second {
		quiet = max(quiet, 6*time.Second)
	}
	for began := now(); err == nil && (now()-began < int64(2*quiet) || before.TotalCount() == 0); {
		err = probe(func(p *Publisher) {
			if now()-began >= int64(quiet) {
				before.Merge(p.Latency())
			}
		})
	}
	if err == nil {
		err = t.c.UpdateTopic(ctx, t.name, []byte(`{"compact":true,"compact_max_lag_ms":1}`))
	}
	// A pass is running from when the broker has sampled the topic's size until nothing is left of that.
	var metrics map[string]float64
	for began := now(); err == nil; {
		running := metrics[uncompactedName] > 0
		if !running && metrics["mortarmq_topic_compaction_passes_total"] > 0 {
			seconds := float64(during.TotalCount()) / probeRate
			if during.TotalCount() == 0 {
				return map[string]float64{compactionKey: seconds}, nil // it was too short to measure
			}
			with, without := quantiles(during).P99/1000, quantiles(before).P99/1000
			return map[string]float64{
				compactionKey: seconds, probeDuringKey: with, probeBeforeKey: without, probeRatioKey: with / without,
			}, nil
		}
		if now()-began > int64(10*time.Minute) {
			return nil, errors.New("the topic was not compacted within ten minutes")
		}
		var text bytes.Buffer
		err = errors.Join(probe(func(p *Publisher) {
			if running {
				during.Merge(p.Latency())
			}
		}), m.nodes[0].Fetch("/metrics", &text))
		metrics = sumMetrics(text.Bytes())
	}
	return nil, err
}

// settledSegments deletes the probe's topic, and returns the size of all segments once it has stopped changing.
func settledSegments(ctx context.Context, m *mortardServer, duration time.Duration) (size int64, err error) {
	c, err := client.Dial(ctx, m.addr)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if err := c.DeleteTopic(ctx, topicName); err != nil {
		return 0, err
	}
	wait := settledAfter
	if duration < time.Second { // a smoke test
		wait = duration
	}
	for since := now(); now()-since < int64(wait) && ctx.Err() == nil; time.Sleep(wait / 50) {
		if latest, err := segmentBytes(m.nodes[0].DataDir); err != nil {
			return 0, fmt.Errorf("measuring the segments: %w", err)
		} else if latest != size {
			size, since = latest, now()
		}
	}
	return size, ctx.Err()
}

func segmentBytes(dir string) (total int64, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil && filepath.Ext(path) == ".mqs" && strings.Contains(path, "/topics/") {
			if info, err = d.Info(); err == nil {
				total += info.Size()
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // it was removed meanwhile
			return nil
		}
		return err
	})
	return total, err
}
