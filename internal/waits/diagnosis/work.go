package diagnosis

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	// Work is to blame only if the flushes that met it hold minWorkShare of the time in slow flushes, were slow
	// minWorkRisk times as often as the others, and would be so by coincidence with a chance of at most maxWorkChance.
	minWorkShare  = 0.5
	minWorkRisk   = 4
	maxWorkChance = 0.01
	// Work that more than maxUsualShare of all flushes meet leaves too few to compare with.
	maxUsualShare = 0.75
	// The disk is slow by itself if maxSlowShareWithoutWork of the other flushes are slow too.
	maxSlowShareWithoutWork = 0.1
)

const (
	fasterDiskRemedy = "A disk with more IOPS and throughput also helps, as do shards on further devices."
	otherWorkRemedy  = "Check the disk's limits, and whether other programs use it."
)

// workKinds has, by the name of a kind of work, what a summary calls it and what to do about it.
var workKinds = map[string]struct{ phrase, remedy string }{
	stat.WorkWriteback.String(): {"writeback to segments",
		"Publish to fewer partitions, or compress batches. " + fasterDiskRemedy},
	stat.WorkSweep.String(): {"a sweep of segment files",
		"Publish to fewer partitions, since a sweep flushes a file for each. " + fasterDiskRemedy},
	stat.WorkCheckpoint.String(): {"a checkpoint",
		"Delete unused topics and groups, since checkpoints grow with them. " + fasterDiskRemedy},
	stat.WorkSegmentRoll.String(): {"the creation of segments",
		"Raise segment_max_bytes, or publish to fewer partitions. With new partitions, this ends once each has a file."},
	stat.WorkRemoval.String(): {"the removal of files",
		"Keep over 2 GiB free, so that files are freed gradually. Mount the file system without discard, " +
			"and run fstrim at quiet times. Delete large topics at quiet times too."},
}

// WorkCounters sums up one kind of background work over a node's shards.
type WorkCounters struct {
	Work     string `json:"work" doc:"writeback, sweep, checkpoint, segment_roll or removal; more may follow"`
	Count    uint64 `json:"count" doc:"The passes, sweeps, checkpoints, new segments or removed files"`
	AtDiskUs int64  `json:"at_disk_us" doc:"The time with an operation in flight at the disk, summed over the shards"`

	Flush stat.Distribution `json:"flush" doc:"The sampled flushes that met this work"`
}

// NodeWork describes one kind of background work of a node in an interval.
type NodeWork struct {
	Work     string  `json:"work" doc:"writeback, sweep, checkpoint, segment_roll or removal; more may follow"`
	Count    uint64  `json:"count" doc:"The passes, sweeps, checkpoints, new segments or removed files"`
	AtDiskMs float64 `json:"at_disk_ms" doc:"The time with an operation in flight at the disk, summed over the shards"`

	FlushesPercent     float64 `json:"flushes_percent" doc:"The share of all flushes that met this work"`
	SlowFlushesPercent float64 `json:"slow_flushes_percent" doc:"The share of the flushes above the target that did"`
}

// workInterval is one kind of background work between two readings.
type workInterval struct {
	name   string
	count  uint64
	atDisk time.Duration
	// all has the node's sampled flushes, and met those of them that met this work.
	all, met stat.Distribution
}

// workIntervals has each kind of work. It is empty if the node does not report them.
type workIntervals []workInterval

func workBetween(before, after *LatencyCounters) (list workIntervals) {
	if before.SampledFlush == nil || after.SampledFlush == nil {
		return nil
	}
	all := since(*after.SampledFlush, *before.SampledFlush)
	earlier := map[string]WorkCounters{}
	for _, c := range before.BackgroundWork {
		earlier[c.Work] = c
	}
	for _, c := range after.BackgroundWork {
		e := earlier[c.Work]
		list = append(list, workInterval{
			name: c.Work, count: c.Count - e.Count, atDisk: micros(c.AtDiskUs - e.AtDiskUs),
			all: all, met: since(c.Flush, e.Flush),
		})
	}
	return list
}

func (list workIntervals) report(target time.Duration) (works []NodeWork) {
	for i := range list {
		w := &list[i]
		works = append(works, NodeWork{
			Work: w.name, Count: w.count, AtDiskMs: milliseconds(w.atDisk),
			FlushesPercent: percent(w.share()), SlowFlushesPercent: percent(w.shareAbove(target)),
		})
	}
	return works
}

// shareOf returns part/whole, or 0 if whole is 0. A reading is not atomic, so part may be slightly too large.
func shareOf(part, whole float64) float64 {
	if whole <= 0 {
		return 0
	}
	return min(max(part/whole, 0), 1)
}

// share returns the share of all flushes that met the work.
func (w *workInterval) share() float64 {
	return shareOf(float64(w.met.Count()), float64(w.all.Count()))
}

// shareAbove returns the share of the flushes longer than limit that met the work.
func (w *workInterval) shareAbove(limit time.Duration) float64 {
	return shareOf(float64(w.met.CountAbove(limit)), float64(w.all.CountAbove(limit)))
}

// timeShareAbove is like shareAbove, but weighs each flush by its duration.
func (w *workInterval) timeShareAbove(limit time.Duration) float64 {
	return shareOf(w.met.TimeAbove(limit).Seconds(), w.all.TimeAbove(limit).Seconds())
}

// othersAreSlow reports whether the disk is slow without the work too.
func (w *workInterval) othersAreSlow(target time.Duration) bool {
	slow := float64(w.all.CountAbove(target)) - float64(w.met.CountAbove(target))
	return shareOf(slow, float64(w.all.Count())-float64(w.met.Count())) >= maxSlowShareWithoutWork
}

// chance returns Chernoff's bound on the probability that so many of the flushes longer than limit would meet the work
// if it had no effect on them. It is 1 unless the work raises the risk of such a flush by minWorkRisk.
func (w *workInterval) chance(limit time.Duration) float64 {
	usual, slow := w.share(), w.shareAbove(limit)
	if slow <= usual || slow*(1-usual) < minWorkRisk*usual*(1-slow) {
		return 1
	}
	divergence := slow * math.Log(slow/usual)
	if slow < 1 {
		divergence += (1 - slow) * math.Log((1-slow)/(1-usual))
	}
	return math.Exp(-float64(w.all.CountAbove(limit)) * divergence)
}

// culpritWork is background work that accounts for the flushes longer than limit.
type culpritWork struct {
	*workInterval
	limit time.Duration
}

// culprit returns the work that best accounts for slow flushes, or nil if none does. p99 is the latency to explain.
// Flushes of under half of it are left out, so that many slight delays do not hide the cause of one long stall.
func (list workIntervals) culprit(target, p99 time.Duration) (best *culpritWork) {
	limit := max(target, p99/2)
	for i := range list {
		w := &list[i]
		if w.share() > maxUsualShare || w.othersAreSlow(target) {
			continue
		}
		if w.timeShareAbove(limit) < minWorkShare || w.chance(limit) > maxWorkChance {
			continue
		}
		// Of two kinds that met the same slow flushes, the rarer one is the likelier cause.
		if best == nil || w.shareAbove(limit)-w.share() > best.shareAbove(limit)-best.share() {
			best = &culpritWork{w, limit}
		}
	}
	return best
}

// phrase describes the evidence, in words that follow a node's name.
func (c *culpritWork) phrase() string {
	return fmt.Sprintf("is slowed by background work: %.0f%% of its flushes above %s met %s, but only %.1f%% of all. "+
		"They took up to %s", 100*c.shareAbove(c.limit), text(c.limit), cmp.Or(workKinds[c.name].phrase, c.name),
		max(100*c.share(), 0.1), text(c.met.Quantile(1)))
}

// finding blames the work on a node. The summary continues after the node's name with prefix, and then the evidence.
func (c *culpritWork) finding(cause Cause, nodeID int, prefix string) *finding {
	f := findingAt(cause, nodeID, cmp.Or(workKinds[c.name].remedy, otherWorkRemedy), "%s%s", prefix, c.phrase())
	f.work = c.name
	return f
}
