package engine_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
)

func TestTrims_ATrimThatOutlivesItsPlanHidesNothing(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards, o.RetentionEvery = 1, 30*time.Millisecond
	x := enginetest.TrimmedTopic{T: t, Engine: enginetest.MustOpen(t, o)}
	x.Configure(enginetest.CompactLater)
	x.Publish(0, enginetest.TrimmedKeys)
	enginetest.MustClose(t, x.Engine)
	before := filepath.Join(t.TempDir(), "data")
	enginetest.CopyTree(t, o.DataDir, before)
	x.Engine = enginetest.MustOpen(t, o)
	x.Configure(enginetest.CompactNow)
	x.AwaitCompacted(enginetest.TrimmedKeys)
	x.Configure(`{"compact":false}`)
	enginetest.MustClose(t, x.Engine)

	// Only the metadata has reached its files.
	enginetest.RemoveAll(t, filepath.Join(before, engine.JournalDirName), filepath.Join(before, "metadata"))
	enginetest.CopyTree(t, filepath.Join(o.DataDir, "metadata"), filepath.Join(before, "metadata"))
	o.DataDir = before
	for life := range 2 {
		x.Engine = enginetest.MustOpen(t, o)
		x.WantKeys(enginetest.TrimmedKeys + life)
		x.Publish(enginetest.TrimmedKeys, enginetest.TrimmedKeys+1)
		enginetest.MustClose(t, x.Engine)
	}
}
