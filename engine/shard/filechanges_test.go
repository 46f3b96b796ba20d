package shard

import (
	"slices"
	"testing"
	"time"
)

func TestFileChanges_WaitInOrderForEveryJournal(t *testing.T) {
	set := Set{bareShard(new(time.Duration)), bareShard(new(time.Duration))}
	set.connectFileChangeQueues()
	store, own, other := set[1].storeLoop, &set[1].journalLag, &set[0].journalLag
	var ran []string
	request := func(name string) func() { return func() { ran = append(ran, name) } }
	wantRun := func(when string, want ...string) {
		t.Helper()
		ran = nil
		store.drainInbox()
		if !slices.Equal(ran, want) {
			t.Fatalf("%s: ran %q, want %q", when, ran, want)
		}
	}

	store.post(request("first"))
	wantRun("no journal lags", "first")

	other.markVisible(5)
	store.post(request("second"))
	store.postQuery(request("query"))
	wantRun("another journal lags", "query")

	own.markVisible(3)
	store.post(request("third"))
	other.markStored(4)
	wantRun("that journal lacks one round")

	other.markVisible(9)
	other.markStored(5)
	wantRun("it lacks only later rounds", "second")

	own.markStored(3)
	wantRun("the store has not taken its own round")

	store.fileChanges.lastAddedRound = 3
	store.fileChanges.wakeStore()
	wantRun("the store has taken it", "third")
}
