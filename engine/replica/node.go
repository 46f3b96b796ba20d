package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// role is what a node is doing.
type role uint8

const (
	follower  role = iota // follows a leader, or waits for one
	asking                // asks for pre-votes
	candidate             // has promised itself an epoch and asks for promises
	elected               // has a majority of promises and fetches what it lacks
	leader                // leads
)

var roleNames = [...]string{"follower", "asking", "candidate", "elected", "leader"}

// Node is one broker's part in the cluster: formation, elections, leases, promises, who counts. It belongs to the broker's
// control goroutine. Every input is a method that takes the time; what is to be done is then in Take.
//
// Time is a monotonic clock's that goes on while the machine is suspended (CLOCK_BOOTTIME). A message's time is read after
// the message was received: a time from before would end the lease that it grants too early. One that is read too long ago
// otherwise does no harm.
type Node struct {
	cfg      Config
	now      time.Duration
	out      []Output
	instance Instance

	state  Persistent // as it is to be
	token  uint64     // of the newest Persist
	saved  uint64     // the newest that is durable
	status Standing   // what is durable of Learner and Suspect

	role   role
	leader NodeID // in epoch state.Promised; 0 if unknown

	// The epoch that was promised last, until it is persisted and the logs are fenced.
	promiseToken uint64
	fenced       Epoch
	fenceEnds    []End // when the logs were fenced at that epoch
	ends         []End // newest
	owePromise   bool  // to state.Candidate
	claimant     NodeID
	oweInstall   bool // to claimant, with session
	session      uint64
	awaitFence   bool

	leaseUntil time.Duration // granted to leaseTo; nobody else is helped before
	leaseTo    NodeID
	electAt    time.Duration
	attempt    int
	seen       Epoch         // the highest epoch heard of
	lostAt     time.Duration // when EventDataLost may be told next
	// failedSource is the peer that the last fetch failed with, or 0. The next candidacy asks it late, so that it does
	// not become the source again just by responding first. Any majority of voters holds everything committed.
	failedSource NodeID

	peers []peerState
	elec  election
	lead  leadership
	form  formation
	cure  cure
	level levelTable

	fitness fitness

	stalled, failed, resigned bool
	lacksMetadata             bool          // it can't lead before it has caught up, see Unfit
	yieldUntil                time.Duration // it was elected and couldn't get what it lacked: until then suspects don't leave it to this node to lead
	silentUntil, silentAt     time.Duration // it leaves the others alone until then, and does so again from silentAt on at the earliest
	silentIn                  time.Duration // how long after the last time that is; 0 once something was committed
	diverged                  bool          // a log differs from a leader's where it is committed: this node helps nobody to leadership, for good

	space      Space         // of this node's disk
	fullSince  time.Duration // since when that is full, if it is
	handedOver bool          // at handedAt, because it was
	handedAt   time.Duration
	passedOn   bool // at passedAt this node or its leader resigned, other than for a planned transfer
	passedAt   time.Duration
	relieving  bool // at relievedAt a leader with damaged files gave way to this one
	relievedAt time.Duration
	reliefAt   time.Duration // when Relieve may hand over again, reliefIn after it has; 0 once a leader has spared this node
	reliefIn   time.Duration
	spared     bool // the leader that it follows has said last that all others are there and count

	nominatedUntil time.Duration // see Nominated

	quorumKnown bool
	quorum      SetQuorum
}

// peerState is what this node knows of another one.
type peerState struct {
	id NodeID
	// connected: a message has arrived since the connection was last lost.
	connected bool

	// As a candidate.
	answered, granted bool
	promise           promise

	// As a leader.
	session   uint64
	bound     bool          // the session was answered
	boundAt   time.Duration // when it began
	unboundAt time.Duration // when the one before ended, if there was one
	instance  Instance
	standing  Standing
	acked     time.Duration // sending time of the newest renewal that it answered
	hasAcked  bool
	heard     time.Duration
	marked    []End // where the leader's logs ended when all counted the instance as no voter, at markedAt; nil before
	markedAt  time.Duration
	lagging   bool
	space     Space
	unfit     Unfitness
	logs      []peerLog
}

type promise struct {
	standing Standing
	bystands bool // it can't stand for election itself
	ends     []End
}

// New returns a node. state is what was persisted last, or zero for a node that never was part of a cluster and has no data:
// data without a cluster's id must have been moved aside. Nothing is done before the first Tick.
func New(cfg Config, state Persistent, now time.Duration) (*Node, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if state.Cluster != (ClusterID{}) && (state.Logs < 1 || state.Logs > MaxLogs) {
		return nil, fmt.Errorf("%w: the persisted state names %d logs", ErrConfig, state.Logs)
	}
	n := &Node{cfg: cfg, now: now, state: state, instance: newInstance(cfg.Rand), diverged: state.Diverged}
	n.level.durable = state.Level
	for _, id := range cfg.Nodes {
		if id != cfg.Self {
			n.peers = append(n.peers, peerState{id: id})
			n.level.peers = append(n.level.peers, LevelReport{Node: id})
		}
	}
	n.form.seen = make([]formSeen, len(n.peers))
	n.status = Learner
	if n.stage() == Formed {
		n.status = standingOf(state)
	}
	// It may have granted a lease just before it stopped.
	n.leaseUntil = now + cfg.Lease
	if mutant.Is("restart-forgets-lease") {
		n.leaseUntil = now
	}
	n.electAt = n.leaseUntil + cfg.delay(0)
	n.form.at = now
	n.dropTarget()
	if n.stage() == Formed {
		n.emit(FenceLogs{Epoch: state.Promised})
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

// Take returns the outputs since the last call, oldest first. They are the caller's.
func (n *Node) Take() []Output {
	out := n.out
	n.out = nil
	return out
}

func (n *Node) emit(o Output) { n.out = append(n.out, o) }

func (n *Node) send(to NodeID, m Message) {
	m.Level, m.MaxLevel = n.level.durable, n.cfg.MaxLevel
	n.emit(SendMessage{To: to, Message: m})
}

func (n *Node) event(e EventKind, peer NodeID, code protocol.ErrorCode) {
	n.emit(Event{What: e, Peer: peer, Epoch: n.state.Promised, Log: -1, Code: code})
}

// begin notes the time at the start of an input; time never goes back.
func (n *Node) begin(now time.Duration) { n.now = max(n.now, now) }

// logs is the number of logs; 0 while no cluster is known.
func (n *Node) logs() int { return int(n.state.Logs) }

func (n *Node) stage() Stage {
	switch {
	case n.state.Cluster == ClusterID{}:
		return Empty
	case n.state.Forming:
		return Forming
	}
	return Formed
}

// formed reports whether this node belongs to a formed cluster, durably.
func (n *Node) formed() bool { return n.stage() == Formed && n.form.token == 0 }

func (n *Node) peer(id NodeID) *peerState {
	for i := range n.peers {
		if n.peers[i].id == id {
			return &n.peers[i]
		}
	}
	return nil
}

// persist asks for the state to be made durable and returns the token.
func (n *Node) persist() uint64 {
	n.token++
	n.emit(Persist{Token: n.token, State: n.state})
	return n.token
}

// Persisted says that the states up to token are durable.
func (n *Node) Persisted(now time.Duration, token uint64) {
	n.begin(now)
	n.saved = max(n.saved, min(token, n.token))
	n.level.persisted(n.saved, n.state.Level)
	n.formSaved()
	n.cureSaved()
	n.settle()
	n.update()
}

// Fenced reports the ends of all logs, fenced at epoch. ends is handed over.
func (n *Node) Fenced(now time.Duration, epoch Epoch, ends []End) {
	n.begin(now)
	if epoch != n.state.Promised || len(ends) != n.logs() {
		return // a higher epoch was promised since
	}
	if n.fenced != epoch || n.fenceEnds == nil {
		n.fenced, n.fenceEnds = epoch, slices.Clone(ends)
	}
	n.ends, n.awaitFence = ends, false
	newest := n.state.Promised
	for _, e := range ends {
		newest = max(newest, e.Last.Epoch)
	}
	if newest > n.state.Promised {
		// The state was rolled back: a round is never flushed before its epoch is persisted.
		n.promise(newest, 0)
	}
	n.settle()
	n.update()
}

// promise binds this node to an epoch: nothing lower counts any more, and nobody else gets this one.
func (n *Node) promise(e Epoch, to NodeID) {
	n.abandon()
	n.state.Promised, n.state.Candidate = e, to
	n.seen = max(n.seen, e)
	n.owePromise, n.oweInstall, n.awaitFence, n.claimant, n.spared = false, false, false, 0, false
	n.fenceEnds = nil
	n.dropTarget()
	if mutant.Is("promise-not-persisted") {
		n.promiseToken = n.saved
	} else {
		n.promiseToken = n.persist()
	}
	n.emit(FenceLogs{Epoch: e})
}

// settled reports whether the promised epoch and the feature level are durable and the logs are fenced at that epoch.
func (n *Node) settled() bool {
	return n.saved >= max(n.promiseToken, n.level.token) && n.fenced == n.state.Promised && n.fenceEnds != nil
}

// settle goes on with what waits for the promised epoch to be durable and the logs to be fenced.
func (n *Node) settle() {
	if !n.formed() || !n.settled() {
		return
	}
	if n.role == candidate && !n.elec.prepared {
		n.prepare()
	}
	if n.owePromise && n.role == follower {
		n.owePromise = false
		n.send(n.state.Candidate, Message{
			Kind: KindPromise, Epoch: n.state.Promised, Standing: n.status, Reason: n.bystands(), Ends: slices.Clone(n.fenceEnds),
		})
		n.grace(n.state.Candidate)
	}
	if n.claimant != 0 && n.role == follower {
		n.follow()
	}
}

// grace leaves a candidate time to be elected before another one is helped.
func (n *Node) grace(to NodeID) {
	if until := n.now + n.cfg.Lease/2; until > n.leaseUntil {
		n.leaseUntil, n.leaseTo = until, to
	}
	n.electAt = max(n.electAt, n.leaseUntil+n.cfg.delay(n.attempt))
}

// abandon ends whatever this node does of its own: standing for election, leading, following.
func (n *Node) abandon() { n.stepDown(n.resigned) }

// stepDown is abandon for a caller that knows whether the host requested it. That affects only the event.
func (n *Node) stepDown(requested bool) {
	if n.role == leader || n.role == elected {
		n.stop(SteppedDown)
		code := protocol.CodeStaleLeaderEpoch
		if requested {
			code = 0
		}
		n.event(EventSteppedDown, 0, code)
	}
	n.role = follower
	if n.leader != 0 {
		n.leader = 0
		n.emit(LeaderLost{})
	}
}

// usable reports whether this node's disk answers, and has what others may go on from, and whether its rounds get through.
func (n *Node) usable() bool {
	return !n.stalled && !n.failed && !n.diverged && n.now >= n.silentUntil
}

// Receive takes a message from another node. now was read after the message arrived.
func (n *Node) Receive(now time.Duration, from NodeID, m Message) {
	n.begin(now)
	p := n.peer(from)
	if p == nil || !n.wellFormed(&m) || !n.hearLevel(p, &m) {
		return
	}
	p.heard, p.connected = n.now, true
	switch m.Kind {
	case KindProbe, KindProbeAck, KindForm, KindFormAck:
		n.receiveForming(p, m)
	default:
		if !n.formed() {
			return // formation goes first
		}
		n.receiveFormed(p, m)
	}
	n.update()
}

func (n *Node) receiveFormed(p *peerState, m Message) {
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
		n.onLeader(p.id, m)
	case KindInstallAck:
		n.onInstallAck(p, m)
	case KindHeartbeatAck:
		n.onHeartbeatAck(p, m)
	case KindResign:
		n.onResign(p.id, m)
	default:
	}
}

// maxEpochJump is how far beyond its own a node believes an epoch: the numbers must not be used up by one bad message.
const maxEpochJump = 1 << 24

// wellFormed reports whether a message can be used; other versions' and hostile ones may not be.
func (n *Node) wellFormed(m *Message) bool {
	if m.Epoch > n.state.Promised && m.Epoch-n.state.Promised > maxEpochJump {
		return false
	}
	switch m.Kind {
	case KindPromise, KindInstallAck:
		return len(m.Ends) == n.logs() && m.Standing <= Learner
	case KindHeartbeat:
		return (len(m.Commits) == 0 || len(m.Commits) == n.logs()) && (!m.Confirmed || len(m.Ends) == n.logs())
	case KindHeartbeatAck, KindPreVoteAck:
		return m.Standing <= Learner
	default:
		return m.Kind.Valid()
	}
}

// Tick lets time pass. It is due at Deadline at the latest; calling it more often does no harm.
func (n *Node) Tick(now time.Duration) {
	n.begin(now)
	switch {
	case !n.formed():
		n.formTick()
	case n.role == follower:
		n.followerTick()
	case n.role == asking, n.role == candidate:
		n.electionTick()
	default:
		n.leaderTick()
	}
	n.update()
}

// Deadline returns when Tick is due next.
func (n *Node) Deadline() time.Duration {
	switch {
	case !n.formed():
		return n.form.at
	case n.role == follower:
		return max(n.electAt, n.leaseUntil)
	case n.role == asking, n.role == candidate:
		return min(n.elec.deadline, n.elec.resendAt)
	}
	d := n.lead.beatAt
	if end := n.LeaseEnd(); end > n.now {
		d = min(d, end)
	}
	return d
}

// DiskStalled says whether a flush of this node is outstanding for too long: meanwhile it renews no lease and isn't elected.
func (n *Node) DiskStalled(now time.Duration, stalled bool) {
	n.begin(now)
	n.stalled = stalled
	n.update()
}

// DiskFailed says that this node's disk failed for good: until a restart it neither leads nor promises.
func (n *Node) DiskFailed(now time.Duration) {
	n.begin(now)
	n.failed = true
	n.retire()
}

// Failed reports whether DiskFailed was called.
func (n *Node) Failed() bool { return n.failed }

// Resign makes a leader stop and tell the others, so that they need not wait for its lease; this node isn't elected again
// before a restart. A host that ends calls it and goes on serving peers for a moment.
func (n *Node) Resign(now time.Duration) {
	n.begin(now)
	n.resigned = true
	n.retire()
}

// retire gives up any leadership and says so.
func (n *Node) retire() {
	if was := n.role; was != follower {
		n.abandon()
		if was == leader || was == elected {
			n.resign()
		}
	}
	n.update()
}

// Needed reports whether another node isn't there, or doesn't count, or whether that isn't known: then those that are left might be
// unable to elect anybody, or to commit, if this one stopped counting, too.
func (n *Node) Needed() bool {
	if n.role == leader {
		return !n.complete(nil)
	}
	return n.leader == 0 || !n.spared
}

// Backed reports whether this node leads, and the third one beside id has all that it has.
func (n *Node) Backed(id NodeID) bool { return n.role == leader && n.complete(n.peer(id)) }

// complete reports whether all other nodes but except are whole.
func (n *Node) complete(except *peerState) bool {
	for i := range n.peers {
		if p := &n.peers[i]; p != except && !n.whole(p) {
			return false
		}
	}
	return true
}

// whole reports whether a node follows this leader, counts, and has caught up with it.
func (n *Node) whole(p *peerState) bool {
	return p.standing == Voter && p.follows(n.now, &n.cfg) &&
		!slices.ContainsFunc(p.logs, func(l peerLog) bool { return !l.met })
}

// Connected says that messages reach a peer again: a leader asks where its logs end.
func (n *Node) Connected(now time.Duration, id NodeID) {
	n.begin(now)
	if p := n.peer(id); p != nil && n.role == leader {
		n.unbind(p)
		n.install(p)
	}
	n.update()
}

// Disconnected says that the connection to a peer is lost.
func (n *Node) Disconnected(now time.Duration, id NodeID) {
	n.begin(now)
	if p := n.peer(id); p != nil {
		p.connected = false
		if n.role == leader {
			n.unbind(p)
		}
	}
	n.update()
}

// Leader returns the leader that this node knows of, itself included; 0 if none.
func (n *Node) Leader() (NodeID, Epoch) { return n.leader, n.state.Promised }

// Standing returns how much this node's word is worth.
func (n *Node) Standing() Standing { return n.status }

// Instance returns this node's instance, for FLUSHED.
func (n *Node) Instance() Instance { return n.instance }

// State returns what was last asked to be persisted.
func (n *Node) State() Persistent { return n.state }

// Role returns what the node is doing, for the admin port: follower, asking, candidate, elected, leader.
func (n *Node) Role() string { return roleNames[n.role] }
