package broker

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/replica"
)

func TestHealth_OnlyANodeThatCountsIsHealthy(t *testing.T) {
	for _, tt := range []struct {
		name  string
		st    engine.NodeStatus
		ok    bool
		state string
	}{
		{"serving leader", engine.NodeStatus{Role: "leader", Serving: true, Epoch: 7, LeaderName: "0", LeaderAddr: "a:1"},
			true, "leader of epoch 7, quorum healthy, serving"},
		{"leader that lacks a follower", engine.NodeStatus{Role: "leader", Serving: true, Epoch: 7, Quorum: replica.Soft, LeaderAddr: "a:1"},
			true, "leader of epoch 7, quorum soft, serving"},
		{"leader without a majority", engine.NodeStatus{Role: "leader", Epoch: 7, LeaderName: "0", LeaderAddr: "a:1"},
			false, "leader of epoch 7 without a majority: read only"},
		{"follower", engine.NodeStatus{Role: "follower", Epoch: 7, LeaderName: "2", LeaderAddr: "a:1"},
			true, "follows node 2 in epoch 7 as a voter"},
		{"follower without a leader", engine.NodeStatus{Role: "follower", Epoch: 7}, false, "no leader is known"},
		{"learner", engine.NodeStatus{Role: "follower", Epoch: 7, Standing: replica.Learner, LeaderName: "2", LeaderAddr: "a:1"},
			false, "catching up as a learner: follows node 2 in epoch 7"},
		{"suspect", engine.NodeStatus{Role: "follower", Epoch: 7, Standing: replica.Suspect, LeaderName: "2", LeaderAddr: "a:1"},
			false, "catching up as a suspect: follows node 2 in epoch 7"},
		{"follower that was away", engine.NodeStatus{Role: "follower", Epoch: 7, Behind: true, LeaderName: "2", LeaderAddr: "a:1"},
			false, "catching up as a voter: follows node 2 in epoch 7"},
		{"node that was suspended", engine.NodeStatus{Role: "leader", Serving: true, Frozen: true, Epoch: 7, LeaderName: "0", LeaderAddr: "a:1"},
			false, "this node is unresponsive: the process was suspended or its disk hangs"},
		{"follower whose disk hangs", engine.NodeStatus{Role: "follower", Epoch: 7, Stalled: true, LeaderName: "2", LeaderAddr: "a:1"},
			false, "this node's disk is stalled: a write has not completed"},
		{"follower that has committed something else", engine.NodeStatus{Role: "follower", Epoch: 7, Diverged: true, LeaderName: "2", LeaderAddr: "a:1"},
			false, "this node and its leader have conflicting committed records (0x6009): see docs/operating/repair.md"},
		{"leader that knows of full disks", engine.NodeStatus{Role: "leader", Serving: true, Epoch: 7, LeaderAddr: "a:1", FullDisks: engine.FullDisks{1, 3}},
			true, "leader of epoch 7, quorum healthy, serving; disks nearly full: 0, 2"},
		{"follower with a full disk", engine.NodeStatus{Role: "follower", Epoch: 7, Behind: true, LeaderName: "2", LeaderAddr: "a:1", FullDisks: engine.FullDisks{1}},
			false, "catching up as a voter: follows node 2 in epoch 7; disks nearly full: 0"},
		{"learner without a leader", engine.NodeStatus{Role: "follower", Standing: replica.Learner},
			false, "catching up as a learner: no leader is known"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if ok, state := clusterHealth(&tt.st, "serving"); ok != tt.ok || state != tt.state {
				t.Errorf("got %v %q, want %v %q", ok, state, tt.ok, tt.state)
			}
		})
	}
	damaged := engine.NodeStatus{Role: "leader", Epoch: 7, LeaderName: "0", LeaderAddr: "a:1"}
	if _, state := clusterHealth(&damaged, "serving, except 2 quarantined partitions"); state != "leader of epoch 7 without a majority: read only, except 2 quarantined partitions" {
		t.Errorf("a damaged leader without a majority says %q", state)
	}
}

// TestOpenNode_AnotherNodesDirectoryIsNamed starts node 1 on the directory of node 0, and of one that is no peer.
func TestOpenNode_AnotherNodesDirectoryIsNamed(t *testing.T) {
	for _, owner := range []int{0, 7} {
		c := clusterConfig()
		c.DataDir, c.NodeID = t.TempDir(), owner
		c.ListenPeer = "127.0.0.1:0"
		for i := range c.Peers {
			c.Peers[i].Addr = "127.0.0.1:1" // nobody is there
		}
		if owner == 7 {
			c.Peers[1].NodeID = 7
		}
		log := slog.New(slog.DiscardHandler)
		n, err := openNode(t.Context(), &c, new(source), nil, log)
		if err != nil {
			t.Fatal(err)
		}
		if err := n.close(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.NodeID, c.Peers[1].NodeID = 1, 1
		_, err = openNode(t.Context(), &c, new(source), nil, log)
		if want := fmt.Sprintf("belongs to node %d, and this is node 1", owner); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestHealth_NamesTheLargestRetentionHolds(t *testing.T) {
	holds := []coord.RetentionHold{{Topic: "t", Group: "z"}, {Topic: "t", Group: "a\nb"}, {Topic: "u", Group: "m"}, {Topic: "t", Group: "small"}}
	want := `serving; group "a\nb" blocks retention on topic "t"; group "m" blocks retention on topic "u"; group "z" blocks retention on topic "t"; 1 more in /topics`
	if got := withRemarks("serving", holdRemarks(holds)); got != want {
		t.Errorf("got %s", got)
	}
}
