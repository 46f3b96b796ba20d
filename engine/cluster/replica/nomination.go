package replica

import (
	"slices"
	"time"
)

// Nomination is the state of a follower that its leader has chosen as the target of a leadership transfer.
type Nomination struct {
	expiresAt      time.Duration
	leaderResigned bool
}

// Nomination returns this node's nomination, which is zero if it has none.
func (n *Node) Nomination() Nomination { return n.nomination }

// Nominated reports whether this node expects to serve as the leader shortly, because its leader has nominated it.
func (n *Node) Nominated(now time.Duration) bool { return now < n.nomination.expiresAt }

// TakingOver reports whether a transfer to the node is under way. Once the leader has resigned, that does not expire:
// it lasts until the node serves or hears from another leader.
func (m Nomination) TakingOver(now time.Duration) bool { return m.leaderResigned || now < m.expiresAt }

// handleNominatedFlag handles the Nominated flag of a heartbeat or RESIGN. It returns NoVote if the node declines.
func (m *Nomination) handleNominatedFlag(n *Node, nominated bool) Reason {
	*m = Nomination{}
	if !nominated {
		return 0
	}
	if n.fitness.unfitReasons != 0 {
		return NoVote
	}
	if !n.canCampaign() {
		// Ask the logs again where they end. Live replication may have completed them since they last reported.
		if n.promiseInForce() && n.hasIncompleteLog() && !n.installAckAwaitsFence &&
			!slices.Contains(n.promotion.catchingUpByLog, true) {
			n.emit(FenceLogs{Epoch: n.persistentState.Promised})
		}
		return NoVote
	}
	m.expiresAt = n.now + n.cfg.grace()
	return 0
}
