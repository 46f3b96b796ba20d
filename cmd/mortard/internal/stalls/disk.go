package stalls

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	// sampleEvery is the least time between two samples. A write has stalled once it has aged by stallAge since its
	// first sample. So one of under 50 ms never counts, and one of over 75 ms does.
	sampleEvery = 25 * time.Millisecond
	stallAge    = 2 * sampleEvery
	// idleSampleEvery replaces sampleEvery after a period without writes, so that an idle broker rarely wakes up.
	idleSampleEvery = time.Second
	// stallPeriod is the period of stat.DiskStalls.RecentShare.
	stallPeriod = 10 * time.Second
	// logStallsEvery is the least time between two log records about one shard.
	logStallsEvery = time.Minute
)

// DiskSampler measures the time that each shard's journal spends in stalled writes, and logs it. A cluster hides such
// stalls from its clients, and they are too few to show in a percentile.
//
// It samples the writes in progress instead of timing finished ones. That adds nothing to a commit, and sees a write
// that never returns.
type DiskSampler struct {
	Latency *stat.Latency
	Log     *slog.Logger

	journals      []sampledJournal // by shard
	periodBeganAt time.Time
	// flushCount is the number of flushes when the period began. idle is set if none has begun since the period before.
	flushCount uint64
	idle       bool
}

// sampledJournal is what a DiskSampler knows of one shard.
type sampledJournal struct {
	stalls stat.DiskStalls
	// writeID identifies the write that the last sample saw, or is 0. firstAge is its age at its first sample.
	writeID  int64
	firstAge time.Duration

	totalBeforePeriod, longestInPeriod time.Duration
	nextLog                            time.Time
}

// Run samples until ctx ends.
func (d *DiskSampler) Run(ctx context.Context) {
	d.periodBeganAt = time.Now()
	for wait := sampleEvery; ctxtime.Sleep(ctx, wait) == nil; {
		wait = d.sample(time.Now())
	}
}

// sample looks at each shard's write in progress, and returns the time until the next sample.
func (d *DiskSampler) sample(now time.Time) time.Duration {
	if now.Sub(d.periodBeganAt) >= stallPeriod {
		d.endPeriod(now)
	}
	shards, next := d.Latency.Shards(), sampleEvery
	writing := slices.ContainsFunc(shards, func(s *stat.ShardLatency) bool { return s.OldestWrite.ID() != 0 })
	d.idle = d.idle && !writing && d.Latency.Totals().Flush.Count() == d.flushCount
	if d.idle {
		next = idleSampleEvery
	}
	for id, shard := range shards {
		if id == len(d.journals) {
			d.journals = append(d.journals, sampledJournal{})
		}
		journal := &d.journals[id]
		journal.observe(&shard.OldestWrite, next)
		if journal.stalls != *shard.DiskStalls.Load() {
			shard.DiskStalls.Store(new(journal.stalls))
		}
	}
	return next
}

// endPeriod computes each shard's share of stalled time, and logs the notable ones.
func (d *DiskSampler) endPeriod(now time.Time) {
	period := now.Sub(d.periodBeganAt)
	for id := range d.journals {
		journal := &d.journals[id]
		stalled := min(journal.stalls.Total-journal.totalBeforePeriod, period)
		journal.stalls.RecentShare = stalled.Seconds() / period.Seconds()
		if journal.stalls.RecentShare >= stat.NotableStallShare && !now.Before(journal.nextLog) {
			journal.nextLog = now.Add(logStallsEvery)
			d.Log.Warn("journal writes are stalling; check this node's disk, and that it has CPU time",
				logevent.JournalStalling.Attr(), "shard", id, "stalled", stalled.Round(time.Millisecond),
				"period", period.Round(time.Second), "longest", journal.longestInPeriod.Round(time.Millisecond))
		}
		journal.totalBeforePeriod, journal.longestInPeriod = journal.stalls.Total, 0
	}
	flushCount := d.Latency.Totals().Flush.Count()
	d.idle = flushCount == d.flushCount
	d.periodBeganAt, d.flushCount = now, flushCount
}

// observe takes a sample. The next one follows within the time next.
func (j *sampledJournal) observe(write *stat.OldestWrite, next time.Duration) {
	age, writeID := write.Poll(next), write.ID() // in this order, so that an unchanged id belongs to the age
	if writeID != j.writeID {
		j.writeID, j.firstAge, j.stalls.Current = writeID, age, 0
	}
	// Its earlier time does not count, because it may have waited behind a write whose stall is counted already.
	if writeID == 0 || age-j.firstAge < stallAge {
		return
	}
	if j.stalls.Current == 0 {
		j.stalls.Count++
	}
	stalled := age - j.firstAge + sampleEvery // the first sample also stands for some time
	j.stalls.Total += stalled - j.stalls.Current
	j.stalls.Current = stalled
	j.longestInPeriod = max(j.longestInPeriod, stalled)
}
