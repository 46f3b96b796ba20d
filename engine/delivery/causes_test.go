package delivery

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// causeCase drives the group jobs into a cause.
type causeCase struct {
	settings metadata.GroupSettings
	cause    *stat.Cause
	drive    func(*rig)
}

var (
	patientQueue  = metadata.GroupSettings{Shared: true, Lease: time.Hour}
	partitioned   = metadata.GroupSettings{Lease: time.Hour}
	orderedGroup  = metadata.GroupSettings{Ordered: true, Lease: time.Hour}
	retryingQueue = metadata.GroupSettings{Shared: true, Retry: metadata.RetryRocketMQ}
)

// holdMessages returns a driver that gives a member some credit and publishes messages, which it never acknowledges.
func holdMessages(workers int, credit uint16, messages int) func(*rig) {
	return func(r *rig) {
		r.members(workers, credit)
		r.publishN(0, messages, 1)
	}
}

// fillConnection returns a driver for a member that has 16 credits and does not read.
func fillConnection(workers int) func(*rig) {
	return func(r *rig) {
		w := r.members(workers, 16)[0]
		w.credit(w.sub, protocol.CreditSet, 16, maxCreditBytes)
		w.stuck = true
		r.publishN(0, 20, 1<<20)
	}
}

func failFirstMessage(workers, messages int, how protocol.NackReason) func(*rig) {
	return func(r *rig) {
		w := r.members(workers, 16)[0]
		r.publishN(0, messages, 1)
		w.nack(new(w.wantAttempt(1)), how)
		r.settle(0)
	}
}

var causeCases = map[string]causeCase{
	"paused": {metadata.GroupSettings{Shared: true, Paused: true}, stat.CausePaused, holdMessages(1, 1, 2)},
	"unconfirmed settings": {patientQueue, stat.CauseUnconfirmed, func(r *rig) {
		r.s.cfg.Host = withholdingHost{r}
		r.s.OnGroupConfigured(jobsGroup)
		r.publishN(0, 1, 1)
	}},
	"no quorum": {patientQueue, stat.CauseReadOnly, func(r *rig) {
		holdMessages(1, 1, 2)(r)
		r.freeze("no quorum")
	}},
	"a fenced queue with keys": {keyedForAnHour(), stat.CauseReadOnly, func(r *rig) {
		holdMessages(1, 1, 2)(r)
		r.s.state.Fenced = true
	}},
	"a delayed job that is due": {patientQueue, stat.CauseNoMembers, func(r *rig) {
		r.publishDelayed(0, "soon", time.Millisecond)
		r.commit()
	}},
	"a member that has crashed": {patientQueue, stat.CauseNoMembers, func(r *rig) {
		w := r.workers(1, 1)[0]
		r.publishN(0, 2, 1)
		r.s.CloseSub(w.sub, false)
		r.settle(0)
	}},
	"a failed read": {patientQueue, stat.CauseUnreadable, func(r *rig) {
		r.publishN(0, 2, 1)
		r.restart()
		r.store.err = errors.New("input/output error")
		r.workers(1, 16)
		r.completeReads()
	}},
	"a failed job before another of its key": {keyedForAnHour(), stat.CauseStuckKey, func(r *rig) {
		w := r.workers(1, 16)[0]
		r.publishKey("a")
		r.publishKey("a")
		w.nack(new(w.wantAttempt(1)), protocol.NackRetryLater)
		r.settle(0)
	}},
	"a dead letter on a full disk": {orderedGroup, stat.CauseDeadLetters, func(r *rig) {
		r.journal.refuse = "the disk is full"
		failFirstMessage(0, 2, protocol.NackReject)(r)
	}},
	"too many open messages": {patientQueue, stat.CauseOpenLimit, func(r *rig) {
		r.s.groups[jobsGroup].cursorOptions.MaxOpen = 2
		holdMessages(1, 16, 3)(r)
	}},
	"a revocation": {partitioned, stat.CauseRebalancing, func(r *rig) {
		w := r.members(0, 1)[0]
		r.publishN(1, 2, 1)
		r.s.BeginRevocation(jobsGroup, rigMember, 1, w.want(1)[0].OwnershipEpoch)
	}},
	"an owner with a full connection": {partitioned, stat.CauseConnection, fillConnection(0)},
	"a worker with a full connection": {patientQueue, stat.CauseConnection, fillConnection(1)},
	"an owner without credit":         {partitioned, stat.CauseConsumers, holdMessages(0, 1, 2)},
	"a worker without credit":         {patientQueue, stat.CauseConsumers, holdMessages(1, 1, 2)},
	"a delay in an ordered partition": {orderedGroup, stat.CauseDelayed, func(r *rig) {
		r.publishDelayed(0, "later", time.Hour)
		r.commit()
		holdMessages(0, 16, 2)(r)
	}},
	"a retry in an ordered partition": {metadata.GroupSettings{Ordered: true, Retry: metadata.RetryRocketMQ},
		stat.CauseRetries, failFirstMessage(0, 2, protocol.NackRetryLater)},
	"an ordered partition": {orderedGroup, stat.CauseOrder, holdMessages(0, 16, 2)},
	"a long job before another of its key": {keyedForAnHour(), stat.CauseOrder, func(r *rig) {
		r.workers(1, 16)
		r.publishKey("a")
		r.publishKey("a")
	}},
	"a queue in the client": {partitioned, stat.CauseUnacknowledged, holdMessages(0, 16, 5)},
	"too few bytes of credit": {patientQueue, stat.CauseUnacknowledged, func(r *rig) {
		r.workers(1, 16)
		r.publishN(0, 2, 600)
	}},
	"a limit on running jobs": {metadata.GroupSettings{Shared: true, MaxInFlight: 1}, stat.CauseMaxInFlight,
		holdMessages(1, 16, 2)},
	"a rate": {metadata.GroupSettings{Shared: true, MaxRatePerMinute: 1}, stat.CauseMaxRate, holdMessages(1, 16, 2)},
	"a slow read": {patientQueue, stat.CauseBacklog, func(r *rig) {
		r.publishN(0, 2, 1)
		r.restart()
		r.workers(1, 16)
	}},
}

// waitOfJobs returns the wait of the group jobs, or the zero Subject.
func (r *rig) waitOfJobs() waits.Subject {
	r.t.Helper()
	held := slices.DeleteFunc(r.s.SampleWaits().Held, func(h waits.Held) bool { return h.Group != "jobs" })
	if len(held) > 1 {
		r.t.Fatalf("several waits: %+v", held)
	}
	if len(held) == 0 {
		return waits.Subject{}
	}
	return held[0].Subject
}

// wantCause requires the stall and the wait to name one cause, and returns the stall.
func (r *rig) wantCause(want *stat.Cause) stat.Stall {
	r.t.Helper()
	stall, wait := r.queueStats().Stall, r.waitOfJobs()
	if stall.Reason != want.Stall || (stall.Reason != "" && stall.Wait != want.Wait) {
		r.t.Errorf("the stall is %+v, want %+v", stall, want)
	}
	if wait.Kind != want.Wait || wait.Reason != string(want.Stall) {
		r.t.Errorf("the wait is %+v, want %+v", wait, want)
	}
	return stall
}

func TestCauses_StallAndWaitAgree(t *testing.T) {
	// The rig has no transaction coordinator, from which that wait comes.
	covered := []*stat.Cause{stat.CauseTransaction}
	for name, c := range causeCases {
		covered = append(covered, c.cause)
		t.Run(name, func(t *testing.T) {
			r := newJobsRig(t, 2, c.settings)
			c.drive(r)
			r.queueStats()
			r.advanceTime(stallThreshold)
			if r.wantCause(c.cause).Late {
				t.Error("the group is said to be moving")
			}
		})
	}
	for _, c := range stat.Causes {
		if !slices.Contains(covered, c) {
			t.Errorf("no case has the cause %+v", c)
		}
	}
}

// openTransaction holds a partition from its first message on.
type openTransaction struct{ abortedRange }

func (*openTransaction) FirstOpenSequence() wal.Sequence { return 1 }

func TestCauses_AnOpenTransactionIsNotBlamedOnTheConsumer(t *testing.T) {
	r := newJobsRig(t, 2, patientQueue)
	r.d.ensurePartition(rigTopic, 0).Transactions = new(openTransaction)
	holdMessages(1, 16, 2)(r)
	r.wantLastingStall("open_transaction", 2)
	if wait := r.waitOfJobs(); wait.Kind != "" {
		t.Errorf("got %+v", wait)
	}
}

func TestCauses_ASlowGroupHasOneOnceItIsLate(t *testing.T) {
	r := newJobsRig(t, 2, patientQueue)
	r.publishN(0, 100, 1)
	w := r.workers(1, 1)[0]
	work := func(d time.Duration) {
		for range d / time.Second {
			r.settle(time.Second)
			w.ack(&w.want(1)[0], 0)
			w.credit(w.sub, protocol.CreditSet, 1, 1000)
			r.settle(0)
		}
	}
	work(stat.LateAfter - time.Second)
	r.wantStall("", 0)
	work(2 * lagSweepInterval)
	if !r.wantCause(stat.CauseConsumers).Late {
		t.Error("the group is said not to be moving")
	}
}

func TestCauses_ALongJobIsAWaitOnceItsGroupIsLate(t *testing.T) {
	r := newJobsRig(t, 2, patientQueue)
	holdMessages(1, 16, 5)(r)
	r.wantLastingStall("in_flight", 5)
	if wait := r.waitOfJobs(); wait.Kind != "" {
		t.Errorf("got %+v", wait)
	}
	r.settle(stat.LateAfter)
	r.wantCause(stat.CauseUnacknowledged)
}

func TestSampleWaits_IgnoresWhatIsNotDue(t *testing.T) {
	for name, drive := range map[string]func(*rig){
		"a backoff": failFirstMessage(1, 1, protocol.NackRetryLater),
		"a delayed job from before a restart": func(r *rig) {
			r.publishDelayed(0, "later", time.Hour)
			r.commit()
			r.restart()
			r.settle(time.Second)
		},
	} {
		r := newJobsRig(t, 2, retryingQueue)
		drive(r)
		r.advanceTime(100 * time.Millisecond)
		if wait := r.waitOfJobs(); wait.Kind != "" {
			t.Errorf("%s: got %+v", name, wait)
		}
	}
}
