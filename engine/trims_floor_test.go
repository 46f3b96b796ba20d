package engine

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// Compaction forgets the aborted ranges of the segments that it replaces, so those cannot be served again.
func TestTrims_SegmentsWithForgottenAbortsAreReportedAsLost(t *testing.T) {
	b := newTxnBroker(t, func(o *Options) { o.RetentionEvery = 30 * time.Millisecond })
	p := b.producer("app", time.Hour)
	for _, commit := range []bool{true, false} {
		p.must(p.add(0))
		if code := p.appendValue(0, "value", true); code != 0 {
			t.Fatal(code)
		}
		p.must(p.end(commit))
	}
	dir, saved := b.e.shardDir(1), filepath.Join(t.TempDir(), "topics")
	topics := filepath.Join(dir, "topics")
	b.restart(func() { copyTree(t, topics, saved) })
	await.True(t, "the engine is writable", func() bool { return b.e.View().Writable })
	b.configure(compactNow)
	b.awaitRanges(0)
	b.restart(func() { // only the ledger has reached its files
		removeAll(t, topics, filepath.Join(dir, journalDirName))
		copyTree(t, saved, topics)
	})
	code, losses := trimmedTopic{t, b.e}.read(1).Code, b.e.Losses()
	if code != protocol.CodeInternal || len(losses) != 1 {
		t.Errorf("a read gives %v, and the report is %v", code, losses)
	}
}
