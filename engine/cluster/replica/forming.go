package replica

import (
	"encoding/binary"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// formation is a node's state until it belongs to a formed cluster.
//
// The node with the lowest id is the founder. It probes the others. When all are empty or hold the same unfinished
// cluster, it persists a cluster id, has the others persist it, and then declares the cluster formed. A node that finds
// a formed cluster joins as a voter if it has persisted that id, and as a learner if it is empty.
//
// A late message must not make a node that was wiped after the formation look like an original member. A response
// therefore carries the Instance of the node that asked, and KindForm carries the Instance of the node that responded
// to the probe.
type formation struct {
	nextStageQueryAt  time.Duration
	peerReports       []formationReport // in the order of Node.peers
	stagePersistToken uint64            // the token of the Persist that stores the newest stage
	// The node and instance to which KindFormAck is sent once the newest stage is durable.
	pendingAckNode     NodeID
	pendingAckInstance Instance
}

// formationReport is what a peer last reported about its progress in forming the cluster.
type formationReport struct {
	received                 bool
	stage                    Stage
	cluster                  ClusterID
	reportedLogCount         uint16
	instance                 Instance
	clusterIDPersisted       bool // the peer has persisted this node's cluster id
	logCountRequired         bool // the peer is empty and requires a new cluster to have reportedLogCount logs
	logCountConflictReported bool // EventLogsDiffer was already emitted for this peer
}

// formationMessage returns a message that reports this node's formation stage. The parameter to is the receiver's
// Instance, or 0 if that is unknown.
func (n *Node) formationMessage(k Kind, to Instance) Message {
	m := Message{
		Kind: k, Stage: n.persistentState.stage(), Cluster: n.persistentState.Cluster, Logs: n.persistentState.Logs,
		Instance: n.instance, Session: uint64(to),
	}
	if m.Stage == Empty {
		// Confirmed tells whether this node requires a number of logs. A node without a requirement sends Logs = 1,
		// as release 0.9.0 does.
		m.Logs, m.Confirmed = 1, n.cfg.LogsRequired
		if n.cfg.LogsRequired {
			m.Logs = uint16(n.cfg.Logs)
		}
	}
	return m
}

// stagePersistPending reports whether a formation stage is still being persisted.
func (n *Node) stagePersistPending() bool {
	return n.formation.stagePersistToken > n.durablePersistToken
}

func (n *Node) formationTick() {
	if n.now < n.formation.nextStageQueryAt {
		return
	}
	n.formation.nextStageQueryAt = n.now + 2*n.cfg.Heartbeat
	for i := range n.peers {
		n.send(n.peers[i].id, n.formationMessage(KindProbe, 0))
		if s := &n.formation.peerReports[i]; n.isFounder() && n.persistentState.stage() == Forming &&
			!n.stagePersistPending() && s.received && !s.clusterIDPersisted {
			n.send(n.peers[i].id, n.formationMessage(KindForm, s.instance))
		}
	}
	n.advanceFormation()
}

// isFounder reports whether this node is the one that forms the cluster.
func (n *Node) isFounder() bool { return n.cfg.Self == n.cfg.Nodes[0] }

func (n *Node) dispatchFormationMessage(p *peerState, m Message) {
	report := n.formationReportOf(p.id)
	switch m.Kind {
	case KindProbe:
		if !n.stagePersistPending() { // report only a stage that is durable
			n.send(p.id, n.formationMessage(KindProbeAck, m.Instance))
		}
	case KindProbeAck:
		if m.Session == uint64(n.instance) {
			same := report.instance == m.Instance
			*report = formationReport{
				received: true, stage: m.Stage, cluster: m.Cluster, reportedLogCount: m.Logs, instance: m.Instance,
				logCountRequired:   m.Stage == Empty && m.Logs >= 1 && m.Logs <= MaxLogs && (m.Confirmed || m.Logs > 1),
				clusterIDPersisted: report.clusterIDPersisted && same, logCountConflictReported: report.logCountConflictReported && same,
			}
			n.advanceFormation()
		}
	case KindForm:
		if m.Session == uint64(n.instance) {
			n.onFormClusterRequest(p.id, m)
		}
	case KindFormAck:
		if m.Cluster == n.persistentState.Cluster && n.persistentState.stage() == Forming && !n.stagePersistPending() &&
			m.Instance == report.instance {
			report.clusterIDPersisted = true
			n.advanceFormation()
		}
	default:
	}
}

func (n *Node) formationReportOf(id NodeID) *formationReport {
	for i := range n.peers {
		if n.peers[i].id == id {
			return &n.formation.peerReports[i]
		}
	}
	return nil
}

// onFormClusterRequest handles the founder's request to persist the id of a new cluster.
func (n *Node) onFormClusterRequest(from NodeID, m Message) {
	switch {
	case m.Cluster == ClusterID{} || m.Logs < 1 || m.Logs > MaxLogs || n.stagePersistPending():
	case n.persistentState.stage() == Empty && m.Stage == Forming:
		n.persistFormationStage(Persistent{Cluster: m.Cluster, Logs: m.Logs, Forming: true, Level: m.Level})
		n.formation.pendingAckNode, n.formation.pendingAckInstance = from, m.Instance
	case n.persistentState.Cluster != m.Cluster:
		n.emitEvent(EventForeignCluster, from, 0)
	default:
		n.send(from, n.formationMessage(KindFormAck, m.Instance))
	}
}

// persistFormationStage moves to the next formation stage and persists it.
func (n *Node) persistFormationStage(s Persistent) {
	s.Level = max(s.Level, n.persistentState.Level)
	n.persistentState = s
	n.formation.stagePersistToken = n.requestPersist()
	n.featureLevels.levelPersistToken = n.formation.stagePersistToken
}

// advanceFormation takes the next step of the formation that the peers' reports allow.
func (n *Node) advanceFormation() {
	if n.persistentState.stage() == Formed || n.stagePersistPending() {
		return
	}
	if n.maybeJoinFormedCluster() || !n.isFounder() {
		return
	}
	cluster, logs, acks := n.persistentState.Cluster, n.persistentState.Logs, 0
	for i := range n.formation.peerReports {
		s := &n.formation.peerReports[i]
		switch {
		case !s.received:
			return
		case s.stage == Forming && cluster == ClusterID{}:
			cluster, logs = s.cluster, s.reportedLogCount // this node began forming that cluster and then lost its disk
		case s.stage == Forming && s.cluster != cluster:
			n.emitEvent(EventForeignCluster, n.peers[i].id, 0)
			return
		}
		if s.clusterIDPersisted {
			acks++
		}
	}
	switch {
	case n.persistentState.stage() == Empty:
		if cluster == (ClusterID{}) {
			if logs = n.agreedLogCount(); logs == 0 {
				return
			}
			binary.BigEndian.PutUint64(cluster[:], n.cfg.Rand()|1)
			binary.BigEndian.PutUint64(cluster[8:], n.cfg.Rand())
		}
		n.persistFormationStage(Persistent{Cluster: cluster, Logs: logs, Forming: true,
			Level: n.featureLevels.highestSupportedByAll(n.cfg.MaxLevel)})
	case acks == len(n.peers):
		n.persistFormationStage(Persistent{
			Cluster: n.persistentState.Cluster, Logs: n.persistentState.Logs, Promised: 1,
		})
	}
}

// agreedLogCount returns the number of logs of a new cluster: the one that nodes require, or else this node's. If they
// require different numbers it returns 0, because the choice is permanent.
func (n *Node) agreedLogCount() uint16 {
	logs, required := uint16(n.cfg.Logs), n.cfg.LogsRequired
	for i := range n.formation.peerReports {
		switch s := &n.formation.peerReports[i]; {
		case !s.logCountRequired:
		case !required || s.reportedLogCount == logs:
			logs, required = s.reportedLogCount, true
		default:
			if !s.logCountConflictReported {
				s.logCountConflictReported = true
				n.emitEvent(EventLogsDiffer, n.peers[i].id, 0)
			}
			return 0
		}
	}
	return logs
}

// maybeJoinFormedCluster joins a cluster that a peer reports as formed, and reports whether it did.
func (n *Node) maybeJoinFormedCluster() bool {
	for i := range n.formation.peerReports {
		s := &n.formation.peerReports[i]
		if !s.received || s.stage != Formed || s.reportedLogCount < 1 || s.reportedLogCount > MaxLogs {
			continue
		}
		switch {
		case n.persistentState.stage() == Empty:
			// Every node had persisted the id before the cluster was formed, so this one has lost its disk, and with it
			// any promises and rounds.
			n.persistFormationStage(Persistent{
				Cluster: s.cluster, Logs: s.reportedLogCount, Learner: !mutant.Is("empty-disk-votes"),
			})
		case s.cluster == n.persistentState.Cluster:
			// This node took part in the formation and missed only its end. It has not voted or flushed anything yet.
			n.persistFormationStage(Persistent{Cluster: s.cluster, Logs: s.reportedLogCount, Promised: 1})
		default:
			n.emitEvent(EventForeignCluster, n.peers[i].id, 0)
			continue
		}
		return true
	}
	return false
}

// onStagePersisted continues the formation once a stage is durable.
func (n *Node) onStagePersisted() {
	if n.formation.stagePersistToken == 0 || n.stagePersistPending() {
		return
	}
	n.formation.stagePersistToken = 0
	if to := n.formation.pendingAckNode; to != 0 {
		n.formation.pendingAckNode = 0
		n.send(to, n.formationMessage(KindFormAck, n.formation.pendingAckInstance))
	}
	if n.persistentState.stage() != Formed {
		n.formation.nextStageQueryAt = n.now // take the next step at once
		return
	}
	n.standing = standingOf(n.persistentState)
	n.highestEpoch = max(n.highestEpoch, n.persistentState.Promised)
	if !n.persistentState.Learner || n.grantedLeaseEnd < n.now {
		// End the wait that New began in case this node had granted a lease before it started. Only a learner keeps
		// waiting, because it may have granted one before it lost its data.
		n.grantedLeaseEnd = n.now
		n.inheritedLease.release(n.now)
	}
	n.nextPreVoteAt = n.grantedLeaseEnd + n.cfg.electionDelay(0)
	n.resetPromotion()
	n.emit(FormedCluster{Cluster: n.persistentState.Cluster, Logs: n.persistentState.Logs})
	n.emit(FenceLogs{Epoch: n.persistentState.Promised})
}
