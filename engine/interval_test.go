package engine_test

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
)

// The test checks only a lower bound, which a slow machine cannot break.
func TestCommitInterval_SpacesInlineCommits(t *testing.T) {
	o, executed, _ := inlineOptions(t.TempDir())
	o.CommitInterval = engine.MaxCommitInterval
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	seq, inline := uint64(0), 0
	repeatUntil(t, "inline commits", func() bool {
		shard.Hooks(e.Control().Shards[0]).ClearSlowDisk()
		seq++
		began, before := time.Now(), executed.Load()
		p.PublishOne(topic, 1, seq)
		if executed.Load() > before && time.Since(began) >= o.CommitInterval {
			inline++
		} else if executed.Load() > before {
			inline = 0 // another goroutine may have taken the turn
		}
		return inline == 30
	})
}

func TestOptions_CommitIntervalIsBounded(t *testing.T) {
	t.Parallel()
	for _, d := range []time.Duration{-time.Microsecond, engine.MaxCommitInterval + time.Microsecond} {
		o := engine.DefaultOptions("data")
		o.CommitInterval = d
		if err := o.Validate(); err == nil || !strings.Contains(err.Error(), "use 0 to 1000") {
			t.Errorf("%v: got %v", d, err)
		}
	}
}
