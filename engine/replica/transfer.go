package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// A planned leadership transfer. The leader nominates a follower in its heartbeats. Once the nominee has confirmed and the host has drained
// its writes, the leader resigns to it alone, and it stands without the usual delay. The election itself is an ordinary one, so safety does
// not depend on anything in this file.

// MaxTransferLag is how many bytes a nominee may be behind. Writes pause until it has flushed them.
const MaxTransferLag = 16 << 20

// Why the nominee cannot take over. Each text completes "node N ...".
var (
	ErrNomineeDown     = errors.New("is down or unreachable from the leader")
	ErrNomineeLearner  = errors.New("is a learner: it is still copying the cluster's data")
	ErrNomineeSuspect  = errors.New("is recovering from a damaged journal and does not vote yet")
	ErrNomineeBehind   = errors.New("is too far behind the leader")
	ErrNomineeFull     = errors.New("has a nearly full disk")
	ErrNomineeDeclines = errors.New("cannot stand for election: it is stopping, or its disk is stalled or damaged")
)

// nomination is a leader's choice of a successor. The zero value is none.
type nomination struct {
	to       NodeID
	since    time.Duration
	declined bool // in its latest response
	unfit    bool // the leader chose it because it is unfit itself
}

// Nominate makes a leader ask a follower to prepare for taking over; 0 withdraws the nomination. It ends with the leadership.
func (n *Node) Nominate(now time.Duration, id NodeID) {
	n.begin(now)
	n.lead.nominee = nomination{}
	if n.role == leader && n.peer(id) != nil {
		n.lead.nominee = nomination{to: id, since: n.now}
		n.beat()
	}
	n.update()
}

// NomineeReady returns nil if the nominee has responded since its nomination and could take over now. flushed reports that it also has
// every round of this leader.
func (n *Node) NomineeReady(now time.Duration) (flushed bool, err error) {
	n.begin(now)
	p := n.peer(n.lead.nominee.to)
	switch {
	case n.role != leader || p == nil || !p.bound || n.now-p.heard > n.cfg.Lease:
		return false, ErrNomineeDown
	case p.standing == Learner:
		return false, ErrNomineeLearner
	case p.standing == Suspect:
		return false, ErrNomineeSuspect
	case !p.hasAcked || p.acked < n.lead.nominee.since:
		return false, ErrNomineeDown
	case p.unfit != 0:
		return false, fmt.Errorf("%w: %v", ErrNomineeUnfit, p.unfit)
	case p.space.Full:
		return false, ErrNomineeFull
	case !n.whole(p) || p.owed() > MaxTransferLag:
		return false, ErrNomineeBehind
	case n.lead.nominee.declined:
		return false, ErrNomineeDeclines
	}
	return !slices.ContainsFunc(p.logs, func(l peerLog) bool { return l.behind }), nil
}

// Transfer makes the leader step down in favour of its nominee, unless NomineeReady returns an error.
func (n *Node) Transfer(now time.Duration) error {
	if _, err := n.NomineeReady(now); err != nil {
		return err
	}
	n.handOver(n.peer(n.lead.nominee.to), EventTransfer, 0)
	n.update()
	return nil
}

// Nominated reports whether this node expects to serve as the leader shortly because of a transfer.
func (n *Node) Nominated(now time.Duration) bool { return now < n.nominatedUntil }

// hearNomination takes the flag of a heartbeat and returns the Reason for the response.
func (n *Node) hearNomination(nominated bool) Reason {
	n.nominatedUntil = 0
	if !nominated {
		return 0
	}
	if n.fitness.reasons != 0 {
		return NoVote
	}
	if !n.eligible() {
		// The known ends date from the last fence, and the live stream may have completed the logs since.
		if n.settled() && n.incomplete() && !n.awaitFence && !slices.Contains(n.cure.catching, true) {
			n.emit(FenceLogs{Epoch: n.state.Promised})
		}
		return NoVote
	}
	n.nominatedUntil = n.now + n.cfg.Lease
	return 0
}

// owed returns how many bytes a follower has yet to flush.
func (p *peerState) owed() (bytes uint64) {
	for k := range p.logs {
		bytes += p.logs[k].bytes
	}
	return bytes
}
