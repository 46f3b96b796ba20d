package engine_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// An idle standalone broker replaces the damaged logs that would otherwise fail its next start.
func TestEngine_ScrubReplacesADamagedLedgerAndMetadataLog(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	topic, _ := publishFiveAckThree(t, e)
	enginetest.MustClose(t, e)

	o.ScrubAfter, o.ScrubEvery = time.Millisecond, time.Second
	e = enginetest.MustOpen(t, o)
	garbage := []byte("overwritten by the test")
	for _, name := range []string{"ledger/0/delivery.mql", "metadata/mmml-00000000000000000001.log"} {
		f, err := os.OpenFile(filepath.Join(o.DataDir, name), os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteAt(garbage, 4096+20); err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
	await.True(t, "the damaged files are gone", func() bool {
		for _, path := range o.GlobDataFiles("ledger/0/*", "metadata/*") {
			if b, err := os.ReadFile(path); err != nil || bytes.Contains(b, garbage) {
				return false
			}
		}
		return true
	})
	enginetest.MustClose(t, e)

	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	if m := enginetest.NewPeer(t, e).Subscribe("billing", topic).Next(); m.Sequence != 4 {
		t.Errorf("the group resumes at message %d, want 4", m.Sequence)
	}
}

func TestEngine_KeepsItsShardsWhenTheLayoutIsMissing(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards = 2
	e := enginetest.MustOpen(t, o)
	topic := enginetest.NewPeer(t, e).Declare("orders", 1).TopicID // in the second shard
	publishTo(t, e, topic, 0, 1)
	enginetest.MustClose(t, e)
	enginetest.RemoveAll(t, filepath.Join(o.DataDir, engine.LayoutFile))
	if _, err := engine.OpenLayout(o.DataDir, 3, 1); err == nil || !strings.Contains(err.Error(), "2 shards, not 3") {
		t.Fatalf("with another number of shards: %v", err)
	}
	o.Shards = 0
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	publishTo(t, e, topic, 0, 2)
}
