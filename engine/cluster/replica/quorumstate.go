package replica

import "github.com/mortarmq/mortarmq/protocol"

// quorumReporter tells the host and the operator how well the cluster can commit.
type quorumReporter struct {
	hasReported bool
	reported    SetQuorum
}

// update emits SetQuorum and its events when the quorum state changes.
func (r *quorumReporter) update(n *Node) {
	q := SetQuorum{State: Healthy}
	switch {
	case n.role == leader && !n.leadership.readOnly:
		for i := range n.peers {
			p := &n.peers[i]
			lags := p.exceedsLagLimits(n.now, &n.cfg)
			if lags != p.lagging {
				p.lagging = lags
				if lags {
					n.emitEvent(EventFollowerLag, p.id, protocol.CodeFollowerLag)
				} else {
					n.emitEvent(EventFollowerOK, p.id, 0)
				}
			}
			if lags {
				q.State = Soft
			}
		}
	case n.role != follower || n.leader == 0:
		q = SetQuorum{State: ReadOnly, Code: readOnlyCode(n)}
	}
	if r.hasReported && q == r.reported {
		return
	}
	was := r.reported.State
	r.hasReported, r.reported = true, q
	n.emit(q)
	switch {
	case n.role != leader:
	case q.State == ReadOnly && was == ReadOnly: // a new leader that doesn't serve yet
	case q.State == ReadOnly:
		n.emitEvent(EventQuorumLost, 0, q.Code)
	case was == ReadOnly:
		n.emitEvent(EventQuorumRecovered, 0, protocol.CodeQuorumRecovered)
	}
}

// readOnlyCode returns the error code for refused writes. It is CodeInSyncReplicasNotEnough if this node leads and has
// heard from no follower for HardGap, and otherwise CodeReadOnlyDegraded.
func readOnlyCode(n *Node) protocol.ErrorCode {
	for i := range n.peers {
		if n.now-n.peers[i].lastHeardAt <= n.cfg.HardGap {
			return protocol.CodeReadOnlyDegraded
		}
	}
	if n.role != leader {
		return protocol.CodeReadOnlyDegraded
	}
	return protocol.CodeInSyncReplicasNotEnough
}
