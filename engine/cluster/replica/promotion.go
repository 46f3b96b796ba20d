package replica

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// voterPromotion tracks a learner or suspect until it may vote, and the catch-ups of any follower.
//
// The leader sends a promotion target in a heartbeat that has Confirmed set. The target is a position in each log;
// Node.choosePromotionTarget explains how it is chosen. Once the node has flushed every log up to the target, it
// persists that it is a voter, and only then says so in its messages.
type voterPromotion struct {
	catchingUpByLog      []bool // per log: a catch-up is running or due
	roundsDiscardedByLog []bool // per log: the catch-up has discarded rounds; see GivesUp
	catchupStartedByLog  []bool // per log: StartCatchup was emitted in this epoch
	suspectPersistToken  uint64 // the token of the Persist that marks this node as suspect

	targetEnds              []End   // the ends to reach; nil until the leader has sent them
	ackedIndexes            []Index // per log: how far it is flushed and matches the current leader's
	persistingVoterStanding bool    // the promotion is being persisted
	voterPersistToken       uint64  // the token of the Persist that stores the promotion
}

// resetPromotion forgets the promotion target, the log positions at which this node may vote again, and the progress
// toward it. Both are valid for one epoch only.
func (n *Node) resetPromotion() {
	n.promotion.targetEnds = nil
	n.promotion.ackedIndexes = make([]Index, n.logCount())
	n.promotion.catchupStartedByLog = make([]bool, n.logCount())
	if len(n.promotion.catchingUpByLog) != n.logCount() {
		n.promotion.catchingUpByLog, n.promotion.roundsDiscardedByLog =
			make([]bool, n.logCount()), make([]bool, n.logCount())
	}
	// A catch-up that has discarded rounds must finish. Any other is dropped, because the next leader may be able to
	// continue that log from memory.
	copy(n.promotion.catchingUpByLog, n.promotion.roundsDiscardedByLog)
}

// setPromotionTarget records how far this node must flush each log to become a voter. It keeps only the first target of
// an epoch and instance, because a target that kept moving might never be reached.
func (n *Node) setPromotionTarget(ends []End) {
	if n.standing != Voter && n.promotion.targetEnds == nil && !n.promotion.persistingVoterStanding {
		n.promotion.targetEnds = slices.Clone(ends)
		n.maybePromote()
	}
}

// Unannounced reports whether this node is non-voting and its leader may not know that yet. The leader confirms that it
// knows by sending a promotion target.
func (n *Node) Unannounced() bool { return n.standing != Voter && n.promotion.targetEnds == nil }

// Repairs reports whether the given follower's repair can draw on the copies of all three nodes. That requires that
// this node leads, that the follower is a suspect, and that both followers are reachable and are not learners.
func (n *Node) Repairs(id NodeID) bool {
	for i := range n.peers {
		p := &n.peers[i]
		if !p.connected || n.now-p.lastHeardAt > n.cfg.grace() || p.standing == Learner ||
			(p.id == id && p.standing == Voter) {
			return false
		}
	}
	return n.role == leader
}

// onFollowerProgress records how far a log is flushed and matches the leader's.
func (n *Node) onFollowerProgress(log int, p *Progress) {
	n.promotion.ackedIndexes[log] = p.Acked
	n.maybePromote()
}

// maybePromote starts persisting this node's promotion to voter if every log has reached the target.
func (n *Node) maybePromote() {
	// A diverged node never votes again. A log that is catching up may still discard rounds, and progress means
	// something only while this node follows the leader that set the target.
	if n.diverged || n.promotion.targetEnds == nil || n.promotion.persistingVoterStanding ||
		slices.Contains(n.promotion.catchingUpByLog, true) ||
		n.role != follower || n.leader == 0 || n.standing == Voter {
		return
	}
	for k, t := range n.promotion.targetEnds {
		// Wait until this log has reached the target. A round before the target may have been committed with a copy
		// that this node has since lost. If this node voted without that round, it could form a quorum with a peer that
		// never had it.
		if n.promotion.ackedIndexes[k] < t.Last.Index && !mutant.Is("learner-cured-early") {
			return
		}
	}
	// n.standing changes only once this is durable. Otherwise a commit could rely on a node that restarts as
	// non-voting.
	n.persistentState.Learner, n.persistentState.Suspect = false, false
	n.promotion.persistingVoterStanding, n.promotion.voterPersistToken = true, n.requestPersist()
}

// onStandingPersisted completes a promotion that has become durable, and starts any catch-up that was waiting until
// this node was durably recorded as a suspect.
func (n *Node) onStandingPersisted() {
	if c := &n.promotion; c.persistingVoterStanding && n.durablePersistToken >= c.voterPersistToken {
		c.persistingVoterStanding, c.targetEnds = false, nil
		n.standing = Voter
		n.emitEvent(EventVoter, n.cfg.Self, 0)
		if n.leader != 0 && n.role == follower {
			// From now on the logs' FLUSHED frames say that this node is a voter.
			n.emitFollowLeader()
		}
	}
	n.startDueCatchups()
}

// startDueCatchups emits StartCatchup for each log that needs one, if a leader is known.
func (n *Node) startDueCatchups() {
	c := &n.promotion
	// A damaged node must be durably suspect before its data is replaced. Otherwise it could restart as a voter that
	// lacks rounds.
	if n.leader == 0 || n.role != follower || n.durablePersistToken < c.suspectPersistToken {
		return
	}
	for k, catching := range c.catchingUpByLog {
		if catching && !c.catchupStartedByLog[k] {
			c.catchupStartedByLog[k] = true
			n.emit(StartCatchup{Leader: n.leader, Epoch: n.persistentState.Promised, Log: k})
		}
	}
}

// startNewInstance gives this node a new random Instance. The leader then forgets what this node had flushed and asks
// for its ends again. A promotion target of the old instance no longer applies.
func (n *Node) startNewInstance() {
	n.instance = newInstance(n.cfg.Rand)
	n.promotion.targetEnds = nil
	clear(n.promotion.ackedIndexes)
	if n.leader != 0 && n.role == follower {
		n.emitFollowLeader()
	}
}

// Behind tells this follower that one of its logs cannot continue from the rounds in its leader's memory (Log.Behind).
// StartCatchup follows, and further calls do nothing while the catch-up runs. The next epoch cancels it (Log.Resume)
// unless GivesUp was called.
func (n *Node) Behind(now time.Duration, log int) {
	n.advanceClock(now)
	if n.role != leader && !n.diverged && log >= 0 && log < len(n.promotion.catchingUpByLog) &&
		!n.promotion.catchingUpByLog[log] {
		n.promotion.catchingUpByLog[log], n.promotion.catchupStartedByLog[log] = true, false
		n.startDueCatchups()
	}
	n.maybeHandOverAndEmitState()
}

// GivesUp tells the node that a catch-up is about to discard rounds of a log. From then on the catch-up cannot be
// cancelled, and until it ends this node campaigns only as a last resort.
func (n *Node) GivesUp(log int) {
	if n.role != leader && log >= 0 && log < len(n.promotion.roundsDiscardedByLog) {
		n.promotion.roundsDiscardedByLog[log] = true
	}
}

// CallOff cancels a catch-up that has discarded nothing. If the log still lags, the leader will say so again.
func (n *Node) CallOff(log int) {
	if n.Catching(log) && !n.promotion.roundsDiscardedByLog[log] {
		n.promotion.catchingUpByLog[log] = false
	}
}

// Catching reports whether a log's catch-up is running or due, and so whether a delayed StartCatchup is still wanted.
func (n *Node) Catching(log int) bool {
	return log >= 0 && log < len(n.promotion.catchingUpByLog) && n.promotion.catchingUpByLog[log]
}

// CaughtUp tells the node that a log's catch-up is complete. The host may have reopened the log, so FenceLogs and, if
// there is a leader, FollowLeader are emitted again before live replication resumes.
func (n *Node) CaughtUp(now time.Duration, log int) {
	n.advanceClock(now)
	if n.Catching(log) {
		n.promotion.catchingUpByLog[log], n.promotion.roundsDiscardedByLog[log] = false, false
		// The metadata arrives with log 0.
		n.lacksMetadata = n.lacksMetadata && log != 0
		n.installAckAwaitsFence = n.leader != 0
		n.emit(FenceLogs{Epoch: n.persistentState.Promised})
		n.startNewInstance()
	}
	n.maybeHandOverAndEmitState()
}

// dataLostEventInterval is the least time between two EventDataLost.
const dataLostEventInterval = 10 * time.Minute

// reportIfPeersLostData emits EventDataLost if no peer is a voter and at least one is a learner. The cluster cannot
// recover from that by itself: promotion needs a leader, and a learner does not help to elect one. The callback returns
// a peer's standing and whether it is known.
func (n *Node) reportIfPeersLostData(standing func(*peerState) (Standing, bool)) {
	learners := 0
	for i := range n.peers {
		switch s, known := standing(&n.peers[i]); {
		case !known || s == Voter:
			return
		case s == Learner:
			learners++
		}
	}
	if learners > 0 {
		n.reportDataLost()
	}
}

func (n *Node) reportDataLost() {
	if n.now >= n.nextDataLostEventAt {
		n.nextDataLostEventAt = n.now + dataLostEventInterval
		n.emitEvent(EventDataLost, 0, 0)
	}
}

// Unfit tells the node that its metadata is unusable, so that it cannot lead until log 0 has caught up. Its journal is
// intact, so it still votes. If it already leads and has applied its first rounds, it keeps leading. This method is
// unrelated to the type Unfitness.
func (n *Node) Unfit(now time.Duration) {
	n.advanceClock(now)
	n.lacksMetadata = true
	if n.role != leader || !n.leadership.openingRoundsApplied {
		n.stepDownAndReleaseLease()
	}
	n.maybeHandOverAndEmitState()
}

// Damaged tells the node that its own data is corrupt. The node steps down, and is a suspect until it is promoted.
func (n *Node) Damaged(now time.Duration) {
	n.advanceClock(now)
	n.stepDownAndReleaseLease()
	n.persistentState.Suspect = true
	// Unlike a promotion, a demotion takes effect before it is durable. It also cancels a pending promotion.
	n.standing = standingOf(n.persistentState)
	n.promotion.persistingVoterStanding = false
	n.promotion.suspectPersistToken = n.requestPersist()
	n.endsAtFence = nil // the logs may end earlier now
	n.emit(FenceLogs{Epoch: n.persistentState.Promised})
	// Once the leader learns of the new instance, it stops counting the flushes that this node reported earlier.
	n.startNewInstance()
	n.maybeHandOverAndEmitState()
}
