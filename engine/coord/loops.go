package coord

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/protocol"
)

// drainTime is how long an owner that gives a partition back has for it, after the group's handover time. Its leases last drainMargin
// longer, so that a loop does not expire them just before the coordinator takes the partition.
const (
	drainTime   = group.RevokeTimeout
	drainMargin = time.Second
)

// deliverer is the part of delivery.Service through which topics, groups and members take effect. Tests of membership record its calls.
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

// loopControl is the coordinator's hold on the delivery loops.
type loopControl struct {
	loops    *delivery.Service
	delivery deliverer // loops, except in tests
	clock    *delivery.Clock
	// inboxes are the coordinator's own and then those of the loops.
	inboxes inboxes
	// barriers counts the queued events that input for the loops must not overtake; see detour.go. Any goroutine uses it.
	barriers atomic.Int64
	// concurrent: the loops have goroutines. caughtUp: they are paused and have handled what came before the events at hand.
	concurrent, caughtUp bool
}

// newLoops creates the delivery loops.
func (c *Coordinator) newLoops() {
	o := &c.opts
	sleepers := make([]Sleeper, c.journals)
	for j := range sleepers {
		if sleepers[j] = c.sleeper; o.LoopSleepers != nil {
			sleepers[j] = o.LoopSleepers[j]
		}
	}
	c.loops = delivery.New(delivery.Config{
		Host: loopHost{c}, Topics: c.registry, Log: c.log, Store: c.store, Clock: c.clock, Logger: c.logger, Place: c.placement, Sleepers: sleepers,
		Lease: o.DeliveryLease, MaxAttempts: o.DeliveryMaxAttempts, DrainTime: drainTime + drainMargin, PollMaxWait: o.PollMaxWait,
		MaxOpen: o.MaxOpen, TailBytes: o.TailBytes, Seed: o.Seed, Replicated: !c.onlyCopy(), Replica: o.Replica,
		TinyTimers: o.TinyTimers,
	})
	c.delivery, c.inboxes, c.caughtUp = c.loops, inboxes{c.inbox}, false
	for _, l := range c.loops.Loops() {
		c.inboxes = append(c.inboxes, l.Inbox())
	}
	c.shareState()
}

// paused returns delivery, paused until the end of the turn. A turn that does not call it, as for heartbeats, does not disturb the loops.
func (c *Coordinator) paused() *delivery.Service {
	if !c.caughtUp {
		c.caughtUp = true
		c.loops.Pause()
	}
	return c.loops
}

// control is paused for the methods of deliverer.
func (c *Coordinator) control() deliverer {
	c.paused()
	return c.delivery
}

// resumeLoops ends the turn's pause, if there is one.
func (c *Coordinator) resumeLoops() {
	if c.caughtUp = false; c.loops.Paused() {
		c.loops.Resume(len(c.groups.starting)+len(c.groups.arrivals) > 0)
	}
}

// attend continues the work that waits for ledger records or spans loops.
func (c *Coordinator) attend() {
	c.paused().Attend()
	if len(c.groups.starting) > 0 {
		c.startGroups()
	}
	if len(c.groups.arrivals) > 0 {
		c.letIn()
	}
}

// shareState follows every change of the fields that it reads.
func (c *Coordinator) shareState() {
	st := delivery.State{
		Epoch: c.epoch, Standby: c.standby, Detached: c.deposed || c.standbyErr != nil, Quarantined: c.quarantined != "", Frozen: c.frozen,
	}
	if c.logFailed != "" {
		st.Failed = journalFailed
	}
	c.paused().SetState(st)
}

// runLoops gives each loop a goroutine, if the options ask for that. stop waits for them after ctx has ended.
func (c *Coordinator) runLoops(ctx context.Context) (stop func()) {
	var wg sync.WaitGroup
	for journal := range c.opts.LoopSleepers {
		c.concurrent = true
		wg.Add(1)
		go func() {
			defer wg.Done()
			if c.opts.LoopStarted != nil {
				c.opts.LoopStarted(journal)
			}
			c.loops.Loops()[journal].Run(ctx)
		}()
	}
	return func() {
		wg.Wait()
		c.concurrent = false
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
