package engine_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// BenchmarkCompactionScaling compares the CPU time of compacting 1 and 10 million keys with values of 100 bytes. The
// target for the ratio is 13. It takes over a minute and needs 8 GiB of free space.
func BenchmarkCompactionScaling(b *testing.B) {
	for b.Loop() {
		small, _ := compactionCPU(b, 1_000_000)
		large, update := compactionCPU(b, 10_000_000)
		b.ReportMetric(small.Seconds(), "cpu-s/1M")
		b.ReportMetric(large.Seconds(), "cpu-s/10M")
		b.ReportMetric(large.Seconds()/small.Seconds(), "ratio")
		b.ReportMetric(update.Seconds()*1000, "cpu-ms/update")
	}
}

// compactionCPU returns the process's CPU time for compacting so many keys, and then for one update.
func compactionCPU(b *testing.B, keys int) (all, update time.Duration) {
	const batchMessages = 1000
	o := engine.DefaultOptions(b.TempDir())
	o.Logger, o.RetentionEvery = enginetest.SmallOptions("").Logger, 3*time.Second
	e := enginetest.MustOpen(b, o)
	defer enginetest.MustClose(b, e)
	k, value := openKeyed(b, e, "t"), make([]byte, 100)
	publish := func(from, n int) {
		var messages batch.Builder
		for key := from; key < from+n; key++ {
			messages.Add(&batch.Message{Key: fmt.Appendf(nil, "key-%010d", key), Value: value})
		}
		m := &protocol.PubBatch{TopicID: uint32(k.id), Batch: messages.Finish(nil, batch.None)}
		if _, err := k.PublishBatch(m); err != nil {
			b.Fatal(err)
		}
	}
	cpu := func() time.Duration {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		await.True(b, "writeback ends", func() bool { return enginetest.ShardOf(e, k.id, 0).Stats().PendingBytes == 0 })
		var usage unix.Rusage
		if err := unix.Getrusage(unix.RUSAGE_SELF, &usage); err != nil {
			b.Fatal(err)
		}
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	measure := func(discarded uint64, start func()) time.Duration {
		runtime.GC()
		before, deadline := cpu(), time.Now().Add(10*time.Minute)
		for start(); ; time.Sleep(250 * time.Millisecond) {
			switch s := enginetest.CompactionStats(b, e, k.name); {
			case s.Survivors == uint64(keys) && s.Discarded == discarded:
				return cpu() - before
			case time.Now().After(deadline):
				b.Fatalf("%+v", s)
			}
		}
	}
	for from := 0; from < keys; from += batchMessages {
		publish(from, batchMessages)
	}
	time.Sleep(o.RetentionEvery) // a pass leaves the newest messages alone
	return measure(0, func() { k.set(enginetest.CompactEagerly) }), measure(1, func() { publish(keys/2, 1) })
}
