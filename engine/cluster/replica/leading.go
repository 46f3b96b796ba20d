package replica

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Progress is a log's report to the Node. The log's goroutine fills it in with Log.Progress after each change. A newer
// report may replace one that has not been delivered yet.
type Progress struct {
	Epoch                 Epoch
	Leading               bool
	Last, Flushed, Commit Index
	Acked                 Index // what a follower acknowledges; see Log.Ack
	// Complete means that the log counts as up to date. A leading log always does. A follower's log does once it has
	// reached the leader's commit index, until Log.Behind, Log.Suspend or Log.Doubt revokes that.
	Complete bool
	// Diverged means that a leader's log conflicts with a committed round of this one. That is permanent.
	Diverged bool
	Peers    []PeerProgress
}

// PeerProgress is what a leader's log knows of a follower. The host fills in LagBytes, the size of the rounds after
// Flushed.
type PeerProgress struct {
	Node     NodeID
	Instance Instance
	Voter    bool
	Flushed  Index
	LagBytes uint64
}

// Progress fills in p with the log's current state, reusing the slice p.Peers.
func (l *Log) Progress(p *Progress) {
	_, acked := l.Ack()
	*p = Progress{
		Epoch: l.epoch, Leading: l.leading,
		Last: l.epochRanges.lastIndex, Flushed: l.flushedIndex, Commit: l.commitIndex, Acked: acked,
		Complete: l.leading || l.reachedLeaderCommit, Diverged: l.diverged, Peers: p.Peers[:0],
	}
	if !l.leading {
		return
	}
	for i := range l.peers {
		q := &l.peers[i]
		pp := PeerProgress{Node: q.node, Instance: q.instance, Voter: q.voter, Flushed: q.flushedIndex}
		if q.diverged {
			// Report the invalid instance 0, so that a diverged follower is never promoted to voter.
			pp.Instance = 0
		}
		p.Peers = append(p.Peers, pp)
	}
}

// leadership is what a node keeps while it is elected or leads.
type leadership struct {
	electedAt            time.Duration // when this node was elected
	nextHeartbeatAt      time.Duration
	openingRoundsApplied bool // this leader's first round in every log is committed and applied
	serving              bool
	hasServed            bool    // it has served in this epoch before
	readOnly             bool    // serving has not begun, or has stopped; see updateServing
	probeInFlight        bool    // ProbeLogs was emitted, and Node.Probed has not been called yet
	probeRoundIndexes    []Index // per log, the probe round that must commit before serving resumes
	logProgress          []leaderLogProgress
	nominee              chosenSuccessor

	// These fields hold the contents of the last SetRoom that was emitted; see updateQuorumSpace.
	reportedLogRooms                            []LogRoom
	quorumSpaceReported, quorumHasSpace         bool
	reportedFullDiskNodes, scratchFullDiskNodes []NodeID
}

// leaderLogProgress is what a leader's Node knows of a log.
type leaderLogProgress struct {
	progressKnown          bool
	lastIndex, commitIndex Index
	awaitingCommit         bool // rounds are uncommitted, and the commit index has not moved since awaitingCommitSince
	awaitingCommitSince    time.Duration
}

// followerLogProgress is what a leader's Node knows of a follower's log.
type followerLogProgress struct {
	instance Instance
	voter    bool
	// lagSampleIndex was the leader's last index at lagSampledAt. A new sample is taken once the follower has flushed
	// that index, so the age of the sample shows how far the follower lags in time.
	lagSampleIndex      Index
	lagSampledAt        time.Duration
	lastRoundUnflushed  bool // the follower has not flushed the leader's last round
	flushedAllCommitted bool // the follower has flushed everything that is committed
	// caughtUpUnderThisLeader means that at some time under this leader, the follower had flushed up to the leader's
	// last round or up to lagSampleIndex.
	caughtUpUnderThisLeader bool
	lagBytes                uint64
}

// initLeadership resets the leader's state and sends the first heartbeats, before any missing rounds are fetched.
func (n *Node) initLeadership() {
	n.leadership = leadership{electedAt: n.now, readOnly: true, logProgress: make([]leaderLogProgress, n.logCount())}
	n.outage.onElected(n.now, n.logCount())
	for i := range n.peers {
		p := &n.peers[i]
		p.joinedAsFollower, p.instance, p.standing, p.promotionTarget, p.lagging = false, 0, Voter, nil, false
		p.renewal, p.abstains, p.reachesThirdVoter = leaseRenewal{}, false, false
		p.diskSpace, p.devices, p.unfitReasons = Space{}, nil, 0
		p.installSessionID++
		p.logProgress = make([]followerLogProgress, n.logCount())
	}
	n.sendHeartbeats()
}

// becomeLeader makes an elected node the leader, once it has fetched every round that it lacked.
func (n *Node) becomeLeader() {
	if n.election.epoch != n.persistentState.Promised || n.persistentState.Candidate != n.cfg.Self {
		invariant.Fail("replica.lead_in_promised_epoch", "epoch", n.election.epoch,
			"promised", n.persistentState.Promised, "candidate", n.persistentState.Candidate)
	}
	n.role = leader
	n.failures, n.fitness.deferCampaignUntil = electionFailures{}, 0
	if n.standing != Voter {
		// Become a voter. A suspect wins only with promises from all nodes, so it now has all surviving data. It need
		// not wait until the change is durable: if it crashes first, it restarts as a suspect.
		n.persistentState.Suspect, n.standing = false, Voter
		n.requestPersist()
	}
	clear(n.promotion.catchingUpByLog) // its logs are now the source for catch-ups
	clear(n.promotion.roundsDiscardedByLog)
	n.emit(Lead{Epoch: n.persistentState.Promised})
	for i := range n.peers {
		n.sendInstall(&n.peers[i])
	}
}

// sendInstall asks a peer to follow this epoch and to report where its logs end.
func (n *Node) sendInstall(p *peerState) {
	n.send(p.id, Message{Kind: KindInstall, Epoch: n.persistentState.Promised, Session: p.installSessionID})
}

// resetFollowerSession makes a follower join this leader again. It must report where its logs end before it gets more
// rounds.
func (n *Node) resetFollowerSession(p *peerState) {
	if p.joinedAsFollower {
		n.emit(PeerLeft{Peer: p.id})
		p.sessionEndedAt = n.now
	}
	p.joinedAsFollower, p.promotionTarget = false, nil
	p.installSessionID++
}

// leaderTick times out an elected node's fetch, resigns to end an outage, and sends heartbeats when due.
func (n *Node) leaderTick() {
	if n.role == elected && n.now >= n.election.deadline {
		// Some log is still being fetched, since this node would otherwise be leading already.
		n.abandonAfterFailedFetch(slices.Index(n.election.isFetchingByLog, true))
		return
	}
	if n.role == leader && n.outage.resignIfOthersCouldServe(n) {
		return
	}
	if n.now >= n.leadership.nextHeartbeatAt {
		n.sendHeartbeats()
	}
}

// sendHeartbeats renews the lease, and repeats INSTALL to the peers that have not joined.
func (n *Node) sendHeartbeats() {
	n.leadership.nextHeartbeatAt = n.now + n.cfg.heartbeatInterval(n.peers)
	// A leader that cannot do its work lets the lease expire, so that another node can lead.
	if !n.canTakePartInElections() {
		return
	}
	for i := range n.peers {
		p := &n.peers[i]
		m := Message{
			Kind: KindHeartbeat, Epoch: n.persistentState.Promised, Sent: n.now, Commits: n.leadership.commitIndexes(),
			Granted:   n.followerMayStopVoting(i),
			Nominated: p.id == n.leadership.nominee.nomineeID,
		}
		if needsReportOnThirdNode(n, i) {
			m.Reason = NoVote
		}
		if p.joinedAsFollower {
			m.Instance = p.instance
			if n.choosePromotionTarget(p) {
				m.Confirmed, m.Ends = true, slices.Clone(p.promotionTarget)
			}
		}
		n.send(p.id, m)
		if n.role == leader && !p.joinedAsFollower {
			n.sendInstall(p)
		}
	}
	if n.role == leader && n.now >= n.LeaseEnd() {
		n.reportIfPeersLostData(func(p *peerState) (Standing, bool) { return p.standing, p.joinedAsFollower })
	}
}

// followerMayStopVoting reports whether follower i may become non-voting in order to repair its data. That requires
// the other follower to be in sync. The followers get this permission in alternating grace periods, so that
// two damaged ones never stop voting at once. It is given only in the first half of a period, so that the leader learns
// whether it was used before the next period begins.
func (n *Node) followerMayStopVoting(i int) bool {
	period := n.cfg.grace()
	turn, at := int64(n.now/period), n.now%period
	return n.role == leader && int(turn%int64(len(n.peers))) == i && at < period/2 && n.peersInSync(&n.peers[i])
}

// commitIndexes returns the commit index of each log, or nil until every log has reported.
func (l *leadership) commitIndexes() []Index {
	c := make([]Index, len(l.logProgress))
	for k := range l.logProgress {
		if !l.logProgress[k].progressKnown {
			return nil
		}
		c[k] = l.logProgress[k].commitIndex
	}
	return c
}

// Serving reports whether this node may serve clients at that time.
func (n *Node) Serving(now time.Duration) bool {
	return n.leadership.serving && now < n.LeaseEnd()
}

// onInstallAck handles a peer's agreement to follow this leader. It tells the logs where the peer's copies end and
// whether the peer is a voter.
func (n *Node) onInstallAck(p *peerState, m Message) {
	// A response from an earlier session may describe data that the peer has since lost.
	if n.role != leader || m.Epoch != n.persistentState.Promised || m.Session != p.installSessionID ||
		p.joinedAsFollower || m.Instance == 0 {
		return
	}
	p.joinedAsFollower, p.promotionTarget, p.joinedAt = true, nil, n.now
	p.instance, p.standing, p.unfitReasons = m.Instance, m.Standing, m.Unfit
	if m.Standing == Learner {
		p.renewal.forget(n.now)
	}
	p.recordDiskSpace(n, m.Space, m.Devices)
	n.emit(PeerJoined{Epoch: m.Epoch, Peer: p.id, Instance: m.Instance, Voter: m.Standing == Voter, Ends: m.Ends})
}

// onHeartbeatAck extends the lease, and notices a follower's new instance or its promotion to voter.
func (n *Node) onHeartbeatAck(p *peerState, m Message) {
	if (n.role != leader && n.role != elected) || m.Epoch != n.persistentState.Promised {
		return
	}
	p.recordDiskSpace(n, m.Space, m.Devices)
	p.unfitReasons, p.reachesThirdVoter = m.Unfit, m.Granted
	p.abstains = m.Reason != 0 && p.id != n.leadership.nominee.nomineeID // a nominee may merely decline
	if p.id == n.leadership.nominee.nomineeID {
		n.leadership.nominee.declined = m.Reason != 0
	}
	// A learner may have forgotten that it promised a later epoch, so it cannot renew the lease. A suspect can.
	if m.Standing != Learner {
		// The follower counts the lease from when it received the heartbeat. The leader counts from when it sent the
		// heartbeat, so the leader's lease ends first.
		sent := min(m.Sent, n.now)
		if mutant.Is("lease-from-receipt") {
			sent = n.now
		}
		p.renewal.record(sent, n.cfg.Lease, m.Lease)
	}
	switch {
	case n.role != leader || !p.joinedAsFollower:
	case m.Instance != p.instance:
		// The peer has restarted, caught up or found damage, so what was known of its logs no longer holds.
		n.resetFollowerSession(p)
		n.sendInstall(p)
	case m.Standing == Voter && p.standing != Voter:
		// The follower has persisted its promotion. The logs learn of it from its FLUSHED frames.
		p.standing = Voter
		n.emitEvent(EventVoter, p.id, 0)
	}
}

// choosePromotionTarget chooses the promotion target of a non-voting follower, and reports whether it may be sent.
//
// The target is the position in each log that the follower must flush before it may vote again. It is where the
// leader's logs ended once all of them had stopped counting the follower's flushes. Every commit that relied on data
// which the follower has lost is therefore at or before the target.
func (n *Node) choosePromotionTarget(p *peerState) bool {
	if p.standing == Voter || n.role != leader {
		return false
	}
	for k := range p.logProgress {
		// Wait until every log knows the follower's new Instance as non-voting. The logs run on their own goroutines,
		// and one that does not know it yet may still count the follower's earlier flushes toward a commit.
		if !n.leadership.logProgress[k].progressKnown ||
			p.logProgress[k].instance != p.instance || p.logProgress[k].voter {
			p.promotionTarget = nil
			return false
		}
	}
	// Use the last round, not the commit index: an uncommitted round may already have been counted for this follower.
	if p.promotionTarget == nil {
		p.promotionTarget, p.promotionTargetChosenAt = make([]End, len(p.logProgress)), n.now
		for k := range p.logProgress {
			p.promotionTarget[k].Last = Point{
				Epoch: n.persistentState.Promised, Index: n.leadership.logProgress[k].lastIndex,
			}
		}
	}
	// Send the target only after the lease was renewed by a heartbeat sent since the target was chosen. This guards
	// against a learner that has promised a later epoch and forgotten it. Only the third node could still win with that
	// promise, and it would then refuse this leader's heartbeats. A learner cannot renew the lease, so the renewal came
	// from the third node, which shows that it has no later epoch.
	return slices.ContainsFunc(n.peers, func(other peerState) bool {
		return other.renewal.since(p.promotionTargetChosenAt) && n.now < other.renewal.end
	})
}

// Progress gives the node the current state of one log. It does not keep p.
func (n *Node) Progress(now time.Duration, log int, p *Progress) {
	n.advanceClock(now)
	// Divergence is permanent, so it counts whichever epoch the report is from.
	if p.Diverged && !n.diverged {
		n.diverged, n.persistentState.Diverged = true, true
		n.Damaged(now)
	}
	if log < 0 || log >= n.logCount() || p.Epoch != n.persistentState.Promised {
		return
	}
	if !p.Leading {
		n.onFollowerProgress(log, p)
	} else if n.role == leader {
		n.onLeaderProgress(log, p)
	}
	n.maybeHandOverAndEmitState()
}

// onLeaderProgress records a leading log's commit index and how far each follower lags.
func (n *Node) onLeaderProgress(log int, p *Progress) {
	s := &n.leadership.logProgress[log]
	moved := p.Commit > s.commitIndex || !s.progressKnown
	if s.progressKnown && moved {
		n.outage.onCommit(log, n.leadership.readOnly)
	}
	s.progressKnown = true
	s.lastIndex, s.commitIndex = p.Last, max(s.commitIndex, p.Commit)
	switch {
	case s.commitIndex >= s.lastIndex:
		s.awaitingCommit = false
	case moved || !s.awaitingCommit:
		s.awaitingCommit, s.awaitingCommitSince = true, n.now
	}
	for i := range p.Peers {
		q := &p.Peers[i]
		peer := n.peer(q.Node)
		if peer == nil {
			continue
		}
		l := &peer.logProgress[log]
		l.caughtUpUnderThisLeader = (l.instance == q.Instance && l.caughtUpUnderThisLeader) || q.Flushed >= p.Last ||
			(l.lagSampleIndex > 0 && q.Flushed >= l.lagSampleIndex)
		l.instance, l.voter, l.lagBytes = q.Instance, q.Voter, q.LagBytes
		if q.Flushed >= l.lagSampleIndex {
			l.lagSampleIndex, l.lagSampledAt = p.Last, n.now
		}
		// A follower that has left counts as caught up again only once it reaches the leader's current last round.
		if !peer.joinedAsFollower {
			l.caughtUpUnderThisLeader, l.lagSampleIndex = q.Flushed >= p.Last, p.Last
		}
		l.lastRoundUnflushed, l.flushedAllCommitted = q.Flushed < p.Last, q.Flushed >= p.Commit
	}
}

// Opened tells a new leader that its first round in every log is committed and applied, so clients can be served.
func (n *Node) Opened(now time.Duration, epoch Epoch) {
	n.advanceClock(now)
	if n.role == leader && epoch == n.persistentState.Promised {
		n.leadership.openingRoundsApplied = true
	}
	n.maybeHandOverAndEmitState()
}

// Probed tells the node the index of the empty round that each log has written for ProbeLogs. The node takes ownership
// of the slice lasts.
func (n *Node) Probed(now time.Duration, epoch Epoch, lasts []Index) {
	n.advanceClock(now)
	if n.role == leader && epoch == n.persistentState.Promised &&
		n.leadership.probeInFlight && len(lasts) == n.logCount() {
		n.leadership.probeInFlight, n.leadership.probeRoundIndexes = false, lasts
	}
	n.maybeHandOverAndEmitState()
}

// stopServing emits StopServing if this node is serving.
func (n *Node) stopServing(why StopReason) {
	if n.leadership.serving {
		n.leadership.serving = false
		n.emit(StopServing{Epoch: n.persistentState.Promised, Why: why})
	}
}

// maybeHandOverAndEmitState hands over the leadership if that is due, and emits any change in serving, free space or
// quorum state. Node's exported methods call it as their last step. The role is checked repeatedly because a handover
// changes it.
func (n *Node) maybeHandOverAndEmitState() {
	if n.role == leader {
		n.handOverIfFull()
	}
	if n.role == leader {
		n.fitness.handOverIfUnfit(n)
	}
	if n.role == leader {
		n.updateServing()
		n.updateQuorumSpace()
	}
	n.quorumReporter.update(n)
}

// updateServing stops serving when the lease expires or commits time out. It resumes once the lease is valid and a new,
// empty round has committed in every log. Those rounds are the probe rounds; see ProbeLogs.
func (n *Node) updateServing() {
	l := &n.leadership
	lease := n.now < n.LeaseEnd()
	switch {
	case !l.openingRoundsApplied: // until then, rounds committed by earlier leaders may not be applied here
	case !lease || l.commitOverdue(n.now, n.cfg.QuorumTimeout):
		if !l.readOnly {
			l.readOnly, l.probeRoundIndexes = true, nil
			if lease {
				n.stopServing(NoQuorum)
			} else {
				n.stopServing(LeaseLost)
			}
		}
	case !l.readOnly: // already serving
	case !n.leadership.needsProbeRoundsToResume():
		n.startServing()
	case l.probeRoundIndexes == nil && !l.probeInFlight:
		// A lease shows only that heartbeats get through. Commit an empty round in each log to show that writes do.
		l.probeInFlight = true
		n.emit(ProbeLogs{Epoch: n.persistentState.Promised})
	case l.probeRoundIndexes != nil && l.probeRoundsCommitted():
		n.startServing()
	}
}

// needsProbeRoundsToResume reports whether an empty test round must commit in every log before this leader serves. They
// are not needed the first time that it serves, because the opening rounds have just shown that writes commit.
func (l *leadership) needsProbeRoundsToResume() bool { return l.hasServed }

func (l *leadership) probeRoundsCommitted() bool {
	for k, b := range l.probeRoundIndexes {
		if l.logProgress[k].commitIndex < b {
			return false
		}
	}
	return true
}

func (n *Node) startServing() {
	if n.role != leader || n.now >= n.LeaseEnd() {
		invariant.Fail("replica.serve_under_lease", "role", n.Role(), "now", n.now, "lease_end", n.LeaseEnd())
	}
	n.leadership.readOnly, n.leadership.serving, n.leadership.hasServed, n.leadership.probeRoundIndexes =
		false, true, true, nil
	n.nomination = Nomination{}
	n.emit(Serve{Epoch: n.persistentState.Promised})
}

// commitOverdue reports whether a log has had uncommitted rounds for timeout without committing any.
func (l *leadership) commitOverdue(now, timeout time.Duration) bool {
	for k := range l.logProgress {
		if s := &l.logProgress[k]; s.awaitingCommit && now-s.awaitingCommitSince >= timeout {
			return true
		}
	}
	return false
}

// exceedsLagLimits reports whether a follower counts as lagging: it has been silent for longer than Config.SoftGap, or
// one of its logs is more than Config.SoftGap or Config.SoftGapBytes behind the leader's.
func (p *peerState) exceedsLagLimits(now time.Duration, cfg *Config) bool {
	if now-p.lastHeardAt > cfg.SoftGap {
		return true
	}
	for k := range p.logProgress {
		l := &p.logProgress[k]
		if l.lagBytes > cfg.SoftGapBytes || (l.lastRoundUnflushed && now-l.lagSampledAt > cfg.SoftGap) {
			return true
		}
	}
	return false
}
