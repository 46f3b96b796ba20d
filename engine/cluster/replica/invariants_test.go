package replica

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/invariant/invarianttest"
)

func TestInvariants_FireOnABrokenLog(t *testing.T) {
	// Both logs have committed round 5 and flushed round 6.
	for name, breakIt := range map[string]func(follows, leads *Log){
		"replica.round_epoch_promised":      func(l, _ *Log) { l.recordWrite(4) },
		"replica.committed_never_truncated": func(l, _ *Log) { l.truncateFrom(5) },
		"replica.leader_never_truncates":    func(_, l *Log) { l.truncateFrom(6) },
		"replica.commit_in_own_epoch": func(_, l *Log) {
			l.epochRanges.list[1].epoch = 2
			l.PeerFlushed(2, 3, 2, true, 6)
		},
		"replica.commit_within_log": func(_, l *Log) {
			l.peers[0].flushedIndex, l.peers[1].flushedIndex = 7, 7
			l.advanceCommit()
		},
		"replica.seal_in_promised_epoch": func(_, l *Log) {
			l.fencedEpoch++
			_, _ = l.Seal()
		},
		"replica.ack_in_promised_epoch": func(l, _ *Log) {
			l.fencedEpoch++
			l.Ack()
		},
		"replica.flushed_within_log": func(l, _ *Log) {
			l.flushedIndex++
			l.Ack()
		},
	} {
		t.Run(name, func(t *testing.T) {
			follows, leads := following(t, 3, Point{2, 5}, Point{2, 6}), leading(t, 3, Point{2, 5})
			invarianttest.Want(t, name, func() { breakIt(follows, leads) })
		})
	}
}

func TestInvariants_FireOnABrokenNode(t *testing.T) {
	for name, breakIt := range map[string]func(*Node){
		"replica.promise_increases":   func(n *Node) { n.promiseEpoch(3, 2) },
		"replica.elected_by_majority": (*Node).becomeElected,
		"replica.elected_after_persist": func(n *Node) {
			n.campaign()
			n.peers[0].respondedToCampaign, n.peers[0].voteGranted = true, true
			n.becomeElected()
		},
		"replica.lead_in_promised_epoch": func(n *Node) {
			n.campaign()
			n.promiseEpoch(9, 2)
			n.becomeLeader()
		},
		"replica.serve_under_lease": func(n *Node) {
			n.role = leader
			n.startServing()
		},
		"replica.follow_after_persist": func(n *Node) {
			n.promiseEpoch(4, 2)
			n.leaderToFollow = 2
			n.followAnnouncedLeader()
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNodeRig(t, formed(3)).n
			invarianttest.Want(t, name, func() { breakIt(n) })
		})
	}
}
