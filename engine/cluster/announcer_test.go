package cluster

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestAnnouncer_NamesEachLeaderOnceItCanServe(t *testing.T) {
	const self, ms = replica.NodeID(1), time.Millisecond
	a := newLeaderAnnouncer(self, 200*ms)
	for _, step := range []struct {
		what      string
		now       time.Duration
		heard     replica.NodeID // sends a message first
		leader    replica.NodeID
		epoch     replica.Epoch
		serving   bool
		wantEpoch uint32
		wantID    uint16
		handover  bool
	}{
		{what: "no leader yet", epoch: 1},
		{what: "the first leader", now: 10 * ms, leader: 2, epoch: 1, wantEpoch: 1, wantID: 1},
		{what: "a heartbeat", now: 1000 * ms, heard: 2, leader: 2, epoch: 1, wantEpoch: 1, wantID: 1},
		{what: "a transfer", now: 1020 * ms, leader: 3, epoch: 2, wantEpoch: 2, wantID: 2, handover: true},
		{what: "a campaign", now: 1220 * ms, heard: 2, epoch: 3, wantEpoch: 2, wantID: 2, handover: true},
		{what: "elected", now: 1225 * ms, leader: self, epoch: 3, wantEpoch: 2, wantID: 2, handover: true},
		{what: "serving", now: 1230 * ms, leader: self, epoch: 3, serving: true, wantEpoch: 3, wantID: 0},
		{what: "replaced", now: 9000 * ms, leader: 2, epoch: 4, wantEpoch: 4, wantID: 1, handover: true},
	} {
		before := a.feed.Current()
		if step.heard != 0 {
			a.onPeerMessage(step.now, step.heard)
		}
		a.update(step.now, step.leader, &NodeStatus{Epoch: step.epoch, Serving: step.serving})
		got := a.feed.Current().Leadership
		if got.Epoch != step.wantEpoch || got.LeaderID != step.wantID ||
			(got.Flags == protocol.LeadershipFlagHandover) != step.handover {
			t.Fatalf("%s: announced %+v", step.what, got)
		}
		if woken := a.feed.Current() != before; woken != (got.Epoch != before.Leadership.Epoch) {
			t.Fatalf("%s: watchers woken: %v", step.what, woken)
		}
	}
}
