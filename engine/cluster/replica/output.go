package replica

import (
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// Output is an action that a Node asks of its host. The host collects outputs with Node.Take and carries them out in
// order, because each may rely on the earlier ones.
type Output interface{ output() }

// Persistent is what a Node must find again after a restart.
type Persistent struct {
	// Cluster is the cluster this node belongs to; zero while it knows none.
	Cluster ClusterID
	// Forming says that Cluster is persisted here but perhaps not everywhere yet.
	Forming bool
	// Logs is the cluster's number of logs.
	Logs uint16
	// Promised is the highest epoch that this node has promised or followed. Candidate is the node to which it was
	// promised, or 0 for none.
	Promised  Epoch
	Candidate NodeID
	// Learner means that this node joined a formed cluster with an empty disk. It may have lost promises and rounds.
	Learner bool
	// Suspect means that this node may have lost flushed rounds. The host sets it before it opens a journal with a
	// damaged tail for writing.
	Suspect bool
	// Diverged means that this node and a leader have committed different rounds. The node never votes again, and its
	// data must be replaced.
	Diverged bool
	// Level is the feature level; 0 stands for the base level.
	Level uint16
}

func (p *Persistent) stage() Stage {
	switch {
	case p.Cluster == ClusterID{}:
		return Empty
	case p.Forming:
		return Forming
	}
	return Formed
}

// SendMessage asks to send a message to another node. It may be dropped.
type SendMessage struct {
	To      NodeID
	Message Message
}

// Persist asks the host to make State durable and then call Node.Persisted with Token. States are written in order. The
// host may skip a state that is not written yet in favor of a newer one. Reporting the newer token then confirms both.
type Persist struct {
	Token uint64
	State Persistent
}

// FenceLogs asks the host to call Fence(Epoch) on every log and report all their ends with Node.Fenced, at once or
// later. After a log is fenced, nothing may be sent for it under a lower epoch: no rounds, FLUSHED or responses to
// clients. The Node repeats it with the same epoch to get fresh ends.
type FenceLogs struct{ Epoch Epoch }

// FetchLog asks the host to fetch rounds of one log from the node From, and to pass them to Log.Adopt. The rounds begin
// after the index After and end with Upto. The host calls Node.Fetched once they are durable, or else Node.FetchFailed.
// An epoch's fetches run concurrently. The peer serves the fetch only while its own log contains the round Upto.
//
// If the peer no longer has them all in memory, it names its base, the round just before the oldest one in its memory.
// If this log has that round (Log.Has), the fetch continues from there. Otherwise the log first catches up from the
// peer to a committed round, which the host persists and passes to Log.SetFloor before it discards anything. The host
// keeps calling Node.Fetching meanwhile.
type FetchLog struct {
	Epoch Epoch
	Log   int
	From  NodeID
	After Index
	Upto  Point
}

// Lead asks the host to call Lead(Epoch) on every log and to write the epoch's first round to each. When all those
// rounds are committed and applied, the host calls Node.Opened.
type Lead struct{ Epoch Epoch }

// PeerJoined asks the leader's host to call Log.Join on every log. Ends says where each of the follower's logs ends.
type PeerJoined struct {
	Epoch    Epoch
	Peer     NodeID
	Instance Instance
	Voter    bool
	Ends     []End
}

// PeerLeft asks the host to call Left on every log, because the peer has disconnected or must report its ends again.
type PeerLeft struct{ Peer NodeID }

// FollowLeader asks the host to call Follow(Epoch) on every log. This node has persisted Epoch, and follows Leader in
// it. Its FLUSHED frames must carry Instance and Voter.
type FollowLeader struct {
	Leader   NodeID
	Epoch    Epoch
	Instance Instance
	Voter    bool
}

// LeaderLost says that this node no longer knows a leader.
type LeaderLost struct{}

// LeaderCommits carries the leader's commit index for each log. The host passes each to Log.LeaderCommit.
type LeaderCommits struct {
	Epoch   Epoch
	Commits []Index
}

// Serve allows clients to be served until StopServing. A process that was paused may continue briefly after its lease
// has expired. Its writes cannot commit once a majority has promised a later epoch, but another leader may deliver the
// same messages.
type Serve struct{ Epoch Epoch }

// StopServing forbids serving clients: writes are refused, and consumers' leases and sessions freeze. It must take
// effect before the host carries out any later output.
type StopServing struct {
	Epoch Epoch
	Why   StopReason
}

// Drain announces that an unfit leader resigns within 200 ms. The host refers new requests to Successor, commits what
// the next leader should have, and calls Node.Drained.
type Drain struct{ Successor NodeID }

// StopReason says why a leader stopped serving.
type StopReason uint8

const (
	// LeaseLost: the lease ran out without a majority renewing it.
	LeaseLost StopReason = iota + 1
	// SteppedDown: another epoch begins, or this node can't lead.
	SteppedDown
	// NoQuorum: nothing was committed within the quorum timeout.
	NoQuorum
)

var stopReasonNames = [...]string{"", "lease lost", "stepped down", "no quorum"}

// String returns the reason for logs.
func (r StopReason) String() string {
	if int(r) < len(stopReasonNames) {
		return stopReasonNames[r]
	}
	return fmt.Sprintf("stop reason %d", uint8(r))
}

// ProbeLogs asks the host of a leader that has stopped serving to write an empty round to every log. The rounds test
// whether a majority can flush again. The host reports their indexes with Node.Probed.
type ProbeLogs struct{ Epoch Epoch }

// QuorumState is how well the cluster can commit, as the metric mortarmq_quorum_state shows it.
type QuorumState uint8

const (
	// Healthy: all nodes keep up. A follower reports it whenever it knows a leader.
	Healthy QuorumState = iota
	// Soft: a majority keeps up, but at least one node lags by more than Config.SoftGap or Config.SoftGapBytes.
	Soft
	// ReadOnly: this node knows no leader, or is the leader and does not serve.
	ReadOnly
)

// SetQuorum reports a change of the quorum state. In the state ReadOnly, writes are refused with Code. That is
// protocol.CodeInSyncReplicasNotEnough if this leader has heard from no follower for Config.HardGap, and otherwise
// protocol.CodeReadOnlyDegraded.
type SetQuorum struct {
	State QuorumState
	Code  protocol.ErrorCode
}

// SetRoom reports whether a majority of the nodes has free space for publishes. Room is false only if a follower is
// full and the other is full, absent or slow. While it is false, the leader refuses publishes with
// protocol.CodeStorageHighWatermark before it stores anything, and other requests continue. Full lists the followers
// without free space. The host checks this node's own disk itself.
type SetRoom struct {
	Room bool
	Full []NodeID
	// Logs, unless nil, overrides a false Room for each log, because a follower has several devices; see OfLog.
	Logs []LogRoom
}

// StartCatchup asks a follower's host to copy one log's state from Leader, and to call Node.CaughtUp when it is done.
//
// The copy may replace rounds that this node has acknowledged. The host discards rounds only from this log, and only
// after these steps:
//
//  1. Wait for the leader's first data.
//  2. Call Node.GivesUp. From then on the catch-up cannot be cancelled.
//  3. Persist a floor: a round that the leader reported as committed, at or after the base passed to Log.Behind.
//  4. Pass the floor to Log.SetFloor, so that this node cannot help elect a leader that lacks the discarded committed
//     rounds. Repeat this step after each restart until the log has passed the floor.
//
// If the epoch changes after step 2, another StartCatchup names the new leader. If it changes earlier, the FenceLogs of
// the new epoch cancels the catch-up: the host calls Log.Resume, and the new leader reports whether the log still lags.
type StartCatchup struct {
	Leader NodeID
	Epoch  Epoch
	Log    int
}

// FormedCluster reports that this node durably belongs to a formed cluster. The host creates Logs logs if there are
// none. It precedes every output that needs a log.
type FormedCluster struct {
	Cluster ClusterID
	Logs    uint16
}

// Event is something that an operator should know. Epoch is the one that this node has promised. Peer is 0 and Log is
// -1 where they do not apply. Code is the protocol's error code, if there is one.
type Event struct {
	What  EventKind
	Peer  NodeID
	Epoch Epoch
	Log   int
	Code  protocol.ErrorCode
}

// EventKind is what an Event is about.
type EventKind uint8

const (
	// EventForeignCluster: a peer belongs to another cluster, or another one is being formed.
	EventForeignCluster EventKind = iota + 1
	// EventElection: this node has become a candidate.
	EventElection
	// EventElectionLost: the election was given up; this node tries again after a delay.
	EventElectionLost
	// EventElected: this node leads once it has fetched what it lacks.
	EventElected
	// EventLosingElection: the election would lose committed rounds and was given up (error code 0x600B).
	EventLosingElection
	// EventSteppedDown: this node is no longer the leader. Code is 0 if the host requested it, by Transfer or Resign.
	EventSteppedDown
	// EventFollows: this node follows Peer.
	EventFollows
	// EventFollowerLag: Peer lags by more than Config.SoftGap or Config.SoftGapBytes (error code 0x6004).
	EventFollowerLag
	// EventFollowerOK: Peer keeps up again.
	EventFollowerOK
	// EventQuorumLost: writes are refused, with the error in Event.Code.
	EventQuorumLost
	// EventQuorumRecovered: writes are accepted again (code 0x600A).
	EventQuorumRecovered
	// EventVoter: this node, or Peer, counts as a voter again.
	EventVoter
	// EventTwoLeaders: Peer claims an epoch that another node leads; a node has lost its promises.
	EventTwoLeaders
	// EventFetchFailed: rounds of Log could not be fetched from Peer.
	EventFetchFailed
	// EventLogsDiffer: Peer requires a different number of logs than another node, so the cluster does not form.
	EventLogsDiffer
	// EventDiskFull: Peer's disk is nearly full.
	EventDiskFull
	// EventDiskRoom: Peer's disk has free space again.
	EventDiskRoom
	// EventHandsOver: this node steps down in favor of Peer, or of any node, because its disk is full.
	EventHandsOver
	// EventDataLost: the cluster cannot recover without an operator. Either all other nodes have lost data, or a
	// suspect's election has found a log empty on all nodes. The event is repeated while that lasts.
	EventDataLost
	// EventAllSuspect: this node was elected as a suspect because no voter could campaign. Flushed rounds may be lost.
	EventAllSuspect
	// EventDamagedFiles: this node steps down in favor of Peer because its files are damaged. It happens when the
	// third node either needs a catch-up or is down.
	EventDamagedFiles
	// EventOutpaced: this node steps down in favor of Peer because its disk is much slower than the others'.
	EventOutpaced
	// EventCommitStalled: this node steps down because nothing commits although its followers respond.
	EventCommitStalled
	// EventTransfer: this node steps down in favour of Peer on request.
	EventTransfer
	// EventUnfit: this node steps down in favor of Peer, or of any node, because it is unfit to lead.
	EventUnfit
	// EventLeaseNotRenewed: this node steps down because its followers respond too late to renew its lease.
	EventLeaseNotRenewed
)

var eventNames = [...]string{
	EventForeignCluster:  "peer belongs to another cluster",
	EventElection:        "starting an election",
	EventElectionLost:    "election abandoned",
	EventElected:         "elected",
	EventLosingElection:  "election would lose committed records",
	EventSteppedDown:     "stepped down",
	EventFollows:         "following",
	EventFollowerLag:     "follower is lagging",
	EventFollowerOK:      "follower has caught up",
	EventQuorumLost:      "quorum lost",
	EventQuorumRecovered: "quorum recovered",
	EventVoter:           "counts as voter",
	EventTwoLeaders:      "two leaders in one epoch",
	EventFetchFailed:     "fetching rounds failed",
	EventLogsDiffer:      "not forming, because the nodes' shards settings differ; make them equal or remove them",
	EventDiskFull:        "a peer's disk is nearly full; free space in the directory that its log names",
	EventDiskRoom:        "a peer's disk has free space again",
	EventHandsOver:       "disk nearly full; transferring leadership to a node with free space",
	EventDataLost: "all other nodes have lost data and cannot regain voter status automatically; stop them and restore " +
		"their old data directories, or see docs/operating/repair.md#replace-a-node",
	EventAllSuspect:    "no node with an intact journal tail could lead; continuing with the remaining data, and the newest acknowledged messages may be missing",
	EventDamagedFiles:  "files are damaged and a peer is down or needs them; transferring leadership to a node with intact copies",
	EventOutpaced:      "disk is much slower than the peers' disks; transferring leadership",
	EventCommitStalled: "peers respond but nothing commits; stepping down (check the shards' connections, and the network for loss of large packets)",
	EventTransfer:      "transferring leadership on request",
	EventUnfit:         "this node is unfit to lead; transferring leadership",

	EventLeaseNotRenewed: "peers respond too late to renew the lease; stepping down (check the round trip to them)",
}

// String returns the event's text for logs.
func (k EventKind) String() string {
	if int(k) < len(eventNames) {
		return eventNames[k]
	}
	return fmt.Sprintf("event %d", uint8(k))
}

func (SendMessage) output()   {}
func (Persist) output()       {}
func (FenceLogs) output()     {}
func (FetchLog) output()      {}
func (Lead) output()          {}
func (PeerJoined) output()    {}
func (PeerLeft) output()      {}
func (FollowLeader) output()  {}
func (LeaderLost) output()    {}
func (LeaderCommits) output() {}
func (Serve) output()         {}
func (StopServing) output()   {}
func (Drain) output()         {}
func (ProbeLogs) output()     {}
func (SetQuorum) output()     {}
func (SetRoom) output()       {}
func (StartCatchup) output()  {}
func (FormedCluster) output() {}
func (Event) output()         {}
