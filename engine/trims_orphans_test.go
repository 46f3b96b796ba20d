package engine

import (
	"fmt"
	"path/filepath"
	"testing"
)

func TestOrphans_TheNextTopicDoesNotInheritTheMessagesOfAReusedID(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.Shards, o.TopicIDs = 2, 2
	e := mustOpen(t, o)
	p := newPeer(t, e)
	p.fillNew("a", 1)
	p.fillNew("b", 1)
	p.remove("a")
	for range 2 { // the second change is proposed in a later turn than the release of id 1
		if _, err := p.c.answer(t, p.post(settingsFrame("b", `{}`))); err != nil {
			t.Fatal(err)
		}
	}
	mustClose(t, e)
	saved := filepath.Join(t.TempDir(), "data")
	copyTree(t, o.DataDir, saved)

	e = mustOpen(t, o)
	if id := newPeer(t, e).fillNew("lost", 3); id != 1 {
		t.Fatalf("the topic has id %d", id)
	}
	mustClose(t, e)
	removeAll(t, filepath.Join(saved, "shard-1")) // only shard 0 goes back to before the topic
	copyTree(t, filepath.Join(o.DataDir, "shard-1"), filepath.Join(saved, "shard-1"))
	removeStamps(t, saved) // an operator accepts the mixture
	o.DataDir = saved
	for life := range uint64(2) {
		e = mustOpen(t, o)
		p = newPeer(t, e)
		p.remove("b")
		if id := p.fillNew("next", 1-life); id != 2 {
			t.Fatalf("the next topic has id %d", id)
		}
		if id := p.declare("recovered-1", 1).TopicID; id != 1 {
			t.Fatalf("the recovered topic has id %d", id)
		}
		r := p.subscribe(fmt.Sprint("g", life), 1)
		for seq := uint64(1); seq <= 3; seq++ {
			if m := r.next(); m.Sequence != seq || string(m.Value) != "lost" {
				t.Fatalf("the recovered topic has %q at %d", m.Value, m.Sequence)
			}
		}
		mustClose(t, e)
	}
}
