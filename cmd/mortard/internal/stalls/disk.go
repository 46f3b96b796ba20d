package stalls

import (
	"context"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	// sampleEvery is the least time between two samples. A write has stalled once stallSamples have seen it. So one of
	// under 50 ms never counts, and one of over 75 ms does.
	sampleEvery  = 25 * time.Millisecond
	stallSamples = 3
	// maxSampleWeight is the most time that one sample stands for. A later sample means that the process did not run,
	// which is not the disk's fault.
	maxSampleWeight = 2 * sampleEvery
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
// It samples the writes in progress instead of timing finished ones. That adds nothing to a commit, sees a write that
// never returns, and leaves out the time for which the whole process is paused.
type DiskSampler struct {
	Latency *stat.Latency
	Log     *slog.Logger

	journals                 []sampledJournal // by shard
	sampledAt, periodBeganAt time.Time
	// flushCount is the number of flushes when the period began. idle is set if none has begun since the period before.
	flushCount uint64
	idle       bool
}

// sampledJournal is what a DiskSampler knows of one shard.
type sampledJournal struct {
	stalls stat.DiskStalls
	// writeID is the last value of stat.ShardLatency.Flushing. writeSamples have seen it, and stand for writeAge.
	writeID      int64
	writeSamples int
	writeAge     time.Duration

	totalBeforePeriod, longestInPeriod time.Duration
	nextLog                            time.Time
}

// Run samples until ctx ends.
func (d *DiskSampler) Run(ctx context.Context) {
	d.start(time.Now())
	// A ticker would not do: after a pause, its next two ticks can be close enough to see the same healthy write.
	timer := time.NewTimer(sampleEvery)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			timer.Reset(d.sample(time.Now()))
		}
	}
}

func (d *DiskSampler) start(now time.Time) { d.sampledAt, d.periodBeganAt = now, now }

// sample looks at each shard's write in progress, and returns the time until the next sample.
func (d *DiskSampler) sample(now time.Time) time.Duration {
	weight := min(now.Sub(d.sampledAt), maxSampleWeight)
	d.sampledAt = now
	if now.Sub(d.periodBeganAt) >= stallPeriod {
		d.endPeriod(now)
	}
	for id, shard := range d.Latency.Shards() {
		if id == len(d.journals) {
			d.journals = append(d.journals, sampledJournal{})
		}
		journal := &d.journals[id]
		journal.observe(shard.Flushing.Load(), weight)
		shard.DiskStalls.Store(journal.stalls)
		d.idle = d.idle && journal.writeID == 0
	}
	d.idle = d.idle && d.Latency.Totals().Flush.Count() == d.flushCount
	if d.idle {
		return idleSampleEvery
	}
	return sampleEvery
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

// observe adds a sample that stands for the time weight. writeID is 0 if no write is in progress.
func (j *sampledJournal) observe(writeID int64, weight time.Duration) {
	if writeID != j.writeID {
		j.writeID, j.writeSamples, j.writeAge = writeID, 0, 0
		j.stalls.Current = 0
	}
	if writeID == 0 {
		return
	}
	j.writeSamples++
	j.writeAge += weight
	if j.writeSamples < stallSamples {
		return
	}
	if j.writeSamples == stallSamples {
		j.stalls.Count++
	}
	j.stalls.Total += j.writeAge - j.stalls.Current
	j.stalls.Current = j.writeAge
	j.longestInPeriod = max(j.longestInPeriod, j.writeAge)
}
