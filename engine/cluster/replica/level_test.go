package replica

import (
	"testing"
	"time"
)

const minLevel, maxLevel = 6, 7

// newOldDataRig returns a node whose state has no feature level.
func newOldDataRig(t *testing.T) *nodeRig {
	s := newNodeRig(t, formed(1))
	s.n.cfg.MinLevel, s.n.cfg.MaxLevel = minLevel, maxLevel
	return s
}

func TestLevel_OnePeerSufficesForTheMinimumButNotForTheNext(t *testing.T) {
	s := newOldDataRig(t)
	s.advanceTime(time.Second)
	s.recv(2, Message{Kind: KindPreVoteAck, Session: s.n.election.preVoteID, Granted: true, MaxLevel: maxLevel})
	prepare := s.sent(KindPrepare)
	if len(prepare) == 0 || prepare[0].Message.Level != minLevel {
		t.Fatalf("the candidate sent %+v, want the level %d", prepare, minLevel)
	}
	s.recv(2, Message{Kind: KindPromise, Epoch: s.n.State().Promised, Ends: s.ends, Level: minLevel, MaxLevel: maxLevel})
	s.do(s.n.RaiseLevel)
	if s.n.role != leader || s.n.State().Level != minLevel {
		t.Errorf("the node is %s at level %d", s.n.Role(), s.n.State().Level)
	}
}

func TestLevel_NoPromiseBeforeTheMinimumIsDurable(t *testing.T) {
	s := newOldDataRig(t)
	s.holdPersist = true
	s.recv(2, Message{Kind: KindPrepare, Epoch: 2, MaxLevel: minLevel})
	if len(s.sent(KindPromise)) > 0 {
		t.Fatal("the node promised before its level was durable")
	}
	s.holdPersist = false
	s.release()
	s.drain()
	if level := s.only(KindPromise).Message.Level; level != minLevel {
		t.Errorf("the promise has level %d", level)
	}
}

func TestLevel_AnOlderPeerIsIgnoredAndChangesNothing(t *testing.T) {
	s := newOldDataRig(t)
	s.clear()
	s.recv(2, Message{Kind: KindPrepare, Epoch: 2, MaxLevel: minLevel - 1})
	if len(s.out) > 0 || s.n.State() != formed(1) {
		t.Errorf("the node has the state %+v and the outputs %+v", s.n.State(), s.out)
	}
}

func TestLevel_ANodeWithoutPeersPersistsTheMinimumAtOnce(t *testing.T) {
	cfg := Config{
		Self: 1, Nodes: []NodeID{1}, Logs: 2, MinLevel: minLevel, MaxLevel: maxLevel, Rand: func() uint64 { return 1 },
	}
	n, err := New(cfg, formed(1), 0)
	if err != nil {
		t.Fatal(err)
	}
	if saved := outputs[Persist](&nodeRig{out: n.Take()}); len(saved) != 1 || saved[0].State.Level != minLevel {
		t.Errorf("the node persists %+v", saved)
	}
}
