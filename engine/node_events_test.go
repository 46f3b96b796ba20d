package engine

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

func TestNode_EveryReplicaEventHasItsOwnID(t *testing.T) {
	seen := map[logevent.ID]bool{}
	for kind := replica.EventKind(1); kind.String() != fmt.Sprintf("event %d", kind); kind++ {
		id := clusterEvents[kind].id
		if id == "" || seen[id] {
			t.Errorf("event %q has a missing or duplicate id %q", kind, id)
		}
		seen[id] = true
	}
	if len(seen) != len(clusterEvents) {
		t.Errorf("%d events have a text, but %d have an id", len(seen), len(clusterEvents))
	}
}
