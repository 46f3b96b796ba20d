package replica

import (
	"testing"
	"time"
)

// What node 2 sends to node 1 when both campaign for epoch 2.
var (
	rivalsPrepare = Message{Kind: KindPrepare, Epoch: 2}
	rivalsRefusal = Message{Kind: KindRefuse, Epoch: 2, Session: 2, Reason: StaleEpoch}
)

// newCandidateRig returns a candidate for epoch 2 that has the pre-votes of the given nodes. The others are silent.
func newCandidateRig(t *testing.T, responding ...NodeID) *nodeRig {
	t.Helper()
	s := newNodeRig(t, formed(1))
	for s.n.role != preCandidate {
		s.advanceTime(10 * time.Millisecond)
	}
	for _, id := range responding {
		s.recv(id, Message{Kind: KindPreVoteAck, Session: s.n.election.preVoteID, Granted: true})
	}
	if s.n.role != candidate || s.n.election.epoch != 2 {
		t.Fatalf("the node is %s in epoch %d", s.n.Role(), s.n.election.epoch)
	}
	s.clear()
	return s
}

func TestSplitVote_EndsAtOnceIfTheThirdNodeIsSilent(t *testing.T) {
	for name, messages := range map[string][2]Message{
		"the rival's promise was durable first":  {rivalsPrepare, rivalsRefusal},
		"the rival's promise was durable second": {rivalsRefusal, rivalsPrepare},
	} {
		t.Run(name, func(t *testing.T) {
			s := newCandidateRig(t, 2)
			s.recv(2, messages[0])
			if s.saw(EventElectionLost) {
				t.Fatal("the node gave up before the rival could know of the split")
			}
			s.recv(2, messages[1])
			s.only(KindRefuse)
			s.recv(2, Message{Kind: KindPreVote, Epoch: 3})
			if !s.only(KindPreVoteAck).Message.Granted {
				t.Errorf("the node is %s, and refuses the rival's next attempt", s.n.Role())
			}
			s.advanceTime(DefaultLease / 2)
			if len(s.sent(KindPreVote)) == 0 {
				t.Error("the node has made no new attempt within half a lease")
			}
		})
	}
}

func TestSplitVote_IsDecidedByAThirdNodeThatResponds(t *testing.T) {
	s := newCandidateRig(t, 2, 3)
	s.recv(2, rivalsPrepare)
	s.recv(2, rivalsRefusal)
	s.advanceTime(DefaultLease / 2) // node 3 has a slow disk
	s.recv(3, Message{Kind: KindPromise, Epoch: 2, Ends: s.ends})
	if s.n.role != leader {
		t.Errorf("the node is %s", s.n.Role())
	}
}

// Node 2 has promised the epoch to node 3, which this node cannot reach. A new attempt would disrupt that election.
func TestSplitVote_IsNotAssumedIfThePeerDoesNotCampaign(t *testing.T) {
	s := newCandidateRig(t, 2)
	s.recv(2, rivalsRefusal)
	s.advanceTime(DefaultLease / 2)
	if s.n.role != candidate {
		t.Errorf("the node is %s", s.n.Role())
	}
}
