package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Planned leadership transfer. The leader nominates a follower in its heartbeats. Once the nominee has confirmed and
// the host has drained its writes, the leader resigns, and the nominee campaigns without the usual delay.
// The election is an ordinary one, so safety does not depend on anything in this file.

// MaxTransferLag is how many bytes a nominee may be behind. Writes pause until it has flushed them.
const MaxTransferLag = 16 << 20

// The errors of NomineeReady, which say why the nominee cannot take over. Each text is meant to follow the words "node
// N".
var (
	ErrNomineeDown     = errors.New("is down or unreachable from the leader, or its disk is stalled")
	ErrNomineeLearner  = errors.New("is a learner: it is still copying the cluster's data")
	ErrNomineeSuspect  = errors.New("is recovering from a damaged journal and does not vote yet")
	ErrNomineeBehind   = errors.New("is too far behind the leader")
	ErrNomineeFull     = errors.New("has a nearly full disk")
	ErrNomineeDeclines = errors.New("cannot stand for election: it is stopping, it has just resigned, or its disk is stalled or damaged")
)

// chosenSuccessor is a leader's choice of a successor. The zero value is none.
type chosenSuccessor struct {
	nomineeID     NodeID
	nominatedAt   time.Duration
	declined      bool // the nominee's latest response said that it cannot campaign
	byUnfitLeader bool // the leader is unfit and made this nomination itself
	// Once an unfit leader drains, it resigns by drainDeadline, and gives leaderUnfitness as the reason.
	drainDeadline   time.Duration
	leaderUnfitness Unfitness
}

// Nominate makes a leader ask a follower to prepare for taking over. An id of 0 withdraws the nomination, which
// otherwise ends with the leadership. A leader that is Draining keeps its nominee.
func (n *Node) Nominate(now time.Duration, id NodeID) {
	n.advanceClock(now)
	if n.Draining() {
		return
	}
	n.leadership.nominee = chosenSuccessor{}
	if n.role == leader && n.peer(id) != nil {
		n.leadership.nominee = chosenSuccessor{nomineeID: id, nominatedAt: n.now}
		n.sendHeartbeats()
	}
	n.maybeHandOverAndEmitState()
}

// NomineeReady returns nil if the nominee has responded since its nomination and could take over now. The result
// flushed is true if the nominee has also flushed every round of this leader.
func (n *Node) NomineeReady(now time.Duration) (flushed bool, err error) {
	n.advanceClock(now)
	p := n.peer(n.leadership.nominee.nomineeID)
	switch {
	case n.role != leader || p == nil || !p.responds(n.now, &n.cfg):
		return false, ErrNomineeDown
	case p.standing == Learner:
		return false, ErrNomineeLearner
	case p.standing == Suspect:
		return false, ErrNomineeSuspect
	case !p.renewal.since(n.leadership.nominee.nominatedAt):
		return false, ErrNomineeDown
	case p.unfitReasons != 0:
		return false, fmt.Errorf("%w: %v", ErrNomineeUnfit, p.unfitReasons)
	case p.diskSpace.Full:
		return false, ErrNomineeFull
	case !p.isInSync(n.now, &n.cfg) || p.unflushedBytes() > MaxTransferLag:
		return false, ErrNomineeBehind
	case n.leadership.nominee.declined:
		return false, ErrNomineeDeclines
	}
	return !slices.ContainsFunc(p.logProgress, func(l followerLogProgress) bool { return l.lastRoundUnflushed }), nil
}

// Transfer makes the leader step down in favour of its nominee, unless NomineeReady returns an error.
func (n *Node) Transfer(now time.Duration) error {
	if _, err := n.NomineeReady(now); err != nil {
		return err
	}
	n.handOver(n.peer(n.leadership.nominee.nomineeID), EventTransfer, 0)
	n.maybeHandOverAndEmitState()
	return nil
}

// releaseFollowers sends RESIGN to both followers of a leader that has stepped down in favor of a successor. That node
// may need the third node's vote, because this one cannot promise while its disk or a loop is stalled. The parameter
// resign holds the optional fields of the successor's message.
func (n *Node) releaseFollowers(successor NodeID, resign Message) {
	resign.Kind, resign.Epoch = KindResign, n.persistentState.Promised
	// The third node comes first, so that it is usually free to vote when the successor asks.
	for i := range n.peers {
		if id := n.peers[i].id; id != successor && !mutant.Is("handover-releases-one") {
			n.send(id, Message{Kind: KindResign, Epoch: resign.Epoch, Unfit: resign.Unfit | otherSuccessor})
		}
	}
	n.send(successor, resign)
	n.grantCandidateTime(successor) // the successor campaigns first
	n.nextPreVoteAt = max(n.nextPreVoteAt, n.now+2*n.cfg.grace())
}

// unflushedBytes returns how many bytes a follower has yet to flush.
func (p *peerState) unflushedBytes() (bytes uint64) {
	for k := range p.logProgress {
		bytes += p.logProgress[k].lagBytes
	}
	return bytes
}
