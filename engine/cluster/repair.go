package cluster

import (
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// markSuspect durably marks this node as suspect, which means that it may have lost rounds that it acknowledged. It
// must return before recovery changes any data. It runs on the goroutine that opens the engine.
func (n *Node) markSuspect(reason error) error {
	n.log.Error("data is damaged; this node is non-voting until it has resynced", logevent.ReplicaSuspect.Attr(),
		"err", reason)
	if n.stateMachine == nil || n.opts.Engine.Stepped {
		// The control loop is blocked on this call, so the state is saved here instead of through its inbox.
		if n.stateMachine != nil {
			n.stateMachine.Damaged(n.now())
		}
		s := n.stateFile.State()
		s.Suspect = true
		if n.opts.Engine.Stepped {
			return n.stateFile.SaveWait(deviceWaiter(n.disk), s) // an earlier save may be in flight on n.disk
		}
		return n.withDevice(func(d engine.Device) error {
			n.stateFile.SetDisk(d)
			defer n.stateFile.SetDisk(n.disk)
			return n.stateFile.SaveWait(deviceWaiter(d), s)
		})
	}
	saved := make(chan error, 1)
	n.runOnLoop(func() {
		n.stateMachine.Damaged(n.now())
		n.executeOutputs()
		n.stateFile.Save(n.stateFile.State(), func(err error) { saved <- err }) // after the save that Damaged caused
	})
	return <-saved
}

// onLogDamaged records that a log has corrupt files, which are no longer served.
func (n *Node) onLogDamaged(log int) {
	l := n.logStates.getOrCreate(log)
	if l.repairing || l.damaged {
		return
	}
	l.damaged, n.takeoverLastPossibleAt = true, n.now()
	n.maybeBecomeSuspect()
}

// maybeBecomeSuspect starts the repair of damaged logs, unless the cluster may need this node. A node does not vote
// during a repair, but until the repair starts its intact journal can still count toward a quorum.
//
// The repair is therefore postponed while another node is damaged, lagging or absent. It is also postponed while no
// leader is known or this node is about to lead. A node with damaged metadata cannot lead, and as a follower it
// postpones the repair only until its journal is half full.
func (n *Node) maybeBecomeSuspect() {
	metadata := n.metadataDamaged()
	if metadata {
		n.stateMachine.Unfit(n.now())
	}
	switch leader, epoch := n.stateMachine.Leader(); {
	case leader == 0 || n.stateMachine.Fetches(epoch):
		n.takeoverLastPossibleAt = n.now()
		return
	case metadata && leader != n.opts.Self &&
		n.engine.Load().Control().Shards[0].JournalBytesInUse() > n.opts.Engine.MaxJournalBytes()/2:
		// Start the repair now. Without metadata there are no checkpoints, so the journal would fill up.
	case n.stateMachine.Needed():
		if n.stateMachine.Relieve(n.now()) || leader != n.opts.Self || n.catchupSource.hasUnblockedCatchup() {
			n.takeoverLastPossibleAt = n.now()
		}
		if e := n.engine.Load(); e != nil && leader == n.opts.Self &&
			n.now()-n.takeoverLastPossibleAt > damagedLeaderTakeoverWait {
			n.followerReadState.leadsWithDamagedFiles = true
			for log, l := range n.logStates {
				if l.damaged && e.Control().Shards[log].KeepLeadingDespiteDamage() {
					n.log.Error("files are damaged and no other node can take over; continuing to lead without them",
						logevent.LeadingDamaged.Attr(), "log", log)
				}
			}
		}
		return
	}
	for log, l := range n.logStates {
		if !l.damaged {
			continue
		}
		l.damaged, l.repairing = false, true
		n.log.Error("files are damaged; rebuilding them from the leader", logevent.RepairStarted.Attr(), "log", log)
		n.stateMachine.Damaged(n.now())
		n.stateMachine.GivesUp(log)
	}
}

// damagedLeaderTakeoverWait is how long a leader with damaged files waits for another node to take over, counted from
// takeoverLastPossibleAt. After that it keeps leading without the damaged partitions. During the wait, publishes to
// them get a retriable error.
const damagedLeaderTakeoverWait = 2 * time.Second

func (n *Node) metadataDamaged() bool {
	e := n.engine.Load()
	if e == nil {
		return false // checked again once it is open
	}
	return e.Control().MetadataQuarantined()
}

// startRepair starts rebuilding damaged files once there is a leader to get them from.
func (n *Node) startRepair(e *engine.Engine) {
	leader, _ := n.stateMachine.Leader()
	if leader == 0 || leader == n.opts.Self {
		return
	}
	if !e.Control().Repairable() {
		n.reopenEngine(len(e.Control().Shards)) // reopening moves all data aside, and the node then resyncs
		return
	}
	for log := range e.Control().Shards {
		if l := n.logStates.getOrCreate(log); l.repairing && l.catchup == nil {
			l.nextCatchupFloor = l.endAtLastFence
			n.stateMachine.Behind(n.now(), log)
		}
	}
}
