package engine

import (
	"path/filepath"
	"testing"
	"time"
)

func TestTrims_ATrimThatOutlivesItsPlanHidesNothing(t *testing.T) {
	t.Parallel()
	o := SmallOptions(t.TempDir())
	o.Shards, o.RetentionEvery = 1, 30*time.Millisecond
	x := TrimmedTopic{T: t, Engine: MustOpen(t, o)}
	x.Configure(CompactLater)
	x.Publish(0, TrimmedKeys)
	MustClose(t, x.Engine)
	before := filepath.Join(t.TempDir(), "data")
	CopyTree(t, o.DataDir, before)
	x.Engine = MustOpen(t, o)
	x.Configure(CompactNow)
	x.AwaitCompacted(TrimmedKeys)
	x.Configure(`{"compact":false}`)
	MustClose(t, x.Engine)

	// Only the metadata has reached its files.
	RemoveAll(t, filepath.Join(before, JournalDirName), filepath.Join(before, "metadata"))
	CopyTree(t, filepath.Join(o.DataDir, "metadata"), filepath.Join(before, "metadata"))
	o.DataDir = before
	for life := range 2 {
		x.Engine = MustOpen(t, o)
		x.WantKeys(TrimmedKeys + life)
		x.Publish(TrimmedKeys, TrimmedKeys+1)
		MustClose(t, x.Engine)
	}
}
