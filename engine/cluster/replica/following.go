package replica

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// onLeaderMessage handles a heartbeat or an INSTALL, the request to follow a new leader. Only the winner of an epoch
// sends these messages.
func (n *Node) onLeaderMessage(from NodeID, m Message) {
	if m.Epoch < n.persistentState.Promised {
		// The refusal carries the later epoch, which makes the old leader step down.
		n.sendRefusal(from, m.Epoch, StaleEpoch)
		return
	}
	if m.Epoch > n.persistentState.Promised {
		// This node missed the election. It must still persist the epoch and fence its logs before it follows.
		n.promiseEpoch(m.Epoch, from)
	} else if n.leader != 0 && n.leader != from {
		// This can happen only if some node has lost its promises. Keep following the first leader.
		n.emitEvent(EventTwoLeaders, from, 0)
		n.sendRefusal(from, m.Epoch, StaleEpoch)
		return
	}
	// The sender has won this epoch, so any pre-vote or campaign of this node is over.
	n.role = follower
	if n.leaderToFollow != from {
		n.leaderToFollow, n.installAckPending = from, false
	}
	following := n.leader == from
	if m.Kind == KindInstall {
		n.pendingInstallSessionID, n.installAckPending = m.Session, true
		n.failedFetchPeer = 0 // another node has fetched everything and leads, so the failure no longer matters
		// The logs may have grown since they last reported their ends. Emit FenceLogs to get fresh ends before
		// responding.
		if following && !n.installAckAwaitsFence {
			n.installAckAwaitsFence = true
			n.emit(FenceLogs{Epoch: m.Epoch})
		}
	}
	n.continueAfterPromise()
	if m.Kind == KindHeartbeat {
		n.onHeartbeat(from, m)
	}
}

// AnnouncedLeader returns the node to which clients should be referred, or 0. Unlike Leader, it names a new leader from
// its first heartbeat on, even if this node's disk cannot store the promise. A referral needs no promise, because the
// named node decides whether it serves.
func (n *Node) AnnouncedLeader(now time.Duration) NodeID {
	heard := n.leaderToFollow == n.grantedLeaseHolder && now < n.grantedLeaseEnd
	if n.leader == 0 && heard && !mutant.Is("leader-named-after-persist") {
		return n.leaderToFollow
	}
	return n.leader
}

// followAnnouncedLeader starts following, and responds to a pending INSTALL. When it is called, this node has persisted
// the leader's epoch, and its logs refuse older epochs.
func (n *Node) followAnnouncedLeader() {
	if n.leader != n.leaderToFollow {
		n.leader = n.leaderToFollow
		n.failures = electionFailures{}
		n.emitFollowLeader()
		n.emitEvent(EventFollows, n.leader, 0)
		n.startDueCatchups()
	}
	if n.installAckPending && !n.installAckAwaitsFence {
		n.installAckPending = false
		n.send(n.leader, Message{
			Kind: KindInstallAck, Epoch: n.persistentState.Promised, Session: n.pendingInstallSessionID,
			Instance: n.instance, Standing: n.standing,
			Space: n.diskSpace, Devices: n.devices, Unfit: n.fitness.unfitReasons, Ends: slices.Clone(n.latestEnds),
		})
	}
}

func (n *Node) emitFollowLeader() {
	if n.durablePersistToken < n.promisePersistToken {
		invariant.Fail("replica.follow_after_persist", "epoch", n.persistentState.Promised,
			"token", n.promisePersistToken, "durable", n.durablePersistToken)
	}
	n.emit(FollowLeader{
		Leader: n.leader, Epoch: n.persistentState.Promised, Instance: n.instance, Voter: n.standing == Voter,
	})
}

// onHeartbeat renews the lease that this node grants, and passes on the leader's commit indexes and promotion target.
func (n *Node) onHeartbeat(from NodeID, m Message) {
	n.grantedLeaseEnd, n.grantedLeaseHolder = n.inheritedLease.renew(n.now, n.cfg.Lease, m.Lease), from
	n.nextPreVoteAt = n.grantedLeaseEnd + n.cfg.electionDelay(0)
	// Do not acknowledge the heartbeat before this node follows the sender. The lease granted above already holds off
	// elections, but the leader must not rely on it yet.
	if n.leader != from {
		return
	}
	n.voteNotNeeded = m.Granted
	if m.Granted {
		n.nextDamageHandoverAt, n.damageHandoverBackoff = 0, 0
	}
	if len(m.Commits) > 0 {
		// Only a node that really leads sends commit indexes. One that is merely elected may still fail to fetch the
		// rounds that it lacks.
		n.fitness.deferCampaignUntil = 0
		n.emit(LeaderCommits{Epoch: m.Epoch, Commits: m.Commits})
	}
	reason := n.nomination.handleNominatedFlag(n, m.Nominated)
	if !n.canTakePartInElections() {
		reason = NoVote
	}
	reachesThirdVoter := m.Reason == NoVote && probeThirdNode(n)
	n.send(from, Message{
		Kind: KindHeartbeatAck, Epoch: m.Epoch, Sent: m.Sent, Instance: n.instance, Standing: n.standing,
		Space: n.diskSpace, Devices: n.devices, Unfit: n.fitness.unfitReasons, Reason: reason,
		Granted: reachesThirdVoter,
	})
	// Accept a promotion target only if it was chosen for this node's current Instance. An older target may not cover
	// all the data that this node has lost.
	if m.Confirmed && m.Instance == n.instance {
		n.setPromotionTarget(m.Ends)
	}
}

// onResign ends the lease of a leader that has stepped down.
func (n *Node) onResign(from NodeID, m Message) {
	// Only the holder can release a lease, and a late RESIGN must not release that of a later epoch.
	if m.Epoch != n.persistentState.Promised || n.grantedLeaseHolder != from || n.role != follower {
		return
	}
	leaderUnfit := m.Unfit&^otherSuccessor != 0
	// A fit leader tells only its successor whether the handover was planned.
	if m.Unfit != otherSuccessor {
		n.sawUnplannedResignation, n.resignationAt = !m.Nominated || leaderUnfit, n.now
	}
	// A RESIGN carries a Reason only if the leader's files are damaged; see Relieve.
	if m.Reason != 0 {
		n.replacedDamagedLeader, n.replacedDamagedLeaderAt = true, n.now
		if n.fitness.unfitReasons != 0 {
			// This node is unfit but is the only in-sync follower, so it campaigns without waiting for the others, and
			// does not hand the leadership straight back.
			n.fitness.deferCampaignUntil = n.now
			n.fitness.noteHandover(n.now)
		}
	}
	// The leader stops serving before it sends RESIGN, so the rest of its lease protects nothing.
	n.grantedLeaseEnd = n.now
	n.inheritedLease.release(n.now)
	if n.leader == from {
		n.leader = 0
		n.emit(LeaderLost{})
	}
	n.leaderToFollow = 0
	n.nextPreVoteAt = n.now + n.cfg.electionDelay(0)
	if leaderUnfit {
		n.fitness.noteHandover(n.now)
	}
	if m.Unfit != 0 && !mutant.Is("third-node-competes") {
		n.nextPreVoteAt += n.cfg.grace() // the successor goes first
	}
	n.nomination.handleNominatedFlag(n, m.Nominated)
	if n.Nominated(n.now) {
		n.nomination.leaderResigned = true
		n.nextPreVoteAt = n.now // no other node competes
	}
}
