package coord

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/group"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/protocol"
)

// partitionDrainTimeout is how long a member has to give up a revoked partition, in addition to the group's handover
// time. The member's leases last drainLeaseMargin longer, so that a delivery loop does not expire them just before the
// coordinator takes the partition away.
const (
	partitionDrainTimeout = group.RevokeTimeout
	drainLeaseMargin      = time.Second
)

// deliveryControl has the methods of delivery.Service through which the coordinator applies changes of topics, groups
// and members. Tests replace it.
type deliveryControl interface {
	OpenSub(s *delivery.Subscription)
	CloseSub(s *delivery.Subscription, graceful bool)
	AssignPartition(s *delivery.Subscription, partition uint16, ownershipEpoch uint64)
	BeginRevocation(group uint16, member uint64, partition uint16, ownershipEpoch uint64)
	RevokePartition(group uint16, member uint64, partition uint16, ownershipEpoch uint64, graceful bool)
	OnGroupCreated(group, topic uint16, policy protocol.StartPolicy)
	GroupStartCommitted(group uint16) bool
	OnGroupConfigured(group uint16)
	OnGroupDeleted(group uint16)
	IsGroupIDInUse(group uint16) bool
	OnBroadcastMemberJoined(group uint16, member uint64, policy protocol.StartPolicy)
	MemberStartCommitted(group uint16, member uint64) bool
	OnBroadcastMemberGone(group uint16, member uint64)
	OnTopicDeleted(topic uint16)
	ResetGroup(group uint16, to protocol.Reset, done func([]protocol.ResetPosition, error))
	RefuseCommitWaiters(code protocol.ErrorCode, text string)
	OnJournalsFailed(code protocol.ErrorCode, text string)
	FinishRecovery()
	FillGroupStats(g *delivery.GroupStats)
}

// loopPauser gives the coordinator exclusive access to the delivery loops. Its first use in a turn pauses the loops
// until the turn ends. A turn that never uses it, such as one that handles only heartbeats, does not disturb them.
type loopPauser struct {
	service *delivery.Service
	control deliveryControl // the same as service, except in tests
	// pausedAndDrained is set while the loops are paused and have handled all input that was queued before the events
	// that the coordinator is now handling.
	pausedAndDrained bool
}

// ensurePaused pauses the delivery loops for the rest of the turn, and returns their service.
func (p *loopPauser) ensurePaused() *delivery.Service {
	if !p.pausedAndDrained {
		p.pausedAndDrained = true
		p.service.Pause()
	}
	return p.service
}

// pauseAndGetControl pauses the loops like ensurePaused, and returns the part of their service that tests can replace.
func (p *loopPauser) pauseAndGetControl() deliveryControl {
	p.ensurePaused()
	return p.control
}

// resumeLoops ends the turn's pause, if there is one.
func (c *Coordinator) resumeLoops() {
	c.pauser.pausedAndDrained = false
	if c.loops.Paused() {
		c.loops.Resume(c.membership.awaitsAnyStartPositions())
	}
}

// runWorkNeedingPause pauses the delivery loops and does three kinds of work. It runs the requests for which the loops
// asked for a pause. It resumes the groups and members whose start positions have been committed. On a follower, it
// applies the trims whose ledger rows have changed.
func (c *Coordinator) runWorkNeedingPause() {
	c.pauser.ensurePaused().RunPauseRequests()
	c.membership.resumeStartPositionWaiters()
	c.trims.applyChangedTrimRows()
}

// copyStatusToLoops copies the coordinator's status to the delivery loops. Call it after changing any of the status
// fields that it copies.
func (c *Coordinator) copyStatusToLoops() {
	s := c.nodeStatus
	st := delivery.State{
		Epoch: s.epoch, IsFollower: s.isFollower, IgnoresRounds: s.deposed || s.followerApplyErr != nil,
		MetadataQuarantined: s.quarantineReason != "", FrozenReason: s.frozenReason, Fenced: c.Fenced(),
	}
	if s.logFailure != "" {
		st.FailureReason = journalFailedText
	}
	c.pauser.ensurePaused().SetState(st)
}

// startLoops starts a goroutine for each delivery loop, if Options.LoopSleepers is set. The goroutines end when ctx is
// done. The returned function waits until they have ended.
func (c *Coordinator) startLoops(ctx context.Context) (stop func()) {
	var wg sync.WaitGroup
	for journal := range c.opts.LoopSleepers {
		c.loopsHaveGoroutines = true
		wg.Go(func() {
			if c.opts.LoopStarted != nil {
				c.opts.LoopStarted(journal)
			}
			c.loops.Loops()[journal].Run(ctx)
		})
	}
	return func() {
		wg.Wait()
		c.loopsHaveGoroutines = false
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
