package delivery

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	jobLease = time.Minute
	// leaseSlack covers the rounding of deadlines.
	leaseSlack = 100 * time.Millisecond
)

var jobToken = protocol.LeaseToken{1}

// busyRig has two messages of one key, and a member that runs the first.
type busyRig struct {
	*rig
	busy worker
	job  protocol.Msg
}

func newBusyRig(t *testing.T) *busyRig {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true, Ordered: true, Lease: jobLease})
	r.publishKey("a")
	r.publishKey("a")
	w := r.workers(1, 1)[0]
	w.sub.WantsLeaseFrames, w.sub.MaySkipHeartbeats = true, true
	r.apply(&metadata.MemberJoined{Group: jobsGroup, Member: w.sub.Member, MembershipEpoch: 1})
	return &busyRig{r, w, w.wantAttempt(1)}
}

func (r *busyRig) stop() {
	r.t.Helper()
	saved := false
	r.s.BeginShutdown()
	r.s.SaveLeases(func(err error) { saved = err == nil })
	r.settle(0)
	if !saved {
		r.t.Fatal("the leases were not saved")
	}
}

func (r *busyRig) detach(left time.Duration, token protocol.LeaseToken) {
	r.t.Helper()
	m := protocol.Nack{
		SubscriptionID: r.job.SubscriptionID, TopicID: rigTopic, Sequence: r.job.Sequence, DeliveryID: r.job.DeliveryID,
		Flags: protocol.NackFlagDetach, LeaseMs: uint32(left.Milliseconds()), Token: token,
	}
	req := r.busy.send(protocol.OpNack, m.AppendFrame(nil))
	r.settle(0)
	r.busy.wantResponse(req, nil)
	r.s.CloseSub(r.busy.sub, true)
}

func (r *busyRig) sendSettle(m protocol.Settle, want error) {
	r.t.Helper()
	m.TopicID, m.Incarnation, m.Sequence, m.Group = rigTopic, protocol.UnknownIncarnation, r.job.Sequence, "jobs"
	req := r.busy.send(protocol.OpSettle, m.AppendFrame(nil))
	r.settle(0)
	r.busy.wantResponse(req, want)
}

// wantNext checks what a new member gets first, and after how long. No saved lease may be left then.
func (r *busyRig) wantNext(after time.Duration, sequence uint64, attempt uint16) {
	r.t.Helper()
	rival := r.workers(1, 16)[0]
	if after > 0 {
		r.settle(after - leaseSlack)
		rival.want(0)
	}
	r.settle(2 * leaseSlack)
	if m := rival.wantAttempt(attempt); m.Sequence != sequence {
		r.t.Fatalf("got sequence %d, want %d", m.Sequence, sequence)
	}
	r.settle(leaseSlack)
	r.wantRows(0)
}

func (r *busyRig) wantRows(want int) {
	r.t.Helper()
	if n := r.d.Table(ledger.LeaseTable).Len(); n != want {
		r.t.Fatalf("%d leases are saved, want %d", n, want)
	}
}

func TestSavedLease_EndsOnTimeHoweverOftenTheBrokerRestarts(t *testing.T) {
	r := newBusyRig(t)
	for _, checkpoint := range []bool{false, true, false} {
		r.stop()
		if checkpoint {
			r.d.saveCursorCheckpoint(r.d.ledger)
		}
		r.advanceTime(10 * time.Second)
		r.restart()
	}
	r.wantNext(jobLease-30*time.Second, 1, 1)
}

func TestSavedLease_WaitsOnlyAsLongAsItsMemberMayResumeIt(t *testing.T) {
	for name, c := range map[string]struct {
		leases, silent, hosted, clustered bool
		wait                              time.Duration
	}{
		"a member that cannot resume": {},
		"an ordinary member":          {leases: true, wait: rejoinTimeout},
		"a silent member":             {leases: true, silent: true, wait: jobLease - 20*time.Second},
		"a gateway":                   {leases: true, hosted: true, wait: jobLease - 20*time.Second},
		"a member of a cluster":       {leases: true, clustered: true, wait: jobLease - 20*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			r := newBusyRig(t)
			sub := r.busy.sub
			sub.WantsLeaseFrames, sub.MaySkipHeartbeats, sub.HostedByGateway = c.leases, c.silent, c.hosted
			if c.clustered {
				r.s.cfg.Replica = new(Replica)
			}
			r.stop()
			r.advanceTime(20 * time.Second)
			r.restart()
			r.wantNext(c.wait, 1, 1)
		})
	}
}

// newLimitedRig is newBusyRig for a queue without order, which may have one job in flight.
func newLimitedRig(t *testing.T) *busyRig {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true, MaxInFlight: 1, Lease: jobLease})
	r.publishN(0, 2, 1)
	w := r.workers(1, 1)[0]
	w.sub.WantsLeaseFrames = true
	r.apply(&metadata.MemberJoined{Group: jobsGroup, Member: w.sub.Member, MembershipEpoch: 1})
	return &busyRig{r, w, w.wantAttempt(1)}
}

func TestSavedLease_KeepsItsSlotInALimitedQueue(t *testing.T) {
	r := newLimitedRig(t)
	r.detach(10*time.Minute, jobToken)
	r.restart()
	r.wantNext(10*time.Minute, 1, 1)
}

func TestSavedLease_OfALimitedQueueIsResumed(t *testing.T) {
	r := newLimitedRig(t)
	r.stop()
	r.restart()
	rival := r.workers(1, 16)[0]
	r.settle(rejoinTimeout - time.Second)
	r.busy.sub.ResumesLeases = true
	r.s.OpenSub(r.busy.sub)
	r.busy.wantResponse(r.busy.ack(&r.job, resumeFlags), nil)
	r.busy.credit(r.busy.sub, protocol.CreditSet, 0, 0)
	r.settle(jobLease - time.Second)
	rival.want(0)
}

func TestSavedLease_CanBeSettledAfterTheLimitIsRemoved(t *testing.T) {
	r := newLimitedRig(t)
	r.detach(10*time.Minute, jobToken)
	r.reconfigure(metadata.GroupSettings{Shared: true, Lease: jobLease})
	r.sendSettle(protocol.Settle{Token: jobToken}, nil)
	r.wantNext(0, 2, 1)
}

func TestSavedLease_LosesItsSlotInAPurge(t *testing.T) {
	r := newLimitedRig(t)
	r.detach(10*time.Minute, jobToken)
	r.restart()
	rival := r.workers(1, 16)[0]
	r.settle(time.Minute)
	rival.want(0)
	r.purgeBefore(2)
	r.settle(0)
	if m := rival.wantAttempt(1); m.Sequence != 2 {
		t.Fatalf("got sequence %d, want 2", m.Sequence)
	}
	r.wantRows(0)
}

func TestSavedLease_IncludesARenewalDuringTheStop(t *testing.T) {
	r := newBusyRig(t)
	r.settle(jobLease / 2)
	r.stop()
	r.busy.ack(&r.job, protocol.AckFlagProgress)
	r.settle(0)
	r.restart()
	r.wantNext(jobLease, 1, 1)
}

func TestSavedLease_IsResumedOnlyByItsMember(t *testing.T) {
	r := newBusyRig(t)
	other := r.workers(1, 0)[0]
	r.apply(&metadata.MemberJoined{Group: jobsGroup, Member: other.sub.Member, MembershipEpoch: 2})
	r.stop()
	r.restart()
	r.settle(jobLease / 2)
	for _, w := range []worker{other, r.busy} {
		w.sub.ResumesLeases = true
		r.s.OpenSub(w.sub)
	}
	r.sendSettle(protocol.Settle{}, protocol.CodeUnknownDelivery)
	other.wantResponse(other.ack(&r.job, resumeFlags), protocol.CodeUnknownDelivery)
	r.busy.wantResponse(r.busy.ack(&r.job, resumeFlags), nil)
	r.busy.credit(r.busy.sub, protocol.CreditSet, 0, 0)
	r.settle(jobLease - time.Second)
	r.busy.ack(&r.job, 0)
	r.wantNext(0, 2, 1)
}

func TestSavedLease_EndsWhenItsMemberIsBackWithoutIt(t *testing.T) {
	r := newBusyRig(t)
	r.stop()
	r.restart()
	r.s.OpenSub(r.busy.sub)
	r.wantNext(0, 1, 1)
}

func TestSavedLease_EndsWithItsGroup(t *testing.T) {
	r := newBusyRig(t)
	r.stop()
	r.wantRows(1)
	r.restart()
	r.s.OnGroupDeleted(jobsGroup)
	r.settle(0)
	r.wantRows(0)
}

func TestDetachedLease_IsSettledWithItsToken(t *testing.T) {
	for name, c := range map[string]struct {
		request  protocol.Settle
		after    time.Duration
		sequence uint64
		attempt  uint16
	}{
		"ack":     {protocol.Settle{Action: protocol.SettleAck}, 0, 2, 1},
		"nack":    {protocol.Settle{Action: protocol.SettleNack, TimeMs: 5000}, 5 * time.Second, 1, 2},
		"shorten": {protocol.Settle{Action: protocol.SettleExtend, TimeMs: 1000}, time.Second, 1, 1},
		"extend":  {protocol.Settle{Action: protocol.SettleExtend, TimeMs: 3_600_000}, time.Hour, 1, 1},
	} {
		for _, crash := range []string{"never", "before", "after"} {
			t.Run(fmt.Sprint(name, ", crash ", crash), func(t *testing.T) {
				r, request := newBusyRig(t), c.request
				r.detach(10*time.Minute, jobToken)
				if crash == "before" {
					r.restart()
				}
				r.settle(9 * time.Minute)
				request.Token = protocol.LeaseToken{2}
				r.sendSettle(request, protocol.CodeUnknownDelivery)
				request.Token = jobToken
				r.sendSettle(request, nil)
				if crash == "after" {
					r.restart()
				}
				r.wantNext(c.after, c.sequence, c.attempt)
				r.sendSettle(request, protocol.CodeUnknownDelivery)
			})
		}
	}
}

func TestSavedLeases_MayNeedSeveralRecords(t *testing.T) {
	const keys = 5000
	r := newBusyRig(t)
	for key := range keys {
		r.publishKey(fmt.Sprint(key))
	}
	w := r.workers(1, 0)[0]
	w.sub.WantsLeaseFrames = true
	w.credit(w.sub, protocol.CreditSet, keys, 1<<20)
	for held := 0; held < keys; held += len(w.take()) {
		r.settle(0)
	}
	r.stop()
	r.wantRows(1 + keys)
}

func (r *busyRig) setFenced(on bool) {
	st := r.s.state
	st.Fenced, st.FrozenReason = on, ""
	if on {
		st.FrozenReason = waits.FencedText
	}
	r.s.SetState(st)
}

func TestSavedLease_OutlastsAWorkerThatLeavesTheFencedBroker(t *testing.T) {
	r := newBusyRig(t)
	r.setFenced(true)
	saved := false
	r.s.SaveLeasesAtFence(func(err error) { saved = err == nil })
	r.s.CloseSub(r.busy.sub, false) // in the same pause
	rival := r.workers(1, 16)[0]
	r.settle(0)
	rival.want(0)
	if !saved {
		t.Fatal("the leases were not saved")
	}
	r.wantRows(1)
	r.setFenced(false)
	r.restart()
	r.wantNext(jobLease, 1, 1)
}

func TestSavedLease_DeliveryContinuesWhenTheFenceIsLifted(t *testing.T) {
	r := newBusyRig(t)
	r.setFenced(true)
	r.s.SaveLeasesAtFence(func(error) {})
	r.publishKey("b")
	rival := r.workers(1, 16)[0]
	r.settle(leaseSlack)
	rival.want(0)
	r.setFenced(false)
	r.settle(leaseSlack)
	if m := rival.wantAttempt(1); m.Sequence != 3 {
		t.Errorf("got sequence %d, want 3, whose key is not running", m.Sequence)
	}
}
