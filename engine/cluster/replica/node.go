package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// role is a node's current part in elections and replication.
type role uint8

const (
	follower     role = iota // follows a leader, or waits for one
	preCandidate             // asks for pre-votes
	candidate                // has promised itself an epoch and asks for promises
	elected                  // has a majority of promises and fetches what it lacks
	leader                   // leads
)

var roleNames = [...]string{"follower", "asking", "candidate", "elected", "leader"}

// Node is one broker's part in the cluster: formation, elections, leases and which nodes may vote. It belongs to the
// broker's control goroutine. Inputs are method calls, and Take returns the resulting outputs.
//
// Times come from a monotonic clock that keeps running while the machine is suspended (CLOCK_BOOTTIME). A message's
// time must be read after it was received, or the lease that it grants would end too early. Otherwise a stale time does
// no harm.
type Node struct {
	cfg            Config
	now            time.Duration
	pendingOutputs []Output
	instance       Instance

	persistentState     Persistent // the newest state, which may not be durable yet
	lastPersistToken    uint64     // the token of the newest Persist
	durablePersistToken uint64     // the token of the newest Persist output that is durable
	// standing says whether this node currently acts as a voter, a suspect or a learner. A follower's promotion takes
	// effect once it is durable, and a demotion takes effect at once.
	standing Standing

	role   role
	leader NodeID // the leader of epoch persistentState.Promised; 0 if unknown

	// These fields track the newest promise. Responses that depend on it wait until it is durable and the logs refuse
	// older epochs.
	promisePersistToken     uint64
	fencedEpoch             Epoch
	endsAtFence             []End  // where the logs ended when first fenced at fencedEpoch; sent in promises
	latestEnds              []End  // where the logs ended at the most recent FenceLogs
	promiseReplyPending     bool   // KindPromise has yet to be sent to persistentState.Candidate
	leaderToFollow          NodeID // the sender of heartbeats or INSTALL in the promised epoch
	installAckPending       bool   // leaderToFollow's INSTALL has yet to be acknowledged
	pendingInstallSessionID uint64 // the session id of the INSTALL to respond to
	installAckAwaitsFence   bool   // the response to INSTALL waits until a fence has reported the logs' ends

	grantedLeaseEnd     time.Duration // until then this node votes for nobody but grantedLeaseHolder
	grantedLeaseHolder  NodeID
	inheritedLease      inheritedLease
	nextPreVoteAt       time.Duration // the earliest time for the next pre-vote
	failures            electionFailures
	highestEpoch        Epoch         // the highest epoch promised or seen in a response since the start
	nextDataLostEventAt time.Duration // the earliest time for the next EventDataLost
	// failedFetchPeer is the peer from which the last fetch failed, or 0. The next campaign delays its PREPARE to that
	// peer, so that the peer does not become the source again just by responding first. That is safe, because any
	// majority of voters holds every committed round.
	failedFetchPeer NodeID

	peers         []peerState
	election      election
	leadership    leadership
	formation     formation
	promotion     voterPromotion
	featureLevels featureLevelTable

	fitness           fitness
	followersLagUntil time.Duration // see ObserveWrite
	outage            outageWatch

	diskStalled, diskFailed, resignedUntilRestart bool
	// lacksMetadata keeps this node from campaigning until log 0 has caught up; see Unfit.
	lacksMetadata bool
	// Until yieldToCandidatesUntil, this node lets other candidates go first, and says so when it votes for them. The
	// time is set after a failed fetch, when this node campaigns with an incomplete log, and when it resigns because it
	// cannot take writes.
	yieldToCandidatesUntil time.Duration
	// A leader that resigns to end an outage stays out of elections until outOfElectionsUntil.
	outOfElectionsUntil time.Duration
	// diverged means that a committed round differs from a leader's. This node never votes again.
	diverged bool

	diskSpace               Space         // of this node's fullest disk
	devices                 []DeviceSpace // nil unless it has several
	diskFullSince           time.Duration // when the disk became full, if it is
	handedOverForFullDisk   bool          // this node has handed over because its disk was full
	fullDiskHandoverAt      time.Duration
	sawUnplannedResignation bool // this node or its leader resigned unplanned, at resignationAt
	resignationAt           time.Duration
	replacedDamagedLeader   bool // a leader with damaged files has handed over to this node
	replacedDamagedLeaderAt time.Duration
	// nextDamageHandoverAt is the earliest time at which this node may again hand over because its files are damaged;
	// see Relieve. It and damageHandoverBackoff are reset when a leader reports that the cluster can do without this
	// node's vote.
	nextDamageHandoverAt  time.Duration
	damageHandoverBackoff time.Duration
	// voteNotNeeded means that the last heartbeat said that the cluster can do without this node's vote.
	voteNotNeeded bool

	nomination Nomination

	quorumReporter quorumReporter
}

// peerState is what this node knows of another one.
type peerState struct {
	id NodeID
	// connected means that a message has arrived since the connection was last lost.
	connected bool
	// heartbeat is the Config.Heartbeat in its last message, or 0.
	heartbeat time.Duration

	// Used while this node follows the third one; see probeThirdNode.
	reachableVoterUntil time.Duration

	// Used while this node campaigns.
	respondedToCampaign, voteGranted bool
	voteReport                       voteReport
	isRival                          bool // it has asked for a promise of the epoch that this node campaigns for

	// Used while this node leads. A session begins when the leader sends INSTALL to ask the peer to follow. It lasts
	// until the peer disconnects or must report again where its logs end.
	installSessionID        uint64
	joinedAsFollower        bool          // the peer has responded to the INSTALL with installSessionID
	joinedAt                time.Duration // when the peer responded to that INSTALL
	sessionEndedAt          time.Duration // when its previous session ended, if there was one
	instance                Instance
	standing                Standing
	renewal                 leaseRenewal
	abstains                bool // its last response said that it cannot take part in an election
	reachesThirdVoter       bool // its last response said that it reaches the other follower, a voter
	lastHeardAt             time.Duration
	promotionTarget         []End // see Node.choosePromotionTarget; nil until it is chosen
	promotionTargetChosenAt time.Duration
	lagging                 bool
	diskSpace               Space
	devices                 []DeviceSpace
	unfitReasons            Unfitness
	logProgress             []followerLogProgress
}

// voteReport is what a node reports with its vote. The field ends, which says where its logs end, is nil
// for a pre-vote.
type voteReport struct {
	standing       Standing
	cannotCampaign bool // the node cannot campaign itself
	ends           []End
}

// New returns a node. The parameter state is the state that was last persisted, or zero for a node that has no cluster
// and no data. The host must have quarantined any data that has no cluster id. Formation and elections begin with the
// first Tick.
func New(cfg Config, state Persistent, now time.Duration) (*Node, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if state.Cluster != (ClusterID{}) && (state.Logs < 1 || state.Logs > MaxLogs) {
		return nil, fmt.Errorf("%w: the persisted state names %d logs", ErrConfig, state.Logs)
	}
	n := &Node{cfg: cfg, now: now, persistentState: state, instance: newInstance(cfg.Rand), diverged: state.Diverged}
	n.featureLevels.ownDurableLevel = state.Level
	for _, id := range cfg.Nodes {
		if id != cfg.Self {
			n.peers = append(n.peers, peerState{id: id})
			n.featureLevels.peerLevels = append(n.featureLevels.peerLevels, LevelReport{Node: id})
		}
	}
	n.formation.peerReports = make([]formationReport, len(n.peers))
	n.standing = Learner
	if n.persistentState.stage() == Formed {
		n.standing = standingOf(state)
	}
	// Renewals are not persisted, so assume that this node granted one just before it stopped.
	n.inheritedLease = newInheritedLease(&cfg, now)
	n.grantedLeaseEnd = n.inheritedLease.end
	n.nextPreVoteAt = n.grantedLeaseEnd + cfg.electionDelay(0)
	n.formation.nextStageQueryAt = now
	n.resetPromotion()
	if n.persistentState.stage() == Formed {
		n.emit(FenceLogs{Epoch: state.Promised})
		if len(n.peers) == 0 {
			n.persistLevel(cfg.MinLevel)
		}
	}
	return n, nil
}

func newInstance(rand func() uint64) Instance {
	for {
		if i := Instance(rand()); i != 0 {
			return i
		}
	}
}

func standingOf(s Persistent) Standing {
	switch {
	case s.Learner:
		return Learner
	case s.Suspect:
		return Suspect
	}
	return Voter
}

// Take returns the outputs since the last call, oldest first. The caller owns them.
func (n *Node) Take() []Output {
	out := n.pendingOutputs
	n.pendingOutputs = nil
	return out
}

func (n *Node) emit(o Output) { n.pendingOutputs = append(n.pendingOutputs, o) }

func (n *Node) send(to NodeID, m Message) {
	m.Level, m.MaxLevel = n.featureLevels.ownDurableLevel, n.cfg.MaxLevel
	m.Lease, m.Heartbeat = n.cfg.Lease, n.cfg.Heartbeat
	n.emit(SendMessage{To: to, Message: m})
}

func (n *Node) emitEvent(e EventKind, peer NodeID, code protocol.ErrorCode) {
	n.emit(Event{What: e, Peer: peer, Epoch: n.persistentState.Promised, Log: -1, Code: code})
}

// advanceClock records the time that the host has passed to a method. The recorded time never goes back.
func (n *Node) advanceClock(now time.Duration) { n.now = max(n.now, now) }

// logCount returns the number of logs, or 0 while no cluster is known.
func (n *Node) logCount() int { return int(n.persistentState.Logs) }

// isDurablyFormed reports whether this node belongs to a formed cluster, durably.
func (n *Node) isDurablyFormed() bool {
	return n.persistentState.stage() == Formed && n.formation.stagePersistToken == 0
}

func (n *Node) peer(id NodeID) *peerState {
	for i := range n.peers {
		if n.peers[i].id == id {
			return &n.peers[i]
		}
	}
	return nil
}

// requestPersist asks the host to make n.persistentState durable. It returns the token, a number by which the host
// confirms that write.
func (n *Node) requestPersist() uint64 {
	n.lastPersistToken++
	n.emit(Persist{Token: n.lastPersistToken, State: n.persistentState})
	return n.lastPersistToken
}

// Persisted tells the node that all Persist outputs up to the one with this token are durable.
func (n *Node) Persisted(now time.Duration, token uint64) {
	n.advanceClock(now)
	n.durablePersistToken = max(n.durablePersistToken, min(token, n.lastPersistToken))
	n.featureLevels.onPersisted(n.durablePersistToken, n.persistentState.Level)
	n.onStagePersisted()
	n.onStandingPersisted()
	n.continueAfterPromise()
	n.maybeHandOverAndEmitState()
}

// Fenced tells the node that all logs now refuse epochs below the given one, and where each log ends. The node takes
// ownership of the slice ends.
func (n *Node) Fenced(now time.Duration, epoch Epoch, ends []End) {
	n.advanceClock(now)
	if epoch != n.persistentState.Promised || len(ends) != n.logCount() {
		return // a higher epoch was promised since
	}
	if n.fencedEpoch != epoch || n.endsAtFence == nil {
		// Keep the first ends of an epoch, so that a repeated promise reports the same ones.
		n.fencedEpoch, n.endsAtFence = epoch, slices.Clone(ends)
	}
	n.latestEnds, n.installAckAwaitsFence = ends, false
	newest := n.persistentState.Promised
	for _, e := range ends {
		newest = max(newest, e.Last.Epoch)
	}
	if newest > n.persistentState.Promised {
		// A round is never flushed before its epoch is persisted, so the state file was rolled back. The candidate of
		// that epoch is unknown, so promise it to nobody.
		n.promiseEpoch(newest, 0)
	}
	n.continueAfterPromise()
	n.maybeHandOverAndEmitState()
}

// promiseEpoch promises epoch e to the candidate in the parameter to, and to no other. Nothing may be sent in reliance
// on the promise before promiseInForce is true.
func (n *Node) promiseEpoch(e Epoch, to NodeID) {
	if e <= n.persistentState.Promised {
		invariant.Fail("replica.promise_increases", "epoch", e, "promised", n.persistentState.Promised)
	}
	// StopServing must precede the fence.
	n.becomeFollower()
	n.persistentState.Promised, n.persistentState.Candidate = e, to
	n.highestEpoch = max(n.highestEpoch, e)
	n.promiseReplyPending, n.installAckPending, n.installAckAwaitsFence, n.leaderToFollow, n.voteNotNeeded =
		false, false, false, 0, false
	n.endsAtFence = nil
	n.resetPromotion()
	if mutant.Is("promise-not-persisted") {
		n.promisePersistToken = n.durablePersistToken
	} else {
		n.promisePersistToken = n.requestPersist()
	}
	// Make the logs refuse older epochs. An old leader then cannot use this node to commit rounds beyond the log ends
	// that the promise reports.
	n.emit(FenceLogs{Epoch: e})
}

// promiseInForce reports whether the promised epoch and the feature level are durable, and the logs are fenced at that
// epoch.
func (n *Node) promiseInForce() bool {
	return n.durablePersistToken >= max(n.promisePersistToken, n.featureLevels.levelPersistToken) &&
		n.fencedEpoch == n.persistentState.Promised && n.endsAtFence != nil
}

// continueAfterPromise does what was waiting for the promise to be in force: sending PREPARE, responding to a
// candidate, or following a leader.
func (n *Node) continueAfterPromise() {
	// Wait until the promise is durable, because a crash could otherwise undo it. Also wait until the logs refuse older
	// epochs, because they could otherwise acknowledge rounds beyond the ends that the promise reports.
	if !n.isDurablyFormed() || !n.promiseInForce() {
		return
	}
	if n.role == candidate && !n.election.promiseRequestsSent {
		n.startRequestingPromises()
	}
	if n.promiseReplyPending && n.role == follower {
		n.promiseReplyPending = false
		n.send(n.persistentState.Candidate, Message{
			Kind: KindPromise, Epoch: n.persistentState.Promised, Standing: n.standing,
			Reason: n.notCampaigningReason(), Ends: slices.Clone(n.endsAtFence),
		})
		n.grantCandidateTime(n.persistentState.Candidate)
	}
	if n.leaderToFollow != 0 && n.role == follower {
		n.followAnnouncedLeader()
	}
}

// grantCandidateTime gives a candidate half a lease to win before this node votes for another or campaigns.
func (n *Node) grantCandidateTime(to NodeID) {
	if until := n.now + n.cfg.Lease/2; until > n.grantedLeaseEnd {
		n.grantedLeaseEnd, n.grantedLeaseHolder = until, to
	}
	n.nextPreVoteAt = max(n.nextPreVoteAt, n.grantedLeaseEnd+n.cfg.electionDelay(n.failures.attempts))
}

// becomeFollower ends any campaign or leadership of this node, and forgets the current leader.
func (n *Node) becomeFollower() { n.stepDown(n.resignedUntilRestart) }

// stepDown does the work of becomeFollower. The parameter requested says whether the host asked this node to step down,
// which affects only the error code of EventSteppedDown.
func (n *Node) stepDown(requested bool) {
	if n.role == leader || n.role == elected {
		n.stopServing(SteppedDown)
		code := protocol.CodeStaleLeaderEpoch
		if requested {
			code = 0
		}
		n.emitEvent(EventSteppedDown, 0, code)
	}
	n.role = follower
	if n.leader != 0 {
		n.leader = 0
		n.emit(LeaderLost{})
	}
}

// canTakePartInElections reports whether this node may vote, campaign and send heartbeats: its disk works, its logs
// have not diverged, and it has not withdrawn to end an outage.
func (n *Node) canTakePartInElections() bool {
	return !n.diskStalled && !n.diskFailed && !n.diverged && n.now >= n.outOfElectionsUntil
}

// Receive handles a message from another node. now must have been read after the message arrived.
func (n *Node) Receive(now time.Duration, from NodeID, m Message) {
	n.advanceClock(now)
	p := n.peer(from)
	if p == nil || !n.isWellFormedMessage(&m) || !n.admitByFeatureLevel(p, &m) {
		return
	}
	p.lastHeardAt, p.connected = n.now, true
	p.recordHeartbeat(m.Heartbeat)
	n.leadership.nextHeartbeatAt = min(n.leadership.nextHeartbeatAt, n.now+n.cfg.heartbeatInterval(n.peers))
	switch m.Kind {
	case KindProbe, KindProbeAck, KindForm, KindFormAck:
		n.dispatchFormationMessage(p, m)
	default:
		if !n.isDurablyFormed() {
			return // formation goes first
		}
		n.dispatchClusterMessage(p, m)
	}
	n.maybeHandOverAndEmitState()
}

func (n *Node) dispatchClusterMessage(p *peerState, m Message) {
	switch m.Kind {
	case KindPreVote:
		n.onPreVote(p.id, m)
	case KindPreVoteAck:
		n.onPreVoteAck(p, m)
	case KindPrepare:
		n.onPrepare(p.id, m)
	case KindPromise:
		n.onPromise(p, m)
	case KindRefuse:
		n.onRefuse(p, m)
	case KindInstall, KindHeartbeat:
		n.onLeaderMessage(p.id, m)
	case KindInstallAck:
		n.onInstallAck(p, m)
	case KindHeartbeatAck:
		n.onHeartbeatAck(p, m)
	case KindResign:
		n.onResign(p.id, m)
	default:
	}
}

// maxEpochJump is how far a message's epoch may exceed the promised one, so that one bad message cannot use up the
// epoch numbers.
const maxEpochJump = 1 << 24

// isWellFormedMessage reports whether a message's kind, epoch, lease, standing and slice lengths are in range. Those
// from another version or a hostile peer may not be.
func (n *Node) isWellFormedMessage(m *Message) bool {
	if m.Epoch > n.persistentState.Promised && m.Epoch-n.persistentState.Promised > maxEpochJump {
		return false
	}
	if m.Lease <= 0 || m.Heartbeat <= 0 {
		return false
	}
	switch m.Kind {
	case KindPromise, KindInstallAck:
		return len(m.Ends) == n.logCount() && m.Standing <= Learner
	case KindHeartbeat:
		return (len(m.Commits) == 0 || len(m.Commits) == n.logCount()) && (!m.Confirmed || len(m.Ends) == n.logCount())
	case KindHeartbeatAck, KindPreVoteAck:
		return m.Standing <= Learner
	default:
		return m.Kind.Valid()
	}
}

// Tick advances the timers. It must be called no later than the time that Deadline returns, and may be called more
// often.
func (n *Node) Tick(now time.Duration) {
	n.advanceClock(now)
	switch {
	case !n.isDurablyFormed():
		n.formationTick()
	case n.role == follower:
		n.followerTick()
	case n.role == preCandidate, n.role == candidate:
		n.electionTick()
	default:
		n.leaderTick()
	}
	n.maybeHandOverAndEmitState()
}

// Deadline returns when Tick is due next.
func (n *Node) Deadline() time.Duration {
	switch {
	case !n.isDurablyFormed():
		return n.formation.nextStageQueryAt
	case n.role == follower:
		return max(n.nextPreVoteAt, n.grantedLeaseEnd)
	case n.role == preCandidate, n.role == candidate:
		return min(n.election.deadline, n.election.resendRequestsAt)
	}
	d := n.leadership.nextHeartbeatAt
	if end := n.LeaseEnd(); end > n.now {
		d = min(d, end)
	}
	if n.Draining() {
		d = min(d, n.leadership.nominee.drainDeadline)
	}
	return d
}

// DiskStalled tells the node whether one of its flushes is overdue. While one is, it sends no heartbeats, and neither
// votes nor campaigns.
func (n *Node) DiskStalled(now time.Duration, stalled bool) {
	n.advanceClock(now)
	n.diskStalled = stalled
	n.maybeHandOverAndEmitState()
}

// DiskFailed tells the node that its disk has failed permanently. Until a restart it neither leads nor votes.
func (n *Node) DiskFailed(now time.Duration) {
	n.advanceClock(now)
	n.diskFailed = true
	n.stepDownAndReleaseLease()
}

// Failed reports whether DiskFailed was called.
func (n *Node) Failed() bool { return n.diskFailed }

// Resign makes a leader step down and tell its peers, so that they need not wait for its lease. The node does not
// campaign again before a restart. A host that shuts down calls it, and keeps responding to peers for a moment.
func (n *Node) Resign(now time.Duration) {
	n.advanceClock(now)
	n.resignedUntilRestart = true
	n.stepDownAndReleaseLease()
}

// StepDown ends this node's leadership. Unlike after Resign, the node may campaign again.
func (n *Node) StepDown(now time.Duration) {
	n.advanceClock(now)
	n.stepDownAndReleaseLease()
}

// stepDownAndReleaseLease ends any campaign or leadership. If this node held the lease, it releases the peers from it.
func (n *Node) stepDownAndReleaseLease() {
	if was := n.role; was != follower {
		n.becomeFollower()
		if was == leader || was == elected {
			n.broadcastResign()
		}
	}
	n.maybeHandOverAndEmitState()
}

// Needed reports whether the cluster may depend on this node's vote. It does if another node is absent, lagging or
// non-voting. Needed also returns true if the state of the other nodes is unknown. If this node became non-voting too,
// the rest might be unable to elect or commit.
func (n *Node) Needed() bool {
	if n.role == leader {
		return !n.peersInSync(nil)
	}
	return n.leader == 0 || !n.voteNotNeeded
}

// Backed reports whether this leader can do without the given follower, because its other follower is a voter that has
// caught up. It returns false if this node does not lead.
func (n *Node) Backed(id NodeID) bool { return n.role == leader && n.peersInSync(n.peer(id)) }

// peersInSync reports whether isInSync holds for every peer. The peer in the parameter except, which may be nil, is
// not checked.
func (n *Node) peersInSync(except *peerState) bool {
	for i := range n.peers {
		if p := &n.peers[i]; p != except && !p.isInSync(n.now, &n.cfg) {
			return false
		}
	}
	return true
}

// isInSync reports whether p is a voter that has caught up with this leader in every log and keeps up.
func (p *peerState) isInSync(now time.Duration, cfg *Config) bool {
	return p.standing == Voter && p.keepsUp(now, cfg) && p.hasCaughtUp()
}

// hasCaughtUp reports whether p has caught up with this leader at some time, in every log.
func (p *peerState) hasCaughtUp() bool {
	return !slices.ContainsFunc(p.logProgress, func(l followerLogProgress) bool { return !l.caughtUpUnderThisLeader })
}

// responds reports whether p follows this leader, and was heard from recently.
func (p *peerState) responds(now time.Duration, cfg *Config) bool {
	return p.joinedAsFollower && now-p.lastHeardAt <= cfg.grace()
}

// Connected tells the node that a peer is reachable again. A leader asks where the peer's logs end.
func (n *Node) Connected(now time.Duration, id NodeID) {
	n.advanceClock(now)
	if p := n.peer(id); p != nil && n.role == leader {
		n.resetFollowerSession(p)
		n.sendInstall(p)
	}
	n.maybeHandOverAndEmitState()
}

// Disconnected tells the node that the connection to a peer is lost.
func (n *Node) Disconnected(now time.Duration, id NodeID) {
	n.advanceClock(now)
	if p := n.peer(id); p != nil {
		p.connected = false
		if n.role == leader {
			n.resetFollowerSession(p)
		}
	}
	n.maybeHandOverAndEmitState()
}

// Leader returns the leader that this node knows of, itself included; 0 if none.
func (n *Node) Leader() (NodeID, Epoch) { return n.leader, n.persistentState.Promised }

// Standing returns whether this node is a voter, a suspect or a learner.
func (n *Node) Standing() Standing { return n.standing }

// Instance returns this node's current Instance, which the host puts in its FLUSHED frames.
func (n *Node) Instance() Instance { return n.instance }

// State returns the newest persistent state, which may not be durable yet.
func (n *Node) State() Persistent { return n.persistentState }

// Role returns what the node is doing, for the admin port: follower, asking, candidate, elected, leader.
func (n *Node) Role() string { return roleNames[n.role] }
