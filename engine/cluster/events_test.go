package cluster

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestNode_EveryReplicaEventHasItsOwnID(t *testing.T) {
	seen := map[logevent.ID]bool{}
	for kind := replica.EventKind(1); kind.String() != fmt.Sprintf("event %d", kind); kind++ {
		id := replicaEventLevelsAndIDs[kind].id
		if id == "" || seen[id] {
			t.Errorf("event %q has a missing or duplicate id %q", kind, id)
		}
		seen[id] = true
	}
	if len(seen) != len(replicaEventLevelsAndIDs) {
		t.Errorf("%d events have a text, but %d have an id", len(seen), len(replicaEventLevelsAndIDs))
	}
}

func TestNode_RequestedStepDownIsNotAWarning(t *testing.T) {
	for code, want := range map[protocol.ErrorCode]string{0: "level=INFO", protocol.CodeStaleLeaderEpoch: "level=WARN"} {
		var log strings.Builder
		n := &Node{log: slog.New(slog.NewTextHandler(&log, nil))}
		n.logReplicaEvent(replica.Event{What: replica.EventSteppedDown, Log: -1, Code: code})
		if got := log.String(); !strings.Contains(got, want) || strings.Contains(got, "STALE_LEADER_EPOCH") != (code != 0) {
			t.Errorf("code %#x: want %s, got %s", uint16(code), want, got)
		}
	}
}
