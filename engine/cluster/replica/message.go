package replica

import (
	"fmt"
	"time"
)

// Kind is what a Message is about. The numbers are part of the peer protocol.
type Kind uint8

const (
	// KindProbe asks how far a node is with forming the cluster. A node sends it until it belongs to a formed cluster.
	// It carries the sender's Cluster, Stage, Logs and Instance.
	KindProbe Kind = iota + 1
	// KindProbeAck responds to KindProbe with the same fields. Session holds the Instance of the node that asked. An
	// empty node may require a new cluster to have Logs logs. It shows that by setting Confirmed, or by a Logs above 1.
	KindProbeAck
	// KindForm asks a node to persist Cluster and Logs. Session is the receiver's instance from its KindProbeAck.
	KindForm
	// KindFormAck confirms that the Cluster and Logs of a KindForm are persisted. Instance and Session are as in
	// KindProbeAck.
	KindFormAck
	// KindPreVote asks whether the receiver would vote for the sender. Epoch is the proposed epoch, and Session numbers
	// the pre-vote. Nothing is persisted.
	KindPreVote
	// KindPreVoteAck responds with Granted, Standing and the sender's promised Epoch. If the sender grants its vote but
	// cannot campaign itself, Reason is NoVote. The same holds for KindPromise.
	KindPreVoteAck
	// KindPrepare asks for a promise for Epoch.
	KindPrepare
	// KindPromise grants a promise that has been persisted, with the sender's Standing and Ends.
	KindPromise
	// KindRefuse rejects KindPrepare, KindInstall or KindHeartbeat for Reason. Epoch is the sender's promised epoch,
	// and Session is the epoch of the rejected request.
	KindRefuse
	// KindInstall asks a follower to follow Epoch and report where its logs end. Session numbers the leader's requests.
	KindInstall
	// KindInstallAck responds with Session, Instance, Standing, Space and Ends.
	KindInstallAck
	// KindHeartbeat renews the lease. Sent is the time of sending, and Commits has each log's commit index. Instance is
	// the receiver's instance as the leader knows it.
	//
	// If Confirmed is set, the leader treats that instance as non-voting, and Ends says how far it must flush each log
	// to become a voter. If Granted is set, the other follower is an in-sync voter, so the receiver may stop voting for
	// a repair. If Reason is NoVote, the leader cannot reach the other follower, and asks whether the receiver can.
	KindHeartbeat
	// KindHeartbeatAck echoes Sent, with Instance, Standing and Space. Reason is NoVote if the sender cannot take part
	// in elections, or is nominated but cannot campaign. Granted means that the other follower is a reachable voter.
	KindHeartbeatAck
	// KindResign announces that the leader of Epoch has stepped down, which ends its lease. Reason is NoVote if it
	// hands over to the receiver because its own files are damaged.
	KindResign

	kindEnd
)

var kindNames = [...]string{"", "probe", "probe ack", "form", "form ack", "pre-vote", "pre-vote ack", "prepare", "promise",
	"refuse", "install", "install ack", "heartbeat", "heartbeat ack", "resign"}

// String returns the kind's name.
func (k Kind) String() string {
	if int(k) < len(kindNames) && k > 0 {
		return kindNames[k]
	}
	return fmt.Sprintf("message kind %d", uint8(k))
}

// Valid reports whether k is a kind of this version.
func (k Kind) Valid() bool { return k > 0 && k < kindEnd }

// Stage is how far a node is with forming its cluster.
type Stage uint8

const (
	// Empty is a node that knows no cluster and has no data.
	Empty Stage = iota
	// Forming is a node that has persisted the cluster's id; not all others may have.
	Forming
	// Formed is a node of a cluster all of whose nodes had persisted its id.
	Formed
)

var stageNames = [...]string{"empty", "forming", "formed"}

// String returns the stage's name.
func (s Stage) String() string {
	if int(s) < len(stageNames) {
		return stageNames[s]
	}
	return fmt.Sprintf("stage %d", uint8(s))
}

// Reason says why something was refused.
type Reason uint8

const (
	// StaleEpoch: the refusing node has promised a higher epoch, or has promised the requested epoch to another node
	// (error code 0x6005).
	StaleEpoch Reason = iota + 1
	// LeaseRuns: a leader lease may still be valid. The refusing node holds it, has granted it, or may have granted it
	// before a restart. A node also gives this reason for half a lease period after its promise to another candidate.
	LeaseRuns
	// NoVote: the refusing node is a learner, has diverged, has a stalled or failed disk, or is staying out of
	// elections because it could not serve while it led.
	NoVote
)

var reasonNames = [...]string{"", "stale epoch", "lease runs", "no vote"}

// String returns the reason's name.
func (r Reason) String() string {
	if int(r) < len(reasonNames) {
		return reasonNames[r]
	}
	return fmt.Sprintf("reason %d", uint8(r))
}

// Message is a message between the Nodes of a cluster. Kind determines which fields are used, and the others are zero.
// Messages may be lost, delayed, duplicated and reordered. The slices have one element per log and belong to the
// message: a receiver may keep them, so an in-process transport must copy them.
type Message struct {
	Kind      Kind
	Epoch     Epoch
	Cluster   ClusterID
	Stage     Stage
	Logs      uint16
	Reason    Reason
	Granted   bool
	Confirmed bool
	// Nominated, in a heartbeat or RESIGN, means that the receiver is the leader's chosen successor.
	Nominated bool
	// Unfit says why the sender should not lead. It is used in KindInstallAck, KindHeartbeatAck and KindResign.
	Unfit    Unfitness
	Standing Standing
	Instance Instance
	Session  uint64
	// Sent is a time of the leader's clock; it means something to that leader only.
	Sent    time.Duration
	Space   Space
	Ends    []End
	Commits []Index
	// Devices accompanies Space if the sender has several devices. It is read-only.
	Devices []DeviceSpace
	// Level is the feature level that the sender has persisted, and MaxLevel the highest that it supports. 0 stands for
	// the base level.
	Level, MaxLevel uint16
	// Lease and Heartbeat are from the sender's Config.
	Lease, Heartbeat time.Duration
}
