package engine

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// suspect persists that acknowledged rounds may be missing, before anything is written. It runs on the goroutine that
// opens the engine.
func (n *Node) suspect(reason error) error {
	n.log.Error("data is damaged; this node is non-voting until it has resynced", logevent.ReplicaSuspect.Attr(),
		"err", reason)
	if n.machine == nil || n.opts.Engine.Stepped {
		// The control loop waits for the engine.
		if n.machine != nil {
			n.machine.Damaged(n.now())
		}
		s := n.file.State()
		s.Suspect = true
		if n.opts.Engine.Stepped {
			return n.file.SaveWait(waiter(n.disk), s) // an earlier save may be in flight there
		}
		return n.withDevice(func(d Device) error {
			n.file.SetDisk(d)
			defer n.file.SetDisk(n.disk)
			return n.file.SaveWait(waiter(d), s)
		})
	}
	saved := make(chan error, 1)
	n.do(func() {
		n.machine.Damaged(n.now())
		n.carryOut()
		n.file.Save(n.file.State(), func(err error) { saved <- err }) // after the save that Damaged caused
	})
	return <-saved
}

// damaged notes that a log has corrupt files, which are no longer served.
func (n *Node) damaged(log int) {
	l := n.logs.at(log)
	if l.repairing || l.damaged {
		return
	}
	l.damaged, n.hopefulAt = true, n.now()
	n.giveWay()
}

// giveWay makes this node a non-voter until its damaged logs are rebuilt. Its journal is intact, so it postpones that
// while the cluster needs it: the other nodes may be damaged too or gone, and a follower's flushes may make the quorum.
// It also waits while it knows no leader or is about to lead, because another node may need its vote. Without metadata
// it cannot lead, and as a follower it waits only while its journal has room.
func (n *Node) giveWay() {
	metadata := n.metadataDamaged()
	if metadata {
		n.machine.Unfit(n.now())
	}
	switch leader, epoch := n.machine.Leader(); {
	case leader == 0 || n.machine.Fetches(epoch):
		n.hopefulAt = n.now()
		return
	case metadata && leader != n.opts.Self && n.engine.Load().shards[0].JournalUsed() > n.opts.Engine.journalBytes()/2:
		// Without metadata there are no checkpoints, so the journal would fill up.
	case leader == n.opts.Self && !n.machine.Needed() && n.now() < n.source.suspectUntil:
		n.hopefulAt = n.now()
		return
	case n.machine.Needed():
		if n.machine.Relieve(n.now()) || leader != n.opts.Self || n.source.progressing() {
			n.hopefulAt = n.now()
		}
		if e := n.engine.Load(); e != nil && leader == n.opts.Self && n.now()-n.hopefulAt > hopeFor {
			n.reads.lastResort = true
			for log, l := range n.logs {
				if l.damaged && e.shards[log].KeepLeading() {
					n.log.Error("files are damaged and no other node can take over; continuing to lead without them",
						logevent.LeadingDamaged.Attr(), "log", log)
				}
			}
		}
		return
	}
	for log, l := range n.logs {
		if !l.damaged {
			continue
		}
		l.damaged, l.repairing = false, true
		n.log.Error("files are damaged; rebuilding them from the leader", logevent.RepairStarted.Attr(), "log", log)
		n.machine.Damaged(n.now())
		n.machine.GivesUp(log)
	}
}

// hopeFor is how long publishes to a damaged partition are retried after the last sign that another node could lead.
const hopeFor = 2 * time.Second

func (n *Node) metadataDamaged() bool {
	e := n.engine.Load()
	if e == nil {
		return false // checked again once it is open
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.ContainsFunc(e.quarantined, isMetadata)
}

// repair starts rebuilding damaged files once there is a leader to get them from.
func (n *Node) repair(e *Engine) {
	leader, _ := n.machine.Leader()
	if leader == 0 || leader == n.opts.Self {
		return
	}
	if e.beyondRepair() != nil {
		n.reopen(len(e.shards)) // which sets everything aside
		return
	}
	for log := range e.shards {
		if l := n.logs.at(log); l.repairing && l.catchup == nil {
			l.wanted = l.last
			n.machine.Behind(n.now(), log)
		}
	}
}
