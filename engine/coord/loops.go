package coord

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/protocol"
)

// drainTime is how long an owner has to give a partition back, after the group's handover time. Its leases last
// drainMargin longer, so that a loop does not expire them just before the coordinator takes the partition.
const (
	drainTime   = group.RevokeTimeout
	drainMargin = time.Second
)

// deliverer is the part of delivery.Service through which topics, groups and members take effect. Tests replace it.
type deliverer interface {
	OpenSub(s *delivery.Subscription)
	CloseSub(s *delivery.Subscription, graceful bool)
	Own(s *delivery.Subscription, partition uint16, ownershipEpoch uint64)
	Drain(group uint16, member uint64, partition uint16, ownershipEpoch uint64)
	Disown(group uint16, member uint64, partition uint16, ownershipEpoch uint64, graceful bool)
	GroupCreated(group, topic uint16, policy protocol.StartPolicy)
	GroupStarted(group uint16) bool
	GroupConfigured(group uint16)
	GroupDeleted(group uint16)
	KnowsGroup(group uint16) bool
	MemberJoined(group uint16, member uint64, policy protocol.StartPolicy)
	MemberStarted(group uint16, member uint64) bool
	MemberGone(group uint16, member uint64)
	TopicDeleted(topic uint16)
	Reset(group uint16, to protocol.Reset, done func([]protocol.ResetPosition, error))
	RefuseWaiting(code protocol.ErrorCode, text string)
	Failed(code protocol.ErrorCode, text string)
	Recovered()
	GroupStats(g *delivery.GroupStats)
}

// loopPauser gives the coordinator exclusive access to the delivery loops. The first use in a turn pauses them until
// the turn ends, so a turn that does not need them, as for heartbeats, does not disturb them.
type loopPauser struct {
	service   *delivery.Service
	deliverer deliverer // service, except in tests
	// caughtUp is set while the loops are paused and have handled everything that was queued before the current events.
	caughtUp bool
}

// ensurePaused pauses the delivery loops for the rest of the turn, and returns their service.
func (p *loopPauser) ensurePaused() *delivery.Service {
	if !p.caughtUp {
		p.caughtUp = true
		p.service.Pause()
	}
	return p.service
}

// pausedDeliverer pauses the loops like ensurePaused, and returns the part of their service that tests can replace.
func (p *loopPauser) pausedDeliverer() deliverer {
	p.ensurePaused()
	return p.deliverer
}

// resumeLoops ends the turn's pause, if there is one.
func (c *Coordinator) resumeLoops() {
	c.pauser.caughtUp = false
	if c.loops.Paused() {
		c.loops.Resume(c.members.awaitsLedger())
	}
}

// runPausedWork continues the work that needs the loops paused, because it waits for ledger records or spans several
// loops.
func (c *Coordinator) runPausedWork() {
	c.pauser.ensurePaused().Attend()
	c.members.checkStarts()
	c.trims.applyChangedRows()
}

// publishStatus copies the status to the loops. It must follow every change of the fields that it reads.
func (c *Coordinator) publishStatus() {
	s := c.status
	st := delivery.State{
		Epoch: s.epoch, Standby: s.standby, Detached: s.deposed || s.standbyErr != nil,
		Quarantined: s.quarantineReason != "", Frozen: s.frozenReason,
	}
	if s.logFailure != "" {
		st.Failed = journalFailedText
	}
	c.pauser.ensurePaused().SetState(st)
}

// runLoops gives each loop a goroutine, if the options ask for that. stop waits for them after ctx has ended.
func (c *Coordinator) runLoops(ctx context.Context) (stop func()) {
	var wg sync.WaitGroup
	for journal := range c.opts.LoopSleepers {
		c.loopsConcurrent = true
		wg.Go(func() {
			if c.opts.LoopStarted != nil {
				c.opts.LoopStarted(journal)
			}
			c.loops.Loops()[journal].Run(ctx)
		})
	}
	return func() {
		wg.Wait()
		c.loopsConcurrent = false
	}
}

// inboxes lets one goroutine wait for several inboxes; see mpsc.Queue for the methods.
type inboxes []delivery.Inbox

func (x inboxes) all(holds func(delivery.Inbox) bool) bool {
	for _, in := range x {
		if !holds(in) {
			return false
		}
	}
	return true
}

func (x inboxes) Sleep() bool {
	if x.all(delivery.Inbox.Sleep) {
		return true
	}
	x.Awake()
	return false
}

func (x inboxes) Asleep() bool { return x.all(delivery.Inbox.Asleep) }

func (x inboxes) Awake() {
	for _, in := range x {
		in.Awake()
	}
}
