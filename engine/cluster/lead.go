package cluster

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// logReplyCollector collects one reply from every log to a request of the control loop. Each request gets a new
// requestID, because an epoch may have several requests, and a late reply to an earlier one must not count.
type logReplyCollector struct {
	requestID         uint64
	epoch             replica.Epoch
	logEnds           []replica.End
	pendingReplyCount int
}

// beginRequest discards the earlier replies and returns the id of the new request.
func (g *logReplyCollector) beginRequest(epoch replica.Epoch, logs int) uint64 {
	*g = logReplyCollector{
		requestID: g.requestID + 1, epoch: epoch, logEnds: make([]replica.End, logs), pendingReplyCount: logs,
	}
	return g.requestID
}

// recordReply stores a log's reply and reports whether it was the last one.
func (g *logReplyCollector) recordReply(requestID uint64, log int, end replica.End) bool {
	if requestID != g.requestID || g.pendingReplyCount == 0 {
		return false
	}
	g.logEnds[log] = end
	g.pendingReplyCount--
	return g.pendingReplyCount == 0
}

// fenceLogs makes every log refuse rounds from epochs below the given one, and report where it ends.
func (n *Node) fenceLogs(epoch replica.Epoch) {
	e := n.engine.Load()
	requestID := n.epochFenceReplies.beginRequest(epoch, len(e.Control().Shards))
	for i, s := range e.Control().Shards {
		l := n.logStates.getOrCreate(i)
		if l.catchup != nil && l.catchup.request.Epoch < epoch {
			n.cancelUnstartedCatchup(i)
		}
		// A log that is being rebuilt must not accept live rounds in the new epoch.
		resume := l.catchup == nil && !l.catchupUnfinished && !l.repairing
		s.FenceOlderEpochs(epoch, resume, notLeaderRefusal(n.leaderHint()), func(end replica.End) {
			n.inbox.Push(nodeEvent{kind: nodeEventLogFenced, requestID: requestID, logNumber: i, logEnd: end})
		})
	}
}

// onAllLogsFenced reports the logs' ends to the state machine, and replaces an engine that led an earlier epoch.
func (n *Node) onAllLogsFenced() {
	for log, end := range n.epochFenceReplies.logEnds {
		n.logStates.getOrCreate(log).endAtLastFence = end.Last
	}
	n.stateMachine.Fenced(n.now(), n.epochFenceReplies.epoch, n.epochFenceReplies.logEnds)
	if n.engineLeaderEpoch != 0 && n.epochFenceReplies.epoch > n.engineLeaderEpoch {
		// The engine has led, so its state includes proposals that may never commit, and it must be reopened. Do that
		// before the state machine's next outputs are executed: if they went to this engine, the reopened one would not
		// know which leader to follow.
		n.servingEngine.Store(nil)
		n.engine.Load().Control().Coordinator.Depose(notLeaderRefusal(n.leaderHint()).Text)
		if n.diskFailed || n.shutdown.handingOver {
			// Do not reopen the engine. A failed disk must not be read again before a restart, and a node that is
			// shutting down needs no engine.
			n.engineLeaderEpoch, n.deposedUntilRestart = 0, true
			return
		}
		n.reopenEngine(len(n.epochFenceReplies.logEnds))
	}
}

func (n *Node) startLeading(epoch replica.Epoch) {
	e := n.engine.Load()
	n.engineLeaderEpoch = epoch
	n.leaderAddr.Store(n.clientAddrsByNode[n.opts.Self])
	requestID := n.openingRoundReplies.beginRequest(epoch, len(e.Control().Shards))
	for i, s := range e.Control().Shards {
		s.Lead(epoch, func(end replica.End) {
			n.inbox.Push(nodeEvent{
				kind: nodeEventOpeningRoundCommitted, requestID: requestID, logNumber: i, logEnd: end,
			})
		}, func(err error) {
			n.inbox.Push(nodeEvent{kind: nodeEventLeadResult, epoch: epoch, err: fmt.Errorf("log %d: %w", i, err)})
		})
	}
}

// onOpeningRoundsCommitted tells the coordinator to start leading. It is called when every log has committed the first
// round of the new epoch, so the coordinator has received all rounds of earlier epochs.
func (n *Node) onOpeningRoundsCommitted() {
	e, epoch := n.engine.Load(), n.openingRoundReplies.epoch
	if e == nil || epoch != n.engineLeaderEpoch {
		return
	}
	e.Control().Lead(wal.Epoch(epoch), func(err error) {
		n.inbox.Push(nodeEvent{kind: nodeEventLeadResult, epoch: epoch, err: err})
	})
}

func (n *Node) followLeader(o replica.FollowLeader) {
	if n.shutdown.handingOver {
		return // a node that is handing over never follows again
	}
	// The leader's epoch may have ended while the engine was being opened, for example after two leadership transfers
	// in quick succession. The logs then refuse to follow, which is expected and not logged as an error.
	superseded := o.Epoch < n.stateMachine.State().Promised
	for _, s := range n.shards() {
		s.Follow(o, func(err error) {
			if !superseded {
				n.log.Error("log cannot follow the leader", logevent.FollowFailed.Attr(),
					"leader", n.nameOf(o.Leader), "epoch", o.Epoch, "err", err)
			}
		})
	}
}

func (n *Node) startServing() {
	e := n.engine.Load()
	if e == nil {
		return
	}
	setWriteRefusal(e, nil)
	e.Control().Coordinator.Freeze("")
	n.servingEngine.Store(e)
}

// Error texts for clients while nothing can be committed.
const (
	noMajorityText = "no majority of the cluster's nodes is available to commit"
	retryAdvice    = ": retry later with the same producer_seq"
)

func (n *Node) stopServing(o replica.StopServing) {
	// A leader that resumes from a pause may hear of its successor before it notices that its lease has expired.
	end := time.Duration(n.leaderLeaseEnd.Swap(0))
	if !n.cluster.Alone() && (o.Why == replica.LeaseLost || (end != 0 && n.now() >= end)) {
		n.leaseMonitor.onExpiry(n.now())
	}
	e := n.engine.Load()
	if o.Why == replica.SteppedDown {
		// The node's clients will be disconnected, which must not count as a failed attempt for the messages in flight.
		// This engine never serves again; its logs continue until the next epoch reopens it (onAllLogsFenced).
		n.Stopping()
		n.servingEngine.Store(nil)
	}
	if e == nil {
		return
	}
	publish, other := noMajorityText+retryAdvice, noMajorityText+": try again later"
	if o.Why == replica.SteppedDown {
		publish = "this node is no longer the leader: retry with the same producer_seq"
		other = "this node is no longer the leader: try again"
	}
	f := port.NewRefusal(protocol.CodeReadOnlyDegraded, publish)
	if h := n.leaderTransfer.redirectAddress.Load(); h != nil && o.Why == replica.SteppedDown {
		f = notLeaderRefusal(h)
	}
	setWriteRefusal(e, f)
	e.Control().Coordinator.Freeze(other)
	n.refusalWatchdog.startGracePeriod(n.now(), e.Control().Shards)
}

func (n *Node) applyQuorumState(o replica.SetQuorum) {
	st := *n.latestStatus.Load()
	st.Quorum = o.State
	n.latestStatus.Store(&st)
	if e := n.servingEngine.Load(); e != nil && o.State == replica.ReadOnly {
		setWriteRefusal(e, port.NewRefusal(o.Code, noMajorityText+retryAdvice))
	}
}

func (n *Node) writeProbeRounds(epoch replica.Epoch) {
	e := n.engine.Load()
	requestID := n.probeRoundReplies.beginRequest(epoch, len(e.Control().Shards))
	for i, s := range e.Control().Shards {
		s.SealProbeRound(epoch, func(end replica.End) {
			n.inbox.Push(nodeEvent{kind: nodeEventProbeRoundSealed, requestID: requestID, logNumber: i, logEnd: end})
		})
	}
}

// setWriteRefusal makes every shard of e refuse publishes with f, or accept them if f is nil.
func setWriteRefusal(e *engine.Engine, f *port.Refusal) {
	for _, s := range e.Control().Shards {
		s.SetReadOnly(f)
	}
}
