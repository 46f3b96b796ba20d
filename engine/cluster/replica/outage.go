package replica

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// A leader that refuses all writes still sends heartbeats, so its followers would never elect another. It resigns in
// each of these states, once that has lasted for a while during which the other two nodes could serve without it:
//
//   - A log commits too little for it to serve, because its connections are cut or the network drops large packets.
//   - The responses to its heartbeats arrive too late to renew its lease.
//   - Its disk is full or one of its loops is stalled, and no follower qualifies for the usual handover.
//
// How far the followers lag does not matter, because any two voters together hold every committed round. Safety does
// not depend on anything in this file.

const (
	// stepDownQuorumTimeoutMultiple is how long commits must stall before the leader resigns, as a multiple of
	// Config.QuorumTimeout. maxOutage is the limit for the other states.
	stepDownQuorumTimeoutMultiple = 5
	maxOutage                     = 10 * time.Second
	// After it has resigned, the node does not vote for abstainGraceMultiple grace periods, because the winner might
	// have to fetch rounds from it. It does not campaign for another yieldGraceMultiple.
	abstainGraceMultiple = 5
	yieldGraceMultiple   = 3
	// The least time between two such resignations doubles from minHandoverInterval to maxOutageBackoff.
	maxOutageBackoff = 30 * minHandoverInterval
)

// outageWatch measures for how long a leader has refused writes that the other two nodes could have taken. It adds up
// those periods, so a follower that keeps reconnecting does not restart the count.
type outageWatch struct {
	observedAt                        time.Duration
	withoutLease, diskFull, loopStall time.Duration
	withoutCommitByLog                []time.Duration

	// These outlast a leadership. The node does not resign again before nextResignationAt, which is backoff after its
	// last resignation.
	nextResignationAt, backoff time.Duration
}

// onElected starts the counts of a new leadership.
func (w *outageWatch) onElected(now time.Duration, logs int) {
	*w = outageWatch{
		observedAt: now, withoutCommitByLog: make([]time.Duration, logs),
		nextResignationAt: w.nextResignationAt, backoff: w.backoff,
	}
}

// outageCause is the reason for a resignation, as it is reported.
type outageCause struct {
	event EventKind
	code  protocol.ErrorCode
}

// observe adds the time since its last call. It reports whether the leader should resign, and why.
func (w *outageWatch) observe(n *Node) (outageCause, bool) {
	// A leader that was paused has yet to find out what works.
	elapsed := min(n.now-w.observedAt, n.cfg.Heartbeat)
	w.observedAt = n.now
	othersCanElect := followersCanElect(n)
	overdue := func(total *time.Duration, refusing, othersCanWrite bool, limit time.Duration) bool {
		if !refusing {
			*total = 0
			return false
		}
		if !othersCanElect || !othersCanWrite {
			return false
		}
		*total += elapsed
		return *total >= limit
	}
	var cause outageCause
	anyFit := slices.ContainsFunc(n.peers, func(p peerState) bool { return p.unfitReasons == 0 })
	if overdue(&w.diskFull, n.diskSpace.Full, anyFit && followersHaveRoom(n) && n.mayHandOverForFullDisk(), maxOutage) {
		cause = outageCause{EventHandsOver, protocol.CodeStorageHighWatermark}
	}
	stalled := n.fitness.unfitReasons&StalledLoop != 0
	if overdue(&w.loopStall, stalled, anyFit && n.fitness.handoverDue(n.now), maxOutage) {
		cause = outageCause{event: EventUnfit}
	}
	if overdue(&w.withoutLease, n.now >= n.LeaseEnd(), !mutant.Is("leader-without-lease-stays"), maxOutage) {
		cause = outageCause{event: EventLeaseNotRenewed}
	}
	othersCanCommit := !fullFollowerMayBlockCommits(n)
	for log := range n.leadership.logProgress {
		// Only onCommit restarts this count. A catch-up may carry even the probe round, and the leader then accepts writes
		// that it cannot commit.
		if !n.leadership.logProgress[log].awaitingCommit {
			continue
		}
		limit := stepDownQuorumTimeoutMultiple * n.cfg.QuorumTimeout
		if overdue(&w.withoutCommitByLog[log], true, othersCanCommit, limit) && n.leadership.readOnly {
			cause = outageCause{event: EventCommitStalled}
		}
	}
	return cause, cause.event != 0
}

// onCommit restarts the count of a log whose commit index has advanced, and resets the backoff. A commit does not count
// while the leader is read-only: a catch-up can carry a few rounds to a follower that the log's connection cannot reach.
func (w *outageWatch) onCommit(log int, readOnly bool) {
	if !readOnly {
		w.withoutCommitByLog[log], w.backoff = 0, 0
	}
}

// fullFollowerMayBlockCommits reports whether a log with uncommitted rounds has no space on a follower. The other two
// nodes could not commit in that log, so they would refuse writes too.
func fullFollowerMayBlockCommits(n *Node) bool {
	for log := range n.leadership.logProgress {
		isFull := func(p peerState) bool { return spaceOfLog(log, p.devices, p.diskSpace).Full }
		if n.leadership.logProgress[log].awaitingCommit && slices.ContainsFunc(n.peers, isFull) {
			return true
		}
	}
	return false
}

// followersCanElect reports whether the other two nodes could elect a leader without this one. A follower that this
// leader cannot reach counts if the other follower reaches it.
func followersCanElect(n *Node) bool {
	if len(n.peers) == 0 {
		return false
	}
	for i := range n.peers {
		p, other := &n.peers[i], &n.peers[1-i]
		if mutant.Is("lagging-follower-keeps-leader") && n.leadership.openingRoundsApplied && !p.hasCaughtUp() {
			return false
		}
		canVote := p.standing == Voter && !p.abstains
		if !p.responds(n.now, &n.cfg) {
			canVote = other.responds(n.now, &n.cfg) && other.reachesThirdVoter &&
				!mutant.Is("absent-follower-keeps-leader")
		}
		if !canVote {
			return false
		}
	}
	return true
}

// followersHaveRoom reports whether both followers have Config.MinRoom, as far as this leader can know.
func followersHaveRoom(n *Node) bool {
	return !slices.ContainsFunc(n.peers, func(p peerState) bool {
		neverReported := !p.responds(n.now, &n.cfg) && p.diskSpace == Space{}
		return p.diskSpace.Full || (p.diskSpace.Room < n.cfg.MinRoom && !neverReported)
	})
}

// resignIfOthersCouldServe ends an outage that another leader would not have. It reports whether this node resigned.
func (w *outageWatch) resignIfOthersCouldServe(n *Node) bool {
	cause, due := w.observe(n)
	if !due || n.now < w.nextResignationAt {
		return false
	}
	n.emitEvent(cause.event, 0, cause.code)
	if cause.event == EventUnfit {
		n.fitness.noteHandover(n.now)
	}
	if cause.event == EventHandsOver {
		n.handedOverForFullDisk, n.fullDiskHandoverAt = true, n.now
	}
	w.backoff = min(max(2*w.backoff, minHandoverInterval), maxOutageBackoff)
	w.nextResignationAt = n.now + w.backoff
	n.outOfElectionsUntil = n.now + abstainGraceMultiple*n.cfg.grace()
	n.becomeFollower()
	n.broadcastResign()
	n.nextPreVoteAt = max(n.nextPreVoteAt, n.outOfElectionsUntil+yieldGraceMultiple*n.cfg.grace())
	n.yieldToCandidatesUntil = n.nextPreVoteAt
	return true
}

// needsReportOnThirdNode reports whether this leader asks follower i if it reaches the other follower. Only then can
// the leader tell a node that is down from one that is merely cut off from it.
func needsReportOnThirdNode(n *Node, i int) bool {
	refusing := n.leadership.readOnly || n.diskSpace.Full || n.fitness.unfitReasons&StalledLoop != 0
	return n.role == leader && refusing && !n.peers[1-i].responds(n.now, &n.cfg)
}

// thirdNodeProbe is the Session of a pre-vote that only checks whether the receiver is a reachable voter. Real
// pre-votes are numbered from 1.
const thirdNodeProbe = 0

// probeThirdNode makes a follower probe the other follower. It reports whether a recent probe found a voter there.
func probeThirdNode(n *Node) bool {
	for i := range n.peers {
		if p := &n.peers[i]; p.id != n.leader {
			n.send(p.id, Message{Kind: KindPreVote, Epoch: n.persistentState.Promised + 1, Session: thirdNodeProbe})
			return n.now < p.reachableVoterUntil
		}
	}
	return false
}

// onProbeResponse records the response to a pre-vote of probeThirdNode. A refusal because of a lease does not matter,
// since that lease would end with the leader's resignation.
func (p *peerState) onProbeResponse(now time.Duration, m *Message, cfg *Config) {
	p.reachableVoterUntil = 0
	if m.Standing == Voter && (m.Granted || m.Reason != NoVote) {
		p.reachableVoterUntil = now + cfg.grace()
	}
}
