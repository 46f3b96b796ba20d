package engine_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// loseNewestWrites publishes keys, and then more, and compacts them. It takes shard 1 back to the time in between.
func loseNewestWrites(t *testing.T, keys, more int) engine.Options {
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards, o.RetentionEvery = 2, 30*time.Millisecond
	x := enginetest.TrimmedTopic{T: t, Engine: enginetest.MustOpen(t, o)}
	x.Configure(enginetest.CompactLater)
	if keys > 0 {
		x.Publish(0, keys)
	}
	enginetest.MustClose(t, x.Engine)
	dir, saved := x.Engine.Control().Options.ShardDir(1), filepath.Join(t.TempDir(), "shard")
	if err := os.CopyFS(saved, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	x.Engine = enginetest.MustOpen(t, o)
	if more > 0 {
		x.Publish(keys, keys+more)
	}
	x.Configure(enginetest.CompactNow)
	x.AwaitCompacted(uint64(keys + more))
	x.Configure(`{"compact":false}`)
	enginetest.MustClose(t, x.Engine)
	for _, err := range []error{os.RemoveAll(dir), os.Rename(saved, dir)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	enginetest.RemoveStamps(t, o.DataDir) // an operator accepts the old copy
	return o
}

func TestTrims_SegmentsAreServedAgainIfTheirParcelsAreLost(t *testing.T) {
	t.Parallel()
	for losses, more := range []int{0, 100} {
		o := loseNewestWrites(t, enginetest.TrimmedKeys, more)
		x := enginetest.TrimmedTopic{T: t, Engine: enginetest.MustOpen(t, o)}
		x.WantKeys(enginetest.TrimmedKeys)
		if len(x.Engine.Losses()) != losses {
			t.Errorf("%d messages are missing, and the report is %v", more, x.Engine.Losses())
		}
		x.Publish(1000, 1010)
		for _, settings := range []string{`{"compact":false}`, enginetest.CompactNow} {
			x.Configure(settings)
			if settings == enginetest.CompactNow {
				x.AwaitCompacted(enginetest.TrimmedKeys + 10)
			}
			enginetest.MustClose(t, x.Engine)
			x.Engine = enginetest.MustOpen(t, o)
			x.WantKeys(enginetest.TrimmedKeys + 10)
		}
		enginetest.MustClose(t, x.Engine)
	}
}

func TestTrims_ALostRangeIsReportedUntilItIsPurged(t *testing.T) {
	t.Parallel()
	o := loseNewestWrites(t, 0, enginetest.TrimmedKeys)
	x := enginetest.TrimmedTopic{T: t, Engine: enginetest.MustOpen(t, o)}
	defer func() { enginetest.MustClose(t, x.Engine) }()
	for life := range 2 {
		x.Publish(life, life+1)
		want := coord.Loss{Topic: "t", Before: enginetest.TrimmedKeys + 1}
		code, losses := x.Read(1).Code, x.Engine.Losses()
		if code != protocol.CodeInternal || len(losses) != 1 || losses[0] != want {
			t.Fatalf("start %d: a read gives %v, and the report is %v", life, code, losses)
		}
		enginetest.MustClose(t, x.Engine)
		x.Engine = enginetest.MustOpen(t, o)
	}
	enginetest.NewPeer(t, x.Engine).PurgeBefore(enginetest.TrimmedKeys + 1)
	x.WantKeys(2)
	if len(x.Engine.Losses()) > 0 {
		t.Errorf("after the purge: %v", x.Engine.Losses())
	}
}

func TestTrims_ALossDeletesNothingUntilItIsPurged(t *testing.T) {
	t.Parallel()
	o := loseNewestWrites(t, 0, enginetest.TrimmedKeys)
	kept := filepath.Join(o.DataDir, "shard-1", "topics", "1", fmt.Sprintf("kept-0-%020d-10-1.mqs", 1))
	for _, err := range []error{os.MkdirAll(filepath.Dir(kept), 0o700), os.WriteFile(kept, nil, 0o600)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for life := range 2 {
		x := enginetest.TrimmedTopic{T: t, Engine: enginetest.MustOpen(t, o)}
		x.Publish(life, life+1)
		enginetest.MustClose(t, x.Engine)
		if _, err := os.Stat(kept); err != nil {
			t.Fatalf("start %d: %v", life, err)
		}
	}
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	enginetest.NewPeer(t, e).PurgeBefore(enginetest.TrimmedKeys + 1)
	await.True(t, "the purge removes the kept file", func() bool {
		_, err := os.Stat(kept)
		return os.IsNotExist(err)
	})
}
