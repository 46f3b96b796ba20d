package engine

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// What a node does about its own data when that turns out to be damaged.

// suspect puts on record that rounds may be missing that this node vouched for, before anything is written. It runs on the
// goroutine that opens the engine.
func (n *Node) suspect(reason error) error {
	n.log.Error("data is damaged; this node is non-voting until it has resynced", logevent.ReplicaSuspect.Attr(), "err", reason)
	if n.machine == nil || n.opts.Engine.Stepped {
		// The control loop waits for the engine.
		if n.machine != nil {
			n.machine.Damaged(n.now())
		}
		s := n.file.State()
		s.Suspect = true
		if n.opts.Engine.Stepped {
			return n.file.SaveWait(waiter(n.disk), s) // an earlier save may be under way there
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
		n.file.Save(n.file.State(), func(err error) { saved <- err }) // behind what Damaged has saved
	})
	return <-saved
}

// damaged takes note of files of a log that turned out to be damaged. What is damaged of it isn't served any more.
func (n *Node) damaged(log int) {
	l := n.logs.at(log)
	if l.repairing || l.damaged {
		return
	}
	l.damaged, n.hopefulAt = true, n.now()
	n.giveWay()
}

// giveWay has this node count for nothing until logs with damaged files were caught up with them made anew. One that the cluster
// can't do without waits with that, since its journal is whole: what is damaged of a leader may be damaged on the others, too, or they may
// be gone, and a follower's flushes may be what commits. So does a node that knows no leader, or is about to lead: another one may need its
// vote. Without metadata it can't lead itself, and as a follower it waits only as long as its journal has room.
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
		// It fills up, as there is no checkpoint without metadata: then this node would take nothing more.
	case n.machine.Needed():
		if n.machine.Relieve(n.now()) || leader != n.opts.Self || n.source.progressing() {
			n.hopefulAt = n.now()
		}
		if e := n.engine.Load(); e != nil && leader == n.opts.Self && n.now()-n.hopefulAt > hopeFor {
			for log, l := range n.logs {
				if l.damaged && e.shards[log].KeepLeading() {
					n.log.Error("files are damaged and no other node can take over; continuing to lead without them", logevent.LeadingDamaged.Attr(), "log", log)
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

// hopeFor is for how long publishes to a damaged partition wait after the last sign that another node could take over.
const hopeFor = 2 * time.Second

func (n *Node) metadataDamaged() bool {
	e := n.engine.Load()
	if e == nil {
		return false // this is looked at again when it is open
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.ContainsFunc(e.quarantined, isMetadata)
}

// repair begins to make damaged files again once there is a leader to get them from.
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
