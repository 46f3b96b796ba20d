package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// loseNewestWrites publishes keys, and then more, and compacts them. It takes shard 1 back to the time in between.
func loseNewestWrites(t *testing.T, keys, more int) Options {
	o := SmallOptions(t.TempDir())
	o.Shards, o.RetentionEvery = 2, 30*time.Millisecond
	x := TrimmedTopic{T: t, Engine: MustOpen(t, o)}
	x.Configure(CompactLater)
	if keys > 0 {
		x.Publish(0, keys)
	}
	MustClose(t, x.Engine)
	dir, saved := x.Engine.Control().Options.ShardDir(1), filepath.Join(t.TempDir(), "shard")
	if err := os.CopyFS(saved, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	x.Engine = MustOpen(t, o)
	if more > 0 {
		x.Publish(keys, keys+more)
	}
	x.Configure(CompactNow)
	x.AwaitCompacted(uint64(keys + more))
	x.Configure(`{"compact":false}`)
	MustClose(t, x.Engine)
	for _, err := range []error{os.RemoveAll(dir), os.Rename(saved, dir)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	RemoveStamps(t, o.DataDir) // an operator accepts the old copy
	return o
}

func TestTrims_SegmentsAreServedAgainIfTheirParcelsAreLost(t *testing.T) {
	t.Parallel()
	for losses, more := range []int{0, 100} {
		o := loseNewestWrites(t, TrimmedKeys, more)
		x := TrimmedTopic{T: t, Engine: MustOpen(t, o)}
		x.WantKeys(TrimmedKeys)
		if len(x.Engine.Losses()) != losses {
			t.Errorf("%d messages are missing, and the report is %v", more, x.Engine.Losses())
		}
		x.Publish(1000, 1010)
		for _, settings := range []string{`{"compact":false}`, CompactNow} {
			x.Configure(settings)
			if settings == CompactNow {
				x.AwaitCompacted(TrimmedKeys + 10)
			}
			MustClose(t, x.Engine)
			x.Engine = MustOpen(t, o)
			x.WantKeys(TrimmedKeys + 10)
		}
		MustClose(t, x.Engine)
	}
}

func TestTrims_ALostRangeIsReportedUntilItIsPurged(t *testing.T) {
	t.Parallel()
	o := loseNewestWrites(t, 0, TrimmedKeys)
	x := TrimmedTopic{T: t, Engine: MustOpen(t, o)}
	defer func() { MustClose(t, x.Engine) }()
	for life := range 2 {
		x.Publish(life, life+1)
		want := coord.Loss{Topic: "t", Before: TrimmedKeys + 1}
		code, losses := x.Read(1).Code, x.Engine.Losses()
		if code != protocol.CodeInternal || len(losses) != 1 || losses[0] != want {
			t.Fatalf("start %d: a read gives %v, and the report is %v", life, code, losses)
		}
		MustClose(t, x.Engine)
		x.Engine = MustOpen(t, o)
	}
	NewPeer(t, x.Engine).PurgeBefore(TrimmedKeys + 1)
	x.WantKeys(2)
	if len(x.Engine.Losses()) > 0 {
		t.Errorf("after the purge: %v", x.Engine.Losses())
	}
}

func TestTrims_ALossDeletesNothingUntilItIsPurged(t *testing.T) {
	t.Parallel()
	o := loseNewestWrites(t, 0, TrimmedKeys)
	kept := filepath.Join(o.DataDir, "shard-1", "topics", "1", fmt.Sprintf("kept-0-%020d-10-1.mqs", 1))
	for _, err := range []error{os.MkdirAll(filepath.Dir(kept), 0o700), os.WriteFile(kept, nil, 0o600)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for life := range 2 {
		x := TrimmedTopic{T: t, Engine: MustOpen(t, o)}
		x.Publish(life, life+1)
		MustClose(t, x.Engine)
		if _, err := os.Stat(kept); err != nil {
			t.Fatalf("start %d: %v", life, err)
		}
	}
	e := MustOpen(t, o)
	defer MustClose(t, e)
	NewPeer(t, e).PurgeBefore(TrimmedKeys + 1)
	await.True(t, "the purge removes the kept file", func() bool {
		_, err := os.Stat(kept)
		return os.IsNotExist(err)
	})
}
