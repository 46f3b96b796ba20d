package engine_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// Compaction forgets the aborted ranges of the segments that it replaces, so those cannot be served again.
func TestTrims_SegmentsWithForgottenAbortsAreReportedAsLost(t *testing.T) {
	b := newTxnBroker(t, func(o *engine.Options) { o.RetentionEvery = 30 * time.Millisecond })
	p := b.Producer("app", time.Hour)
	for _, commit := range []bool{true, false} {
		p.Must(p.Add(0))
		if code := p.AppendValue(0, "value", true); code != 0 {
			t.Fatal(code)
		}
		p.Must(p.End(commit))
	}
	dir, saved := b.Engine.Control().Options.ShardDir(1), filepath.Join(t.TempDir(), "topics")
	topics := filepath.Join(dir, "topics")
	b.Restart(func() { enginetest.CopyTree(t, topics, saved) })
	await.True(t, "the engine is writable", func() bool { return b.Engine.View().Writable })
	b.Configure(enginetest.CompactNow)
	b.AwaitRanges(0)
	b.Restart(func() { // only the ledger has reached its files
		enginetest.RemoveAll(t, topics, filepath.Join(dir, engine.JournalDirName))
		enginetest.CopyTree(t, saved, topics)
	})
	code, losses := enginetest.TrimmedTopic{T: t, Engine: b.Engine}.Read(1).Code, b.Engine.Losses()
	if code != protocol.CodeInternal || len(losses) != 1 {
		t.Errorf("a read gives %v, and the report is %v", code, losses)
	}
}
