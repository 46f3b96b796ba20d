package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// newPlainBusyRig has a work queue without order or limits. A member runs the job "running", and "waiting" is next.
func newPlainBusyRig(t *testing.T) (*busyRig, *onceRig) {
	r := newOnceRig(t, metadata.GroupSettings{Shared: true, Lease: jobLease})
	r.wantOutcomes(r.ask(onceRequestOf(0, "running", "waiting")), storedAs(1), storedAs(2))
	w := r.workers(1, 1)[0]
	w.sub.WantsLeaseFrames = true
	r.apply(&metadata.MemberJoined{Group: jobsGroup, Member: w.sub.Member, MembershipEpoch: 1})
	return &busyRig{r.rig, w, w.wantAttempt(1)}, r
}

func TestAdvisoryLease_RefusesACancelUntilItExpires(t *testing.T) {
	for name, c := range map[string]struct {
		stop func(*busyRig)
		left time.Duration
	}{
		"saved":    {(*busyRig).stop, jobLease},
		"detached": {func(r *busyRig) { r.detach(10*time.Minute, jobToken) }, 10 * time.Minute},
		"renewed during the stop": {func(r *busyRig) {
			r.stop()
			r.settle(jobLease / 2)
			r.busy.ack(&r.job, protocol.AckFlagProgress)
			r.settle(0)
		}, jobLease},
		"disconnected before the row is written": {func(r *busyRig) {
			r.s.BeginShutdown()
			r.d.leaseSaver.saveAll(func(error) {})
			r.s.CloseSub(r.busy.sub, false)
			r.settle(0)
		}, jobLease},
	} {
		t.Run(name, func(t *testing.T) {
			r, app := newPlainBusyRig(t)
			c.stop(r)
			r.restart()
			r.d.saveCursorCheckpoint(r.d.ledger)
			r.restart()
			app.pass(c.left - leaseSlack)
			app.cancel("", 1, protocol.CodeMessageInFlight)
			app.cancel("", 2, nil)
			app.pass(2 * leaseSlack)
			app.cancel("", 1, nil)
			app.wantJobs(r.workers(1, 1)[0].fakeClient)
			r.settle(leaseSlack)
			r.wantRows(0)
		})
	}
}

func TestAdvisoryLease_DelaysNoRedelivery(t *testing.T) {
	r, _ := newPlainBusyRig(t)
	r.stop()
	r.workers(1, 1)[0].want(0) // this delivery would not be saved
	r.restart()
	w := r.workers(1, 1)[0]
	r.settle(0)
	if m := w.wantAttempt(1); m.Sequence != 1 {
		t.Fatalf("got sequence %d, want 1", m.Sequence)
	}
	r.settle(leaseSlack)
	r.wantRows(0)
}

func TestAdvisoryLease_OutlastsAnUnstartedDeliveryButNotAFailedOne(t *testing.T) {
	r, app := newPlainBusyRig(t)
	r.stop()
	r.restart()
	app.pass(rejoinTimeout)
	w := r.workers(1, 1)[0]
	app.wantJobs(w.fakeClient, 1)
	r.s.CloseSub(w.sub, true)
	app.pass(leaseSlack)
	app.cancel("running", 0, protocol.CodeMessageInFlight)

	w = r.workers(1, 1)[0]
	w.nack(&app.wantJobs(w.fakeClient, 1)[0], protocol.NackRetryLater)
	app.pass(leaseSlack)
	app.cancel("running", 0, nil)
}

func TestAdvisoryLease_EndsWhenItsMemberIsBackWithoutIt(t *testing.T) {
	r, app := newPlainBusyRig(t)
	r.stop()
	r.restart()
	r.busy.sub.ResumesLeases = true
	r.s.OpenSub(r.busy.sub)
	r.busy.credit(r.busy.sub, protocol.CreditSet, 0, 0)
	app.pass(rejoinTimeout)
	app.cancel("running", 0, nil)
}

func TestAdvisoryLease_ACancelWaitsForTheCommitOfADetach(t *testing.T) {
	r, app := newPlainBusyRig(t)
	m := protocol.Nack{
		SubscriptionID: r.job.SubscriptionID, TopicID: rigTopic, Sequence: 1, DeliveryID: r.job.DeliveryID,
		Flags: protocol.NackFlagDetach,
	}
	r.busy.send(protocol.OpNack, m.AppendFrame(nil))
	app.cancel("running", 0, protocol.CodeBackpressure)
	app.cancel("running", 0, protocol.CodeMessageInFlight)
	app.cancel("waiting", 0, nil)
}
