package replica

import (
	"slices"
	"testing"
	"time"
)

// Otherwise the damaged partition would stay unavailable, and the third node empty, until the clock is corrected.
func TestRelieve_AcceptsAWrongClockButNoStalledLoop(t *testing.T) {
	for reason, handsOver := range map[Unfitness]bool{WrongClock: true, StalledLoop: false} {
		s := newNodeRig(t, formed(1))
		s.lead()
		s.join(2, roomy)
		s.ackHeartbeats(map[NodeID]Space{2: roomy})
		s.progress(1, 1, PeerProgress{Node: 2, Instance: 2, Voter: true, Flushed: 1})
		s.recv(3, Message{
			Kind: KindInstallAck, Epoch: s.n.persistentState.Promised, Session: s.n.peer(3).installSessionID, Instance: 3, Space: roomy,
			Standing: Learner, Ends: slices.Clone(s.ends),
		})
		s.n.peer(2).unfitReasons = reason
		s.do(func(now time.Duration) { s.n.Relieve(now) })
		if (s.n.role == follower) != handsOver {
			t.Errorf("the intact node is unfit because %v, and the damaged one is %s", reason, s.n.Role())
		}
	}
}
