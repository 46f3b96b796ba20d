package health

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

func TestHealth_OnlyANodeThatCountsIsHealthy(t *testing.T) {
	for _, tt := range []struct {
		name  string
		st    cluster.NodeStatus
		ok    bool
		state string
	}{
		{"serving leader", cluster.NodeStatus{Role: "leader", Serving: true, Epoch: 7, LeaderName: "0", LeaderAddr: "a:1"},
			true, "leader of epoch 7, quorum healthy, serving"},
		{"leader that lacks a follower", cluster.NodeStatus{Role: "leader", Serving: true, Epoch: 7, Quorum: replica.Soft, LeaderAddr: "a:1"},
			true, "leader of epoch 7, quorum soft, serving"},
		{"leader without a majority", cluster.NodeStatus{Role: "leader", Epoch: 7, LeaderName: "0", LeaderAddr: "a:1"},
			false, "leader of epoch 7 without a majority: read only"},
		{"follower", cluster.NodeStatus{Role: "follower", Epoch: 7, LeaderName: "2", LeaderAddr: "a:1"},
			true, "follows node 2 in epoch 7 as a voter"},
		{"follower without a leader", cluster.NodeStatus{Role: "follower", Epoch: 7}, false, "no leader is known"},
		{"learner", cluster.NodeStatus{Role: "follower", Epoch: 7, Standing: replica.Learner, LeaderName: "2", LeaderAddr: "a:1"},
			false, "catching up as a learner: follows node 2 in epoch 7"},
		{"suspect", cluster.NodeStatus{Role: "follower", Epoch: 7, Standing: replica.Suspect, LeaderName: "2", LeaderAddr: "a:1"},
			false, "catching up as a suspect: follows node 2 in epoch 7"},
		{"follower that was away", cluster.NodeStatus{Role: "follower", Epoch: 7, Behind: true, LeaderName: "2", LeaderAddr: "a:1"},
			false, "catching up as a voter: follows node 2 in epoch 7"},
		{"follower that is stuck", cluster.NodeStatus{Role: "follower", Epoch: 7, Behind: true, CatchupStalled: true, LeaderName: "2", LeaderAddr: "a:1"},
			false, "catching up as a voter: follows node 2 in epoch 7, but makes no progress: see its log"},
		{"node that was suspended", cluster.NodeStatus{Role: "leader", Serving: true, Frozen: true, Epoch: 7, LeaderName: "0", LeaderAddr: "a:1"},
			false, "this node is unresponsive: the process was suspended or its disk hangs"},
		{"follower whose disk hangs", cluster.NodeStatus{Role: "follower", Epoch: 7, Stalled: true, LeaderName: "2", LeaderAddr: "a:1"},
			false, "this node's disk is stalled: a write has not completed"},
		{"follower that has committed something else", cluster.NodeStatus{Role: "follower", Epoch: 7, Diverged: true, LeaderName: "2", LeaderAddr: "a:1"},
			false, "this node and its leader have conflicting committed records (0x6009): see docs/operating/repair.md"},
		{"leader that knows of full disks", cluster.NodeStatus{Role: "leader", Serving: true, Epoch: 7, LeaderAddr: "a:1", FullDisks: cluster.FullDisks{1, 3}},
			true, "leader of epoch 7, quorum healthy, serving; disks nearly full: 0, 2"},
		{"follower with a full disk", cluster.NodeStatus{Role: "follower", Epoch: 7, Behind: true, LeaderName: "2", LeaderAddr: "a:1", FullDisks: cluster.FullDisks{1}},
			false, "catching up as a voter: follows node 2 in epoch 7; disks nearly full: 0"},
		{"learner without a leader", cluster.NodeStatus{Role: "follower", Standing: replica.Learner},
			false, "catching up as a learner: no leader is known"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if r := Node(&tt.st, engine.Health{}, nil); r.Healthy != tt.ok || r.String() != tt.state {
				t.Errorf("got %v %q, want %v %q", r.Healthy, r, tt.ok, tt.state)
			}
		})
	}
	damaged := cluster.NodeStatus{Role: "leader", Epoch: 7, LeaderName: "0", LeaderAddr: "a:1"}
	quarantined := engine.Health{Restriction: "except 2 quarantined partitions", Quarantined: true}
	if state := Node(&damaged, quarantined, nil).String(); state != "leader of epoch 7 without a majority: read only, except 2 quarantined partitions" {
		t.Errorf("a damaged leader without a majority says %q", state)
	}
}

func TestForming_NamesTheNodesThatAreMissing(t *testing.T) {
	if state := NodeWithoutEngine(&cluster.NodeStatus{}, []string{"node 1 (a:1): refused", "node 2 (a:2): connecting"}).String(); state !=
		"waiting for the other nodes to form the cluster: node 1 (a:1): refused; node 2 (a:2): connecting" {
		t.Error(state)
	}
	if state := NodeWithoutEngine(&cluster.NodeStatus{}, nil).String(); strings.Contains(state, "waiting") {
		t.Errorf("with all nodes connected: %s", state)
	}
}

func TestNode_SaysWhoIsMissingWhereNobodyLeads(t *testing.T) {
	for _, test := range []struct {
		st   cluster.NodeStatus
		want string
	}{
		{cluster.NodeStatus{Role: "candidate"}, ": node 1 (a:1): refused"},
		{cluster.NodeStatus{Role: "leader", LeaderAddr: "a:0"}, ": node 1 (a:1): refused"},
		{cluster.NodeStatus{Role: "leader", LeaderAddr: "a:0", Serving: true}, ""},
		{cluster.NodeStatus{Role: "follower", LeaderAddr: "a:2", Behind: true}, ""},
	} {
		got := Node(&test.st, engine.Health{}, []string{"node 1 (a:1): refused"}).String()
		if got != Node(&test.st, engine.Health{}, nil).String()+test.want {
			t.Errorf("%+v: %q", test.st, got)
		}
	}
}
