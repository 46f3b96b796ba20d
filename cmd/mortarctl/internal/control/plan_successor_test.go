package control

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

// recreate deletes topic t and creates it again on other groups. It returns the registry from before.
func (w *world) recreate(groups ...string) (snapshot map[string][]byte) {
	snapshot = maps.Clone(w.store.records)
	w.delete("t", false)
	w.create("t", Placement{Groups: groups})
	for _, g := range w.groups {
		clear(g.deleted)
	}
	return snapshot
}

func (w *world) restore(snapshot map[string][]byte) {
	w.store.records = snapshot
	w.restart()
	w.settle()
}

func (w *world) wantNoAdviceToDelete() {
	w.t.Helper()
	for _, g := range w.registry().Groups {
		if text := fmt.Sprint(g.Problems); strings.Contains(text, "topics delete") {
			w.t.Fatalf("group %s: %s", g.Name, text)
		}
	}
}

func TestOlderSnapshot_AdoptsATopicThatWasCreatedAgain(t *testing.T) {
	for want, groups := range map[string][]string{
		"active a:4 b:4": {"a", "b"}, "active b:4 c:4": {"b", "c"}, "active c:4": {"c"},
	} {
		for _, deleting := range []bool{false, true} {
			w := newWorld(t, "a", "b", "c")
			w.create("t", Placement{Groups: []string{"a", "b"}})
			if deleting { // the snapshot has the request, which was meant for the old topic
				_ = w.try(func(r *Registry) (Change, error) { return r.DeleteTopic("t", false), nil })
			}
			w.restore(w.recreate(groups...))
			w.want("t", want)
			w.wantNothingDeleted()
			if r := w.registry(); len(r.Tombstones)+len(r.Groups["b"].Problems)+len(r.Groups["c"].Problems) > 0 {
				t.Errorf("%s: left over: %+v", want, r)
			}
		}
	}
}

func TestOlderSnapshot_WaitsForEveryHolderOfATopicThatWasCreatedAgain(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.create("t", Placement{})
	snapshot := maps.Clone(w.store.records)
	w.add("c")
	w.recreate("a", "b", "c")
	w.groups["b"].down = true
	w.restore(snapshot)
	wantText(t, w.registry().Groups["a"].Problems, `start replica group "b"`)
	w.wantNoAdviceToDelete()
	w.setDown("b", false)
	wantText(t, w.registry().Groups["a"].Problems, `add replica group "c"`)
	w.wantNoAdviceToDelete()
	w.add("c")
	w.want("t", "active a:4 b:4 c:4")
	w.wantNothingDeleted()
}

func TestRestoredGroup_DoesNotBringBackTheTopicThatHadTheName(t *testing.T) {
	w := newWorld(t, "a")
	w.create("kept", Placement{})
	w.create("t", Placement{})
	restored := newFakeGroup("a", 1)
	for _, r := range w.groups["a"].routes() {
		if err := restored.setRoute(r, nil); err != nil {
			t.Fatal(err)
		}
	}
	restored.ClusterID = ClusterID{99}
	w.recreate("a")
	id := w.registry().Topics["t"].Route.ID
	w.groups["a"] = restored
	w.restart()
	w.request(func(r *Registry) (Change, error) { return r.UpdateGroup(restored.Group, restored.routes(), true) })
	if w.registry().Topics["t"].Route.ID != id {
		t.Error("the deleted topic was adopted")
	}
	wantText(t, w.registry().Groups["a"].Problems, "came from a backup")
	w.wantNoAdviceToDelete()
}
