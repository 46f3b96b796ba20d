package stalls

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

const ms = time.Millisecond

// sampledDisk drives a DiskSampler on a simulated clock. It writes to the second of two shards.
type sampledDisk struct {
	sampler         DiskSampler
	shard           *stat.ShardLatency
	log             strings.Builder
	now, nextSample time.Time
	sampleCount     int
}

func newSampledDisk() *sampledDisk {
	d := &sampledDisk{now: time.Unix(1, 0)}
	d.sampler = DiskSampler{Latency: stat.NewLatency(0), Log: slog.New(slog.NewTextHandler(&d.log, nil))}
	d.shard = d.sampler.Latency.Shard(1)
	d.shard.OldestWrite.Reset(d.clock)
	d.sampler.periodBeganAt = d.now
	d.nextSample = d.now.Add(sampleEvery)
	return d
}

func (d *sampledDisk) run(length time.Duration) {
	for range length / ms {
		d.now = d.now.Add(ms)
		if !d.now.Before(d.nextSample) {
			d.nextSample = d.now.Add(d.sampler.sample(d.now))
			d.sampleCount++
		}
	}
}

func (d *sampledDisk) clock() time.Duration       { return time.Duration(d.now.UnixNano()) }
func (d *sampledDisk) pause(length time.Duration) { d.now = d.now.Add(length) }
func (d *sampledDisk) beginWrite()                { d.shard.OldestWrite.Set(d.clock()) }

func (d *sampledDisk) write(count int, each time.Duration) {
	for range count {
		d.beginWrite()
		d.run(each)
		d.shard.OldestWrite.Set(0)
		d.shard.Flush.Add(each, 1)
	}
}

func TestDiskSampler_MeasuresOneSlowWriteAmongHundreds(t *testing.T) {
	d := newSampledDisk()
	for range 120 {
		d.write(1, 150*ms)
		d.write(850, ms)
	}
	want := stat.DiskStalls{Count: 120, Total: 18 * time.Second, RecentShare: 0.15}
	if got := *d.shard.DiskStalls.Load(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := *d.sampler.Latency.Shard(0).DiskStalls.Load(); got != (stat.DiskStalls{}) {
		t.Errorf("the other shard has %+v", got)
	}

	d.write(120_000, ms)
	want.RecentShare = 0
	if got := *d.shard.DiskStalls.Load(); got != want {
		t.Errorf("after the recovery: got %+v, want %+v", got, want)
	}
	const record = "event=journal.stalling shard=1 stalled=1.5s period=10s longest=150ms\n"
	if log := d.log.String(); strings.Count(log, record) != 2 || strings.Count(log, "\n") != 2 {
		t.Errorf("want one record for each minute with stalls, got:\n%s", log)
	}
}

func TestDiskSampler_CountsAWriteInProgressButNoPause(t *testing.T) {
	d := newSampledDisk()
	d.beginWrite()
	d.run(15 * time.Second)
	d.pause(time.Hour)
	d.run(15 * time.Second)
	hung := *d.shard.DiskStalls.Load()
	if hung.Count != 1 || hung.Current.Round(time.Second) != 30*time.Second || hung.Total != hung.Current {
		t.Errorf("during the write: %+v", hung)
	}
	d.write(100, ms)
	if got := *d.shard.DiskStalls.Load(); got.Count != 1 || got.Current != 0 || got.Total != hung.Total {
		t.Errorf("after the write: %+v", got)
	}
}

func TestDiskSampler_CountsAStallOnceThoughAnotherWriteWaitsBehindIt(t *testing.T) {
	d := newSampledDisk()
	d.beginWrite()
	second := d.clock() + ms
	d.run(150 * ms)
	d.shard.OldestWrite.Set(second)
	d.run(2 * sampleEvery)
	d.write(100, ms)
	if got, want := *d.shard.DiskStalls.Load(), (stat.DiskStalls{Count: 1, Total: 150 * ms}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestDiskSampler_FindsNoStallWhereThereIsNone(t *testing.T) {
	for name, step := range map[string]func(*sampledDisk){
		"a fast disk":                     func(d *sampledDisk) { d.write(100, ms) },
		"a slow disk that is always busy": func(d *sampledDisk) { d.write(1, 49*ms) },
		"pauses during writes": func(d *sampledDisk) {
			d.beginWrite()
			d.run(20 * ms)
			d.pause(3 * time.Second)
			d.run(20 * ms)
		},
		"a pause that ends just before an idle sample": func(d *sampledDisk) {
			for d.nextSample.Sub(d.now) < idleSampleEvery {
				d.run(ms)
			}
			d.beginWrite()
			d.pause(idleSampleEvery - ms)
			d.run(5 * ms)
			d.shard.OldestWrite.Set(0)
		},
	} {
		d := newSampledDisk()
		for range 1000 {
			step(d)
		}
		if got := *d.shard.DiskStalls.Load(); got != (stat.DiskStalls{}) || d.log.Len() > 0 {
			t.Errorf("%s: got %+v, and the log %q", name, got, &d.log)
		}
	}
}

func TestDiskSampler_SlowsDownWhileNothingIsWritten(t *testing.T) {
	for name, wake := range map[string]func(*sampledDisk){
		"a write between two samples": func(d *sampledDisk) { d.write(1, ms) },
		"a write that hangs":          (*sampledDisk).beginWrite,
	} {
		d := newSampledDisk()
		samplesInASecond := func() int {
			d.sampleCount = 0
			d.run(time.Second)
			return d.sampleCount
		}
		d.run(stallPeriod)
		idle := samplesInASecond()
		wake(d)
		d.run(idleSampleEvery)
		if busy := samplesInASecond(); idle != 1 || busy != 40 {
			t.Errorf("%d samples a second before %s, and %d after it", idle, name, busy)
		}
	}
}
