package engine_test

import (
	"os"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func TestBudgets_AreSharedByTheShardsOfADevice(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	enginetest.MustSucceed(t, os.Mkdir(volume.Dir(o.DataDir, 1), 0o750), os.Symlink("/proc", volume.Dir(o.DataDir, 2)))
	if b := o.IOBudgetsByShard(4); b[0] != b[1] || b[0] == b[2] || b[0] != b[3] {
		t.Errorf("got %v, want only the third to differ", b)
	}
}

func TestBudgets_ShardsOfOneDeviceScrubAtOneRate(t *testing.T) {
	t.Parallel()
	const shards, seconds = 4, 8
	o, clock, disk := enginetest.SmallOptions(t.TempDir()), &enginetest.SimClock{}, simdisk.New(simdisk.Options{})
	o.Shards, o.JournalFileBytes, o.MaxRoundBytes = shards, 512<<10, 64<<10
	// Each read counts as a second's worth, and passes follow one another.
	o.ScrubBytes, o.ScrubAfter, o.ScrubEvery = engine.MinScrubBytesPerSecond, time.Millisecond, time.Millisecond
	o.Clock, o.Stepped, o.Seed = clock, true, 1
	o.OpenDevice = func() (engine.Device, error) { return simDevice{disk.NewQueue()}, nil }
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	reads := 0
	disk.Inject(simdisk.Fault{Kind: ring.Read, Delay: 1, Hit: func() { reads++ }})
	for ; clock.Elapsed < seconds*time.Second; clock.Elapsed += 10 * time.Millisecond {
		for range 10 {
			e.Step()
		}
	}
	if reads < seconds || reads > seconds+shards {
		t.Errorf("%d reads in %d s", reads, seconds)
	}
}
