package replica

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/invariant"
)

// Stamp is the replication data that a leader writes into each new round; see Log.Seal.
type Stamp struct {
	Point  Point
	Prev   Point // the preceding round
	Commit Index // committed when the round was sealed
	// Opening is set in the first round of an epoch.
	Opening bool
	// Ticket identifies the write. The host passes it to Log.Flushed once the round is durable.
	Ticket uint64
}

// Send is a round or a probe to be sent to a follower.
type Send struct {
	Epoch Epoch
	// Prev is the preceding round. A follower that lacks it rejects the send.
	Prev Point
	// Index is the round to send, or 0 for a probe, which carries no round and shows the follower how far it agrees.
	Index  Index
	Commit Index
}

// Lead makes this node the log's leader in epoch. The log must durably hold every round that the election found on the
// other nodes. The caller must next call Seal for the epoch's first round. Rounds are sent to a follower only after
// Join was called for it.
func (l *Log) Lead(epoch Epoch) error {
	// Sealing rounds in an epoch that already has some could give two different rounds the same Point.
	if epoch < l.fencedEpoch || epoch == l.epoch || epoch <= l.epochRanges.lastEpoch() {
		return fmt.Errorf("%w: lead epoch %d (fenced at %d, in epoch %d, last round %s)", ErrLogState, epoch,
			l.fencedEpoch, l.epoch, l.Last())
	}
	l.fencedEpoch, l.epoch, l.leading, l.needsCatchup = epoch, epoch, true, false
	l.epochFirstIndex = l.epochRanges.lastIndex + 1
	// Flushes acknowledged in an earlier epoch may be of rounds that have since been replaced.
	for i := range l.peers {
		l.peers[i] = logPeer{node: l.peers[i].node}
	}
	return nil
}

// Opening returns the index of the first round of this leader's epoch. Clients must not be served while Commit is below
// it.
func (l *Log) Opening() Index { return l.epochFirstIndex }

// Seal assigns the epoch and the next index to the round that the leader is about to write.
func (l *Log) Seal() (Stamp, error) {
	if !l.leading {
		return Stamp{}, fmt.Errorf("%w: seal without leading", ErrLogState)
	}
	if l.epoch != l.fencedEpoch {
		invariant.Fail("replica.seal_in_promised_epoch", "epoch", l.epoch, "fenced", l.fencedEpoch)
	}
	prev := l.Last()
	ticket := l.recordWrite(l.epoch)
	return Stamp{
		Point: l.Last(), Prev: prev, Commit: l.commitIndex,
		Opening: l.epochRanges.lastIndex == l.epochFirstIndex, Ticket: ticket,
	}, nil
}

func (l *Log) peer(n NodeID) *logPeer {
	for i := range l.peers {
		if l.peers[i].node == n {
			return &l.peers[i]
		}
	}
	return nil
}

// Join tells a leader where a follower's log ends (see PeerJoined), and starts sending rounds to it. It returns
// ErrDivergent if the follower has committed a round that this log lacks.
func (l *Log) Join(peer NodeID, epoch Epoch, instance Instance, voter bool, end End) error {
	p := l.peer(peer)
	if p == nil || !l.leading || epoch != l.epoch {
		return fmt.Errorf("%w: node %d joins epoch %d (in epoch %d, leading %t)", ErrLogState, peer, epoch, l.epoch, l.leading)
	}
	// A new instance may have lost what the previous one flushed.
	if p.instance != instance {
		*p = logPeer{node: peer, instance: instance}
	}
	// A voter stays a voter. A node that loses its vote also gets a new instance, so a non-voting report from the same
	// instance is merely an old message.
	p.voter, p.resendingUpTo = p.voter || voter, 0
	if err := l.findMatchIndex(p, end); err != nil {
		return err
	}
	l.advanceCommit()
	return nil
}

// findMatchIndex finds a round up to which a follower's log equals this one, and resumes sending after it.
func (l *Log) findMatchIndex(p *logPeer, end End) error {
	p.acceptingRounds, p.diverged = false, false
	last, commit := end.Last, min(end.Commit, end.Last.Index)
	// If the follower has had a later leader, this one is out of date, and a difference is not divergence.
	if last.Epoch > l.epoch {
		return fmt.Errorf("%w: epoch %d is over, a follower has rounds of epoch %d", ErrLogState, l.epoch, last.Epoch)
	}
	// A leader has every round committed up to its epoch, so any conflict with the follower's committed rounds means
	// that one of the logs is wrong. This check and the next one look for such a conflict.
	if commit > l.epochRanges.lastIndex {
		p.markDiverged(commit)
		return fmt.Errorf("%w: it has committed round %d, this log ends at %s", ErrDivergent, commit, l.Last())
	}
	committed := end.Floor
	if last.Index == commit {
		committed = last
	}
	if e, known := l.epochRanges.epochAt(commit); known && committed.Index == commit && committed.Epoch != 0 &&
		committed.Epoch != e {
		p.markDiverged(commit)
		return fmt.Errorf("%w: it has committed round %s, this log has %s", ErrDivergent, committed, Point{Epoch: e, Index: commit})
	}
	// The logs agree at least up to the follower's commit index.
	agree, epoch := commit, Epoch(0)
	switch e, known := l.epochRanges.epochAt(last.Index); {
	case known && e == last.Epoch:
		// This log has the follower's last flushed round, so the follower's log is a durable prefix of it.
		agree = last.Index
		p.flushedIndex = max(p.flushedIndex, agree)
	default:
		// Rounds of one epoch come from one leader. If both logs have some, they agree as far as both have them.
		if i, found := l.epochRanges.lastIndexOf(last.Epoch); found {
			if i = min(i, last.Index); i > agree {
				agree, epoch = i, last.Epoch
			}
		}
	}
	if agree < p.flushedIndex {
		// The follower has acknowledged more than this report shows, so the report is outdated. Trust the
		// acknowledgement.
		agree, epoch = p.flushedIndex, 0
	}
	p.matchEpoch, p.awaitedCatchupIndex = epoch, 0
	p.acceptingRounds, p.matchIndex, p.nextIndexToSend, p.needsMatchProbe, p.respondedSinceMatch =
		true, agree, agree+1, true, false
	return nil
}

// markDiverged stops counting a follower whose committed rounds up to index conflict with this log. The follower gets
// no more rounds. Once this log has reached index, it gets a probe for that index, so that it discovers the divergence
// itself.
func (p *logPeer) markDiverged(index Index) {
	p.diverged, p.flushedIndex, p.voter = true, 0, false
	p.matchEpoch, p.awaitedCatchupIndex = 0, 0
	p.acceptingRounds, p.matchIndex, p.nextIndexToSend, p.needsMatchProbe, p.respondedSinceMatch =
		true, index, index+1, true, false
}

// Rejected tells a leader that a follower has refused a round or a probe. The parameter end is where the follower's log
// ends. The leader then resends from where the two logs agree. During that resend it ignores further gaps, because they
// concern rounds that were already in flight. If the resent rounds are lost too, the host calls Resend.
func (l *Log) Rejected(peer NodeID, epoch Epoch, instance Instance, verdict VerdictKind, end End) error {
	p := l.peer(peer)
	if p == nil || !l.leading || epoch != l.epoch || !p.acceptingRounds || p.instance != instance {
		return nil // from another epoch or instance
	}
	if verdict == Divergent {
		p.markDiverged(min(end.Commit, end.Last.Index))
	}
	if p.diverged {
		p.needsMatchProbe, p.respondedSinceMatch = false, true // the follower has seen the conflict, so stop probing
		return nil
	}
	// This refusal may be of a round that was in flight before the resend began.
	if p.flushedIndex < p.resendingUpTo {
		return nil
	}
	p.resendingUpTo = p.nextIndexToSend - 1
	return l.findMatchIndex(p, end)
}

// Left tells a leader that a follower is unreachable. Its flushes still count, and sending resumes after Join.
func (l *Log) Left(peer NodeID) {
	if p := l.peer(peer); p != nil {
		p.acceptingRounds, p.awaitedCatchupIndex = false, 0
	}
}

// Skip tells a leader that the round which Next named is no longer in memory. The parameter base is the round just
// before the oldest one in memory. The host keeps notifying the follower until it responds or starts a catch-up.
// Sending resumes once the follower acknowledges base.
func (l *Log) Skip(peer NodeID, base Point) {
	if p := l.peer(peer); p != nil && p.acceptingRounds {
		p.acceptingRounds, p.awaitedCatchupIndex = false, base.Index
	}
}

// Next returns what to send to a follower next; false if there is nothing, or the follower hasn't joined.
func (l *Log) Next(peer NodeID) (Send, bool) {
	p := l.peer(peer)
	if p == nil || !l.leading || !p.acceptingRounds {
		return Send{}, false
	}
	if p.diverged && p.matchIndex > l.epochRanges.lastIndex {
		return Send{}, false
	}
	e, known := l.epochRanges.epochAt(p.nextIndexToSend - 1)
	switch {
	case known:
	case p.nextIndexToSend-1 == p.matchIndex:
		e = p.matchEpoch
	default:
		e = 0 // forgotten; the follower knows the round as committed, or has it from this leader
	}
	s := Send{Epoch: l.epoch, Prev: Point{Epoch: e, Index: p.nextIndexToSend - 1}, Commit: l.commitIndex}
	if p.nextIndexToSend <= l.epochRanges.lastIndex && !p.diverged {
		s.Index = p.nextIndexToSend
		return s, true
	}
	return s, p.needsMatchProbe
}

// Sent tells the log that the result of Next was handed to the transport.
func (l *Log) Sent(peer NodeID, s Send) {
	p := l.peer(peer)
	if p == nil || s.Epoch != l.epoch || !p.acceptingRounds || s.Prev.Index+1 != p.nextIndexToSend {
		return
	}
	p.needsMatchProbe = false
	if s.Index > 0 {
		p.nextIndexToSend = s.Index + 1
	}
}

// Unanswered reports whether a joined follower has yet to respond to something that was sent. The host times that, and
// calls Resend when it has lasted too long.
func (l *Log) Unanswered(peer NodeID) bool {
	p := l.peer(peer)
	return p != nil && l.leading && p.acceptingRounds &&
		(!p.respondedSinceMatch || (!p.diverged && max(p.flushedIndex, p.matchIndex)+1 < p.nextIndexToSend))
}

// Resend makes the leader send a follower's unacknowledged rounds again. It is for a transport that has dropped rounds,
// or a follower that has been silent for too long.
func (l *Log) Resend(peer NodeID) {
	if p := l.peer(peer); p != nil && p.acceptingRounds {
		p.nextIndexToSend, p.needsMatchProbe, p.resendingUpTo =
			min(p.nextIndexToSend, max(p.flushedIndex, p.matchIndex)+1), true, 0
	}
}

// PeerFlushed handles a follower's FLUSHED: its log equals the leader's and is durable up to index. The parameter voter
// is true if the follower says that it is a voter. PeerFlushed reports whether Commit advanced.
func (l *Log) PeerFlushed(peer NodeID, epoch Epoch, instance Instance, voter bool, index Index) bool {
	p := l.peer(peer)
	// Ignore a report from another epoch, in which the index may name a different round. Also ignore one from another
	// instance of the follower, which may since have lost those rounds.
	if p == nil || !l.leading || epoch != l.epoch || p.instance != instance || instance == 0 ||
		index > l.epochRanges.lastIndex || p.diverged {
		return false
	}
	// The follower claims to be a voter only once its promotion is durable, so its flushes can count at once.
	p.voter = p.voter || voter
	p.respondedSinceMatch = true
	// FLUSHED frames may arrive out of order, and each covers all earlier rounds.
	p.flushedIndex = max(p.flushedIndex, index)
	p.nextIndexToSend = max(p.nextIndexToSend, p.flushedIndex+1)
	if p.awaitedCatchupIndex > 0 && p.flushedIndex >= p.awaitedCatchupIndex {
		p.acceptingRounds, p.awaitedCatchupIndex = true, 0
	}
	before := l.commitIndex
	l.advanceCommit()
	return l.commitIndex > before
}

// PeerWindow returns how far a follower is known to have this log's rounds, and the next round to send to it. The host
// limits the bytes between the two.
func (l *Log) PeerWindow(peer NodeID) (has, next Index) {
	if p := l.peer(peer); p != nil {
		return max(p.flushedIndex, p.matchIndex), p.nextIndexToSend
	}
	return 0, 0
}
