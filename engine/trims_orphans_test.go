package engine_test

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
)

func TestOrphans_TheNextTopicDoesNotInheritTheMessagesOfAReusedID(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards, o.TopicIDs = 2, 2
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	p.FillNew("a", 1)
	p.FillNew("b", 1)
	p.RemoveTopic("a")
	for range 2 { // the second change is proposed in a later turn than the release of id 1
		if _, err := p.Client.Answer(t, p.Post(enginetest.SettingsFrame("b", `{}`))); err != nil {
			t.Fatal(err)
		}
	}
	enginetest.MustClose(t, e)
	saved := filepath.Join(t.TempDir(), "data")
	enginetest.CopyTree(t, o.DataDir, saved)

	e = enginetest.MustOpen(t, o)
	if id := enginetest.NewPeer(t, e).FillNew("lost", 3); id != 1 {
		t.Fatalf("the topic has id %d", id)
	}
	enginetest.MustClose(t, e)
	enginetest.RemoveAll(t, filepath.Join(saved, "shard-1")) // only shard 0 goes back to before the topic
	enginetest.CopyTree(t, filepath.Join(o.DataDir, "shard-1"), filepath.Join(saved, "shard-1"))
	enginetest.RemoveStamps(t, saved) // an operator accepts the mixture
	o.DataDir = saved
	for life := range uint64(2) {
		e = enginetest.MustOpen(t, o)
		p = enginetest.NewPeer(t, e)
		p.RemoveTopic("b")
		if id := p.FillNew("next", 1-life); id != 2 {
			t.Fatalf("the next topic has id %d", id)
		}
		if id := p.Declare("recovered-1", 1).TopicID; id != 1 {
			t.Fatalf("the recovered topic has id %d", id)
		}
		r := p.Subscribe(fmt.Sprint("g", life), 1)
		for seq := uint64(1); seq <= 3; seq++ {
			if m := r.Next(); m.Sequence != seq || string(m.Value) != "lost" {
				t.Fatalf("the recovered topic has %q at %d", m.Value, m.Sequence)
			}
		}
		enginetest.MustClose(t, e)
	}
}
