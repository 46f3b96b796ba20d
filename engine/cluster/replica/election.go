package replica

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// election is a node's state during one attempt to become the leader. It lasts from the pre-vote until the winner has
// fetched the rounds that it lacks.
type election struct {
	preVoteID           uint64 // numbers pre-votes, so that late responses to an earlier one are ignored
	epoch               Epoch
	startedAt           time.Duration
	deadline            time.Duration
	resendRequestsAt    time.Duration
	promiseRequestsSent bool       // the promise to itself is durable and PREPARE was sent
	ownVoteReport       voteReport // this node's promise to itself
	highestPromisedEnds []End      // per log, the highest end among the promises
	fetchSourceByLog    []NodeID   // per log, the node that has that end
	isFetchingByLog     []bool     // per log, whether it is still being fetched
	// catchupUnfinishedByLog marks the logs whose catch-up had discarded rounds and was unfinished when the campaign
	// began. This node's copies are incomplete, so it must fetch those logs from a peer.
	catchupUnfinishedByLog []bool
	// delayedPreparePeer is the peer from which the last fetch failed, or 0. It is not asked for its promise before
	// delayedPrepareAt; see Node.failedFetchPeer.
	delayedPreparePeer NodeID
	delayedPrepareAt   time.Duration
}

// isVoteSplit reports whether the candidate has been refused by a rival for the same epoch, and the node that could
// decide between them has been silent since the pre-vote. That node is usually the failed leader. Waiting for it would
// add a lease to the failover, because a candidate refuses the pre-votes of others.
//
// The rival's PREPARE and its refusal may arrive in either order. A candidate that has both has sent both too, so the
// rival also learns of the split.
func (e *election) isVoteSplit(peers []peerState) bool {
	refusedByRival := false
	for i := range peers {
		switch p := &peers[i]; {
		case p.isRival && p.respondedToCampaign:
			refusedByRival = true
		case p.lastHeardAt >= e.startedAt:
			return false
		}
	}
	return refusedByRival
}

// electionFailures counts a node's failed attempts to become the leader since it last led or followed.
type electionFailures struct {
	attempts    int
	candidacies int // the attempts that got past the pre-vote
}

// incompleteLogWaitGraceMultiple is how long a voter with an incomplete log waits before it campaigns, as a multiple of
// Config.grace. The wait lets the other nodes campaign first.
const incompleteLogWaitGraceMultiple = 3

// canCampaign reports whether this node may start an election. A suspect may, but wins only if all nodes promise and no
// voter can campaign; see hasElectionQuorum. A voter with an incomplete log campaigns as a last resort, because two
// voters may each hold the log that the other lacks.
func (n *Node) canCampaign() bool {
	// A voter with an incomplete log first gives the others time to elect a node that needs no catch-up. In a cluster
	// with a single log it never campaigns, because a node with a complete copy can do so instead.
	waited := n.now >= max(n.grantedLeaseEnd, n.yieldToCandidatesUntil)+incompleteLogWaitGraceMultiple*n.cfg.grace()
	lastResort := waited && n.standing == Voter && n.logCount() > 1
	// A learner must not campaign, because it may have promised the next epoch to another node and forgotten that. Any
	// node must also wait for promiseInForce, because until then it may not know where its own logs end.
	return n.standing != Learner && n.canTakePartInElections() && !n.resignedUntilRestart &&
		!n.lacksMetadata && n.promiseInForce() && (lastResort || !n.hasIncompleteLog())
}

// hasIncompleteLog reports whether a log has discarded rounds for an unfinished catch-up, or ends before its floor, the
// committed round that it must reach again.
func (n *Node) hasIncompleteLog() bool {
	for k, e := range n.latestEnds {
		if n.promotion.roundsDiscardedByLog[k] || e.Last.Less(e.Floor) {
			return true
		}
	}
	return false
}

// followerTick starts a pre-vote once the leader's lease and the random election delay have passed.
func (n *Node) followerTick() {
	// Campaigning is a vote for oneself, so it must honor the lease like any other vote.
	if n.now < n.grantedLeaseEnd || n.now < n.nextPreVoteAt {
		return
	}
	if n.leader != 0 {
		n.leader, n.leaderToFollow = 0, 0
		n.emit(LeaderLost{})
	}
	if !n.canCampaign() {
		n.nextPreVoteAt = n.now + n.cfg.Heartbeat
		if n.promiseInForce() && n.hasIncompleteLog() {
			// Ask the logs again where they end. An incomplete log may have caught up since they last reported.
			n.emit(FenceLogs{Epoch: n.persistentState.Promised})
		}
		return
	}
	n.startPreVote()
}

// startPreVote asks the peers whether they would vote for this node. Nothing is persisted, so a node that is cut off in
// either direction cannot drive the epoch up.
func (n *Node) startPreVote() {
	n.role = preCandidate
	n.election = election{preVoteID: n.election.preVoteID + 1, startedAt: n.now, deadline: n.now + 3*n.cfg.Heartbeat}
	for i := range n.peers {
		n.peers[i].respondedToCampaign, n.peers[i].voteGranted = false, false
	}
	// A single node is its own quorum.
	if n.hasElectionQuorum() {
		n.campaign()
		return
	}
	n.sendPreVotes()
}

func (n *Node) sendPreVotes() {
	n.election.resendRequestsAt = n.now + n.cfg.Heartbeat
	for i := range n.peers {
		if p := &n.peers[i]; !p.respondedToCampaign {
			n.send(p.id, Message{
				Kind: KindPreVote, Epoch: max(n.highestEpoch, n.persistentState.Promised) + 1,
				Session: n.election.preVoteID,
			})
		}
	}
}

// canVoteFor reports whether this node may grant a pre-vote or a promise to the given node. If not, it also returns the
// reason.
func (n *Node) canVoteFor(id NodeID) (Reason, bool) {
	switch {
	case n.standing == Learner || !n.canTakePartInElections():
		// A learner may have promised this epoch already and forgotten it. For the other
		// cases, see canTakePartInElections.
		return NoVote, false
	case n.now < n.grantedLeaseEnd && n.grantedLeaseHolder != id && !mutant.Is("promise-under-lease"):
		// Another node may still be serving under this lease. The holder itself is exempt, because it stops serving
		// before it campaigns.
		return LeaseRuns, false
	case (n.role == leader || n.role == elected) && n.now < n.LeaseEnd():
		// This node's own leader lease is still valid, and that lease relies on this node not voting for another.
		return LeaseRuns, false
	}
	return 0, true
}

// notCampaigningReason returns NoVote if this node cannot campaign now or is letting others go first, and otherwise 0.
// The result is sent with a granted vote, and tells the candidate not to wait for this node to campaign instead.
func (n *Node) notCampaigningReason() Reason {
	if n.resignedUntilRestart || n.lacksMetadata || n.now < n.yieldToCandidatesUntil || n.hasIncompleteLog() {
		return NoVote
	}
	return 0
}

// onPreVote tells a peer whether this node would vote for it. The response binds this node to nothing.
func (n *Node) onPreVote(from NodeID, m Message) {
	reason, ok := n.canVoteFor(from)
	if n.role == candidate || n.role == elected {
		// This node's own election is under way, and a higher epoch would only disrupt it.
		ok = false
	}
	if ok {
		reason = n.notCampaigningReason()
	}
	n.send(from, Message{
		Kind: KindPreVoteAck, Epoch: n.persistentState.Promised, Session: m.Session,
		Granted: ok, Reason: reason, Standing: n.standing,
	})
}

// onPreVoteAck counts a pre-vote, and starts the campaign once a quorum has granted one.
func (n *Node) onPreVoteAck(p *peerState, m Message) {
	// Even a late or negative response shows an epoch that the next campaign must exceed.
	n.highestEpoch = max(n.highestEpoch, m.Epoch)
	if m.Session == thirdNodeProbe {
		p.onProbeResponse(n.now, &m, &n.cfg)
	}
	// Ignore duplicates and responses to an earlier pre-vote.
	if n.role != preCandidate || m.Session != n.election.preVoteID || p.respondedToCampaign {
		return
	}
	p.respondedToCampaign, p.voteGranted, p.voteReport =
		true, m.Granted, voteReport{standing: m.Standing, cannotCampaign: m.Reason != 0}
	// Do not report lost data on the first attempt, when a peer may be about to become a voter again.
	if n.failures.attempts > 0 {
		n.reportIfPeersLostData(func(p *peerState) (Standing, bool) {
			return p.voteReport.standing, p.respondedToCampaign
		})
	}
	switch {
	case n.hasElectionQuorum() && n.fitness.startOrContinueCampaignDelay(n.now, n.cfg.grace()):
		// This node could win but is unfit to lead, so the fit nodes go first.
		n.role, n.nextPreVoteAt = follower, n.fitness.deferCampaignUntil
	case n.hasElectionQuorum():
		n.campaign()
	case n.cannotWin():
		n.abandonElection()
	}
}

// hasElectionQuorum reports whether the pre-votes or promises granted so far are enough to win.
func (n *Node) hasElectionQuorum() bool {
	granted, voters, betterCandidate := n.countVotes()
	all := len(n.cfg.Nodes)
	if betterCandidate {
		// A voter with complete logs can campaign, so leave the election to it.
		return false
	}
	// Winning needs a majority, so that no other node can win this epoch. It also needs enough voters that one of them
	// holds each committed round; suspects do not count for this, because they may have lost rounds. If all nodes have
	// granted the request, the number of voters does not matter, because every surviving copy is among them.
	return granted == all || (granted >= majorityOf(all) && voters > all-majorityOf(all))
}

// countVotes returns how many nodes have granted the request, this one included, and how many of them are voters.
// betterCandidate is true if one of the other voters can campaign, and this node is either a suspect or has an
// incomplete log.
func (n *Node) countVotes() (granted, voters int, betterCandidate bool) {
	granted = 1
	if n.standing == Voter {
		voters = 1
	}
	for i := range n.peers {
		if p := &n.peers[i]; p.respondedToCampaign && p.voteGranted {
			granted++
			if p.voteReport.standing == Voter || mutant.Is("suspect-votes") {
				voters++
				betterCandidate = betterCandidate ||
					((n.standing != Voter || n.hasIncompleteLog()) && !p.voteReport.cannotCampaign)
			}
		}
	}
	return granted, voters, betterCandidate
}

// cannotWin reports whether the attempt fails even if every peer that has not responded grants its vote. It does not
// detect a majority with too few voters; such an attempt ends at its deadline.
func (n *Node) cannotWin() bool {
	if _, _, betterCandidate := n.countVotes(); betterCandidate {
		return true
	}
	granted := 1
	for i := range n.peers {
		if p := &n.peers[i]; !p.respondedToCampaign || p.voteGranted {
			granted++
		}
	}
	return granted < majorityOf(len(n.cfg.Nodes))
}

// abandonElection ends the current attempt and schedules the next one after a random delay. A promise that this node
// made to itself stays in force.
func (n *Node) abandonElection() {
	if n.role != preCandidate {
		n.emitEvent(EventElectionLost, 0, 0)
		n.failures.candidacies++
	}
	was := n.role
	n.failures.attempts++
	n.role = follower
	n.nextPreVoteAt = n.now + n.cfg.Heartbeat/4 + n.cfg.electionDelay(n.failures.attempts)
	if n.leader != 0 {
		n.leader = 0
		n.emit(LeaderLost{})
	}
	if was == elected {
		// This node won but could not fetch what it lacks. Let a node that has those rounds go first, and release the
		// peers from the lease that this node's heartbeats have started.
		n.nextPreVoteAt += 2 * n.cfg.grace()
		n.yieldToCandidatesUntil = n.nextPreVoteAt + n.cfg.grace()
		n.broadcastResign()
	}
}

// broadcastResign tells the peers that they need not wait for this node's lease to expire.
func (n *Node) broadcastResign() {
	for i := range n.peers {
		n.send(n.peers[i].id, Message{Kind: KindResign, Epoch: n.persistentState.Promised})
	}
}

// campaign makes this node a candidate for the next epoch. It promises that epoch to itself first, and
// startRequestingPromises continues once the promise is in force.
func (n *Node) campaign() {
	if n.hasIncompleteLog() {
		if !n.canCampaign() {
			// For example, a catch-up has begun to discard rounds since the pre-vote started.
			n.abandonElection()
			return
		}
		// If this attempt fails, the other incomplete voter goes first.
		n.yieldToCandidatesUntil = n.now + 2*n.cfg.grace()
	}
	// Remember which logs are in an unfinished catch-up. They may lack earlier rounds, so becomeElected must not choose
	// this node's copy of them.
	n.election.catchupUnfinishedByLog = slices.Clone(n.promotion.roundsDiscardedByLog)
	// A peer would refuse any epoch that it has already promised.
	e := max(n.highestEpoch, n.persistentState.Promised) + 1
	if e == 0 {
		n.abandonElection() // the epoch number has overflowed
		return
	}
	n.promiseEpoch(e, n.cfg.Self)
	n.role = candidate
	n.election.epoch, n.election.promiseRequestsSent = e, false
	n.election.deadline = n.now + n.promiseTimeout()
	// Turn the resend timer off until startRequestingPromises has sent the first PREPARE.
	n.election.resendRequestsAt = n.election.deadline
	// Forget the responses to the pre-vote. They are not binding and do not say where the peers' logs end, so they must
	// not count as promises.
	for i := range n.peers {
		n.peers[i].respondedToCampaign, n.peers[i].voteGranted, n.peers[i].isRival = false, false, false
	}
	n.emitEvent(EventElection, 0, 0)
}

// promiseTimeout is how long a candidate waits for its own promise, and then again for those of its peers. It doubles
// with each failed candidacy, so that nodes with slow disks can elect a leader too. A failed pre-vote wrote nothing, so
// it says nothing about the disks.
func (n *Node) promiseTimeout() time.Duration {
	return min(n.cfg.Lease<<min(n.failures.candidacies, maxPromiseDoublings), maxPromiseGraceMultiple*n.cfg.grace())
}

// A promiseTimeout grows to maxPromiseGraceMultiple grace periods, which even a lease of 40 ms reaches within
// maxPromiseDoublings.
const maxPromiseGraceMultiple, maxPromiseDoublings = 8, 8

// startRequestingPromises asks the peers for their promises. The candidate's own promise is durable by now, so it
// cannot give this epoch to another node after a crash. Its logs already refuse older epochs, so the positions at which
// they end are valid for the election.
func (n *Node) startRequestingPromises() {
	n.election.promiseRequestsSent = true
	n.election.deadline = n.now + n.promiseTimeout()
	n.election.ownVoteReport = voteReport{standing: n.standing, ends: n.endsAtFence}
	n.election.delayedPreparePeer, n.election.delayedPrepareAt, n.failedFetchPeer = n.failedFetchPeer, n.now+n.promiseTimeout()/2, 0
	// A single node is its own quorum.
	if n.hasElectionQuorum() {
		n.becomeElected()
		return
	}
	n.sendPrepares()
}

// sendPrepares sends PREPARE to the peers that have not promised. That includes one that has refused, because the
// request may have overtaken the old leader's RESIGN. It skips election.delayedPreparePeer until its delay is over.
func (n *Node) sendPrepares() {
	n.election.resendRequestsAt = n.now + n.cfg.Heartbeat
	for i := range n.peers {
		if p := &n.peers[i]; !p.voteGranted && (p.id != n.election.delayedPreparePeer || n.now >= n.election.delayedPrepareAt) {
			n.send(p.id, Message{Kind: KindPrepare, Epoch: n.election.epoch})
		}
	}
}

// electionTick repeats the requests that have no response yet, and abandons the attempt at its deadline.
func (n *Node) electionTick() {
	switch {
	case n.now >= n.election.deadline:
		n.abandonElection()
	case n.now < n.election.resendRequestsAt:
	case n.role == preCandidate:
		n.sendPreVotes()
	case n.election.promiseRequestsSent:
		n.sendPrepares()
	}
}

// sendRefusal rejects a peer's request. The parameter asked is the request's epoch. The response carries the epoch that
// this node has promised.
func (n *Node) sendRefusal(to NodeID, asked Epoch, why Reason) {
	n.send(to, Message{Kind: KindRefuse, Epoch: n.persistentState.Promised, Session: uint64(asked), Reason: why})
}

// onPrepare handles a candidate's request for a promise. Unlike in Raft, the candidate's logs are not compared with
// this node's: the promise says where this node's logs end, and the winner fetches what it lacks.
func (n *Node) onPrepare(from NodeID, m Message) {
	promised := m.Epoch == n.persistentState.Promised && n.persistentState.Candidate == from
	if mutant.Is("two-promises-one-epoch") && m.Epoch == n.persistentState.Promised && n.role == follower {
		n.persistentState.Candidate, n.promiseReplyPending = from, true
		n.continueAfterPromise()
		return
	}
	// Refuse an older epoch, and an epoch that was promised to another candidate. This rule is why an epoch has at most
	// one leader.
	if m.Epoch < n.persistentState.Promised || (m.Epoch == n.persistentState.Promised && !promised) {
		n.sendRefusal(from, m.Epoch, StaleEpoch)
		if n.role == candidate && m.Epoch == n.election.epoch {
			n.peer(from).isRival = true
			if n.election.isVoteSplit(n.peers) {
				n.abandonElection()
			}
		}
		return
	}
	if n.leader == from && promised {
		return // the sender already leads this epoch, so the request is a late duplicate
	}
	if why, ok := n.canVoteFor(from); !ok {
		n.sendRefusal(from, m.Epoch, why)
		return
	}
	// A repeated request needs only another response.
	if !promised {
		n.promiseEpoch(m.Epoch, from)
	}
	// The response waits until the promise is durable and the logs are fenced.
	n.promiseReplyPending = true
	n.continueAfterPromise()
}

// onPromise counts a peer's promise for this node's current campaign.
func (n *Node) onPromise(p *peerState, m Message) {
	// Ignore a promise for another epoch. The peer may have acknowledged more rounds since it reported where its logs
	// end.
	if n.role != candidate || !n.election.promiseRequestsSent || m.Epoch != n.election.epoch || p.voteGranted {
		return
	}
	p.respondedToCampaign, p.voteGranted, p.voteReport =
		true, true, voteReport{standing: m.Standing, cannotCampaign: m.Reason != 0, ends: m.Ends}
	switch {
	case n.hasElectionQuorum():
		n.becomeElected()
	case n.cannotWin():
		n.abandonElection()
	}
}

// onRefuse handles a peer's refusal of PREPARE, INSTALL or a heartbeat.
func (n *Node) onRefuse(p *peerState, m Message) {
	n.highestEpoch = max(n.highestEpoch, m.Epoch)
	if m.Session != uint64(n.persistentState.Promised) {
		return // it refuses a request from an earlier epoch of this node
	}
	switch n.role {
	case candidate:
		// Messages may be reordered. A promise holds even if the peer refused another copy of the request.
		if p.voteGranted {
			return
		}
		p.respondedToCampaign = true
		// A higher epoch means that a later election has begun, which would depose this node anyway.
		if n.cannotWin() || n.election.isVoteSplit(n.peers) || m.Epoch > n.election.epoch {
			n.abandonElection()
		}
	case elected, leader:
		// The peer has promised a later epoch and can never follow this one again. Step down, so that a new election
		// brings all nodes into one epoch.
		if m.Reason == StaleEpoch && m.Epoch > n.persistentState.Promised {
			n.becomeFollower()
			n.failures = electionFailures{}
			n.nextPreVoteAt = n.now + n.cfg.electionDelay(0)
		}
	default:
	}
}

// becomeElected runs once a quorum has promised. For each log it picks the promising node whose copy ends last, because
// that copy holds every committed round (see the package comment). It abandons the election if the promises show that
// even that copy lacks committed rounds.
func (n *Node) becomeElected() {
	if granted, _, _ := n.countVotes(); granted < majorityOf(len(n.cfg.Nodes)) {
		invariant.Fail("replica.elected_by_majority", "epoch", n.election.epoch, "promises", granted,
			"nodes", len(n.cfg.Nodes))
	}
	if n.durablePersistToken < n.promisePersistToken {
		invariant.Fail("replica.elected_after_persist", "epoch", n.election.epoch, "token", n.promisePersistToken,
			"durable", n.durablePersistToken)
	}
	logs := n.logCount()
	n.election.highestPromisedEnds, n.election.fetchSourceByLog, n.election.isFetchingByLog =
		make([]End, logs), make([]NodeID, logs), make([]bool, logs)
	copy(n.election.highestPromisedEnds, n.election.ownVoteReport.ends)
	for k := range logs {
		best, floor := &n.election.highestPromisedEnds[k], n.election.ownVoteReport.ends[k].Floor
		n.election.fetchSourceByLog[k] = n.cfg.Self
		for i := range n.peers {
			p := &n.peers[i]
			// A peer that has not promised has reported no ends for this epoch.
			if !p.voteGranted {
				continue
			}
			end := p.voteReport.ends[k]
			// The epoch is compared first: a longer log of an older epoch may end in rounds that a later leader has
			// replaced. On a tie the peer's copy is preferred only if this node's is unfinished.
			if best.Last.Less(end.Last) || (n.election.catchupUnfinishedByLog[k] && best.Last == end.Last) {
				*best, n.election.fetchSourceByLog[k] = end, p.id
			}
			// Track the highest floor, a committed round that the new leader must have. A node that is catching up can
			// have a floor beyond the end of its own log.
			if floor.Less(end.Floor) {
				floor = end.Floor
			}
		}
		if n.standing != Voter && best.Last == (Point{}) {
			// Every leader begins by writing a round to each log, so an empty log on all nodes suggests that the data
			// was lost or quarantined. An operator must decide whether to continue without it.
			n.reportDataLost()
			n.abandonElection()
			return
		}
		// Give up if the best copy ends before a round that some node knows to be committed. A later attempt may reach
		// a node that has the round. Also give up if the best copy is this node's own and is in an unfinished catch-up,
		// because such a copy may lack earlier rounds.
		if best.Last.Less(floor) ||
			(n.election.catchupUnfinishedByLog[k] && n.election.fetchSourceByLog[k] == n.cfg.Self) {
			n.emit(Event{
				What: EventLosingElection, Peer: n.election.fetchSourceByLog[k],
				Epoch: n.election.epoch, Log: k, Code: protocol.CodeUncleanElectionRejected,
			})
			n.abandonElection()
			return
		}
	}
	// The node may lack committed rounds until it has fetched them, so it sends heartbeats but does not lead yet.
	n.role, n.leader = elected, n.cfg.Self
	n.emitEvent(EventElected, 0, 0)
	// A suspect wins only when no voter could campaign. Acknowledged rounds may be missing, so warn the operator.
	if n.standing != Voter {
		n.emitEvent(EventAllSuspect, 0, 0)
	}
	n.initLeadership()
	n.fetchMissingRounds()
}

// fetchMissingRounds requests the missing rounds of each log in which a peer is ahead of this node. Heartbeats keep the
// peers from electing another node meanwhile.
func (n *Node) fetchMissingRounds() {
	n.election.deadline = n.now + n.cfg.FetchTimeout
	for k, best := range n.election.highestPromisedEnds {
		own := n.election.ownVoteReport.ends[k]
		if n.election.fetchSourceByLog[k] == n.cfg.Self || mutant.Is("candidate-skips-fetch") {
			continue
		}
		// Local rounds after the commit index may conflict with the source's, so fetch those again.
		after := min(own.Commit, own.Last.Index)
		if own.Last.Epoch == best.Last.Epoch {
			// Both ends are from the same leader, so this log is a prefix of the source's.
			after = own.Last.Index
		}
		n.election.isFetchingByLog[k] = true
		n.emit(FetchLog{Epoch: n.election.epoch, Log: k, From: n.election.fetchSourceByLog[k], After: after,
			Upto: best.Last})
	}
	n.leadIfFetchesComplete()
}

// leadIfFetchesComplete starts leading once no log is missing rounds. If this node wrote its first round any earlier,
// that round could take the index of a committed one.
func (n *Node) leadIfFetchesComplete() {
	for _, m := range n.election.isFetchingByLog {
		if m {
			return
		}
	}
	n.becomeLeader()
}

// Fetches reports whether this node was elected in epoch and is still fetching rounds.
func (n *Node) Fetches(epoch Epoch) bool { return n.role == elected && epoch == n.election.epoch }

// Fetching tells an elected node that its fetch of missing rounds is making progress. That restarts
// Config.FetchTimeout.
func (n *Node) Fetching(now time.Duration, epoch Epoch) {
	n.advanceClock(now)
	if n.role == elected && epoch == n.election.epoch {
		n.election.deadline = n.now + n.cfg.FetchTimeout
	}
	n.maybeHandOverAndEmitState()
}

// Fetched tells the node that the rounds which FetchLog requested are durable on this node. end is the log's new end.
func (n *Node) Fetched(now time.Duration, epoch Epoch, log int, end End) {
	n.advanceClock(now)
	// Accept the result only if it belongs to the current election and this log is still being fetched.
	if n.role == elected && epoch == n.election.epoch && log >= 0 && log < len(n.election.isFetchingByLog) &&
		n.election.isFetchingByLog[log] {
		// If the log still ends before the best copy among the promises, it may lack a committed round.
		if end.Last.Less(n.election.highestPromisedEnds[log].Last) {
			n.abandonAfterFailedFetch(log)
		} else {
			n.election.isFetchingByLog[log] = false
			n.leadIfFetchesComplete()
		}
	}
	n.maybeHandOverAndEmitState()
}

// FetchFailed tells the node that a fetch of missing rounds cannot be completed. The node abandons the election.
func (n *Node) FetchFailed(now time.Duration, epoch Epoch, log int) {
	n.advanceClock(now)
	if n.role == elected && epoch == n.election.epoch && log >= 0 && log < len(n.election.isFetchingByLog) {
		n.abandonAfterFailedFetch(log)
	}
	n.maybeHandOverAndEmitState()
}

// abandonAfterFailedFetch abandons the election. Leading with the local log instead could lose committed rounds.
func (n *Node) abandonAfterFailedFetch(log int) {
	n.emit(Event{What: EventFetchFailed, Peer: n.election.fetchSourceByLog[log], Epoch: n.election.epoch, Log: log})
	n.failedFetchPeer = n.election.fetchSourceByLog[log]
	n.abandonElection()
}
