package engine

import (
	"path/filepath"
	"testing"
	"time"
)

func TestTrims_ATrimThatOutlivesItsPlanHidesNothing(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.Shards, o.RetentionEvery = 1, 30*time.Millisecond
	x := trimmedTopic{t, mustOpen(t, o)}
	x.configure(compactLater)
	x.publish(0, trimmedKeys)
	mustClose(t, x.e)
	before := filepath.Join(t.TempDir(), "data")
	copyTree(t, o.DataDir, before)
	x.e = mustOpen(t, o)
	x.configure(compactNow)
	x.awaitCompacted(trimmedKeys)
	x.configure(`{"compact":false}`)
	mustClose(t, x.e)

	// Only the metadata has reached its files.
	removeAll(t, filepath.Join(before, journalDirName), filepath.Join(before, "metadata"))
	copyTree(t, filepath.Join(o.DataDir, "metadata"), filepath.Join(before, "metadata"))
	o.DataDir = before
	for life := range 2 {
		x.e = mustOpen(t, o)
		x.wantKeys(trimmedKeys + life)
		x.publish(trimmedKeys, trimmedKeys+1)
		mustClose(t, x.e)
	}
}
