package delivery

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestCancel_NoGroupGetsTheMessageAndItsIDIsFree(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.wantOutcomes(r.ask(onceRequestOf(0, "a", "b", "c")), storedAs(1), storedAs(2), storedAs(3))
	for _, req := range []uint64{r.askCancel("a", 0), r.askCancel("a", 0), r.askCancel("", 3), r.askCancel("c", 3)} {
		r.pass(0)
		r.app.wantResponse(req, nil)
	}
	if n := r.s.JobStats().Cancellations; n != 2 {
		t.Errorf("%d cancellations are counted, want 2", n)
	}
	r.d.saveCursorCheckpoint(r.d.ledger)
	r.restart()
	r.cancel("a", 0, nil)
	r.wantOutcomes(r.ask(onceRequestOf(0, "a", "b", "c")), storedAs(4), duplicateOf(2), storedAs(5))
	r.cancel("a", 1, nil) // the first message, which no longer holds the id
	r.publishOnce("a", 0, duplicateOf(4))

	w := r.workers(1, 16)[0]
	w.finish(r.wantJobs(w.fakeClient, 2, 4, 5)...)
	r.s.ResetGroup(jobsGroup, protocol.Reset{Partition: protocol.AnyPartition}, func([]protocol.ResetPosition, error) {})
	r.cancel("b", 0, protocol.CodeBackpressure)
	r.wantJobs(w.fakeClient, 2, 4, 5)
	r.addGroup(jobsGroup+1, protocol.StartEarliest)
	late, _ := r.subscribe(jobsGroup+1, true, nil)
	r.wantJobs(late, 2, 4, 5)
}

func TestCancel_ARefusalChangesNothing(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishOnce("a", 0, storedAs(1))
	r.cancel("b", 0, protocol.CodeUnknownMessage)
	r.cancel("b", 1, protocol.CodeUnknownMessage)
	r.cancel("", 2, protocol.CodeUnknownMessage)

	req := r.askCancel("a", 0)
	w := r.workers(1, 16)[0]
	w.want(0) // it is withheld until the write ends
	r.writes.refuseFirst(port.NewRefusal(protocol.CodeReadOnlyDegraded, ""))
	job := r.wantJobs(w.fakeClient, 1)[0]
	r.app.wantResponse(req, protocol.CodeReadOnlyDegraded)

	r.cancel("a", 0, protocol.CodeMessageInFlight)
	w.ack(&job, 0)
	r.cancel("a", 0, protocol.CodeBackpressure)
	r.cancel("a", 0, protocol.CodeMessageFinished)
	r.publishOnce("a", 0, duplicateOf(1))
	if r.d.jobs.Marks.HasCancellations() {
		t.Error("a message is marked")
	}
	r.addGroup(jobsGroup+1, protocol.StartEarliest)
	r.pass(0)
	r.cancel("a", 0, nil)
}

func TestCancel_AWaitingRetryReleasesItsKey(t *testing.T) {
	for _, crashes := range []bool{false, true} {
		r := newOnceRig(t, keyedForAnHour())
		w := r.workers(1, 16)[0]
		r.wantOutcomes(r.ask(onceRequestOf(0, "a", "b", "c")), storedAs(1), storedAs(2), storedAs(3))
		w.nack(&r.wantJobs(w.fakeClient, 1)[0], protocol.NackRetryLater)
		r.cancel("b", 0, nil)
		r.wantJobs(w.fakeClient)
		req := r.askCancel("a", 0)
		r.commitWrites()
		r.app.wantResponse(req, nil)
		if crashes { // before the skip is recorded
			r.restart()
			w = r.workers(1, 16)[0]
		}
		w.finish(r.wantJobs(w.fakeClient, 3)...)
		if s := r.s.groups.reader(jobsGroup, 0, 0).cur.Stats(); s.Skipped != 2 || s.Unsettled != 0 || s.Dropped != 0 {
			t.Errorf("%+v", s)
		}
	}
}

func TestCancel_DelayedMessagesInTheWindowAndInSpans(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.d.delayScheduler.limits = tinyDelayLimits
	for seq := uint64(1); seq <= 6; seq++ {
		r.publishOnce(fmt.Sprint(seq), time.Minute, storedAs(seq))
	}
	r.cancel("3", 0, nil)
	w := r.workers(1, 16)[0]
	r.pass(time.Second)
	if r.s.groups.reader(jobsGroup, 0, 0).cur.Progress(5).Stage != ledger.StageDone {
		t.Fatal("message 5 is not in a span")
	}
	r.cancel("1", 0, nil)
	r.cancel("5", 0, nil)
	r.pass(2 * time.Minute)
	r.wantJobs(w.fakeClient, 2, 4, 6)
}

func TestCancel_WaitsForTheMembersOfAnEarlierLeader(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishOnce("due", 0, storedAs(1))
	r.publishOnce("later", time.Minute, storedAs(2))
	r.restart()
	r.s.groups[jobsGroup].disconnectedMembers.rejoinDeadline = r.now + rejoinTimeout
	r.cancel("due", 0, protocol.CodeBackpressure)
	r.cancel("later", 0, nil)
	r.pass(rejoinTimeout)
	r.cancel("due", 0, nil)
}

func TestCancel_ALeaderWithoutAQuorumHoldsBackWhatAnotherMayCancel(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	w := r.workers(1, 16)[0]
	r.publishOnce("a", time.Second, storedAs(1))
	r.s.SetState(State{Epoch: r.epoch, FrozenReason: "no quorum"})
	r.pass(2 * time.Second)
	r.wantJobs(w.fakeClient)
	r.s.SetState(State{Epoch: r.epoch})
	leased := false // as when the process resumes after a pause
	holdsLease := func() bool { return leased }
	r.s.cfg.Replica = new(Replica)
	r.s.cfg.Replica.HoldsLease.Store(&holdsLease)
	r.pass(leaderLeasePollInterval)
	r.wantJobs(w.fakeClient)
	leased = true
	r.pass(leaderLeasePollInterval)
	r.wantJobs(w.fakeClient, 1)
}

func TestCancel_WithoutAQuorumOnlyGroupsThatReadAPlainLogContinue(t *testing.T) {
	for _, c := range []struct{ shared, holdsID, continues bool }{
		{true, false, false}, {false, true, false}, {false, false, true},
	} {
		r := newOnceRig(t, metadata.GroupSettings{Shared: c.shared})
		if c.holdsID {
			r.publishOnce("a", 0, storedAs(1))
		} else {
			r.publishN(0, 1, 1)
		}
		r.s.SetState(State{Epoch: r.epoch, FrozenReason: "no quorum"})
		var member *fakeClient
		if c.shared {
			member = r.workers(1, 16)[0].fakeClient
		} else {
			member, _ = r.subscribe(jobsGroup, true, nil)
		}
		if !c.continues {
			r.wantJobs(member)
			r.s.SetState(State{Epoch: r.epoch})
			r.pass(leaderLeasePollInterval)
		}
		r.wantJobs(member, 1)
	}
}

func TestCancel_ALostMessageDoesNotCancelItsSuccessor(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishN(0, 2, 1)
	r.cancel("", 1, nil)
	r.cancel("", 2, nil)
	r.store.records[0], r.d.ensurePartition(rigTopic, 0).Last = r.store.records[0][:1], 1
	r.restart()
	w := r.workers(1, 16)[0]
	r.publishN(0, 1, 1)
	r.wantJobs(w.fakeClient, 2)
}

func TestCancel_AFullTableRefusesUntilRetentionFreesARow(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publish(0, make([][]byte, jobs.SequencesPerMarkRow)...)
	r.fillTable(ledger.CancelTable, rigTopic, 1, jobs.MaxMarkRows-1, make([]byte, ledger.CancelValueBytes))
	r.cancel("", 1, nil)
	r.cancel("", 9, nil)
	r.s.SetFirstSequence(rigTopic, 0, 9)
	r.pass(jobs.SweepInterval)
	r.cancel("", jobs.SequencesPerMarkRow, protocol.CodeQuotaExceeded)
	r.s.SetFirstSequence(rigTopic, 0, 10)
	r.pass(jobs.SweepInterval)
	r.cancel("", jobs.SequencesPerMarkRow, nil)
}

func TestCancelMarks_CountUpToTheNextMark(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publish(0, make([][]byte, 4*jobs.SequencesPerMarkRow)...)
	for _, seq := range []uint64{7, 8, 21, jobs.SequencesPerMarkRow - 1, 3 * jobs.SequencesPerMarkRow} {
		r.cancel("", seq, nil)
	}
	r.askCancel("", 500)
	const limit = 1500
	marks, p, want := &r.d.jobs.Marks, &r.d.ensurePartition(rigTopic, 0).Partition, uint32(limit)
	for seq := ledgerSeq(p.Last); seq > 0; seq-- {
		want = min(want+1, limit)
		if marks.StateOf(p, seq) != jobs.NotCancelled {
			want = 0
		}
		if got := marks.CountUncancelled(p, seq, limit); got != want {
			t.Fatalf("%d messages from %d on are unmarked, want %d", got, seq, want)
		}
	}
}

func TestCancel_FreesOnlyAnIDWhoseMessageWasPurgedBeforeItWasDue(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishOnce("ran", 0, storedAs(1))
	r.publishOnce("nearly due", time.Second, storedAs(2))
	r.publishOnce("by id", time.Hour, storedAs(3))
	r.publishOnce("by position", time.Hour, storedAs(4))
	r.purgeBefore(5)
	r.cancel("ran", 0, protocol.CodeUnknownMessage)
	r.cancel("nearly due", 0, protocol.CodeUnknownMessage)
	r.cancel("by id", 4, protocol.CodeUnknownMessage)
	r.cancel("", 3, protocol.CodeUnknownMessage)
	r.publishOnce("by id", 0, duplicateOf(3))

	r.cancel("by id", 0, nil)
	r.cancel("by id", 0, nil)
	r.cancel("by position", 4, nil)
	r.cancel("by position", 4, nil)
	r.wantOutcomes(r.ask(onceRequestOf(0, "ran", "by id", "by position")), duplicateOf(1), storedAs(5), storedAs(6))
	r.wantJobs(r.workers(1, 16)[0].fakeClient, 5, 6)
}

func TestCancel_TheJobIsAtOnceNoLongerTheOldest(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishN(0, 2, 1)
	r.wantOldestDue(1, 10*time.Second, false)
	r.cancel("", 1, nil)
	if job := r.queueStats().OldestDue; job != nil && job.Sequence == 1 {
		t.Errorf("the oldest job is %+v", job)
	}
	r.wantOldestDue(2, 20*time.Second, false)
}

func TestCancel_AJobThatIsFarFromDueCanBeReplacedAfterEveryGroupHasPassedIt(t *testing.T) {
	for name, pass := range map[string]func(*onceRig){
		"reset to the end": func(r *onceRig) {
			to := protocol.Reset{Partition: protocol.AnyPartition, To: protocol.ResetLatest}
			r.s.ResetGroup(jobsGroup, to, func([]protocol.ResetPosition, error) {})
		},
		"created at the end": func(r *onceRig) {
			r.apply(&metadata.GroupDeleted{Group: jobsGroup})
			r.s.OnGroupDeleted(jobsGroup)
			r.addGroup(jobsGroup+1, protocol.StartLatest)
		},
		"another tag": func(r *onceRig) {
			r.reconfigure(metadata.GroupSettings{Shared: true, Tags: []string{"other"}})
			r.workers(1, 16)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newOnceRig(t, plainQueue)
			r.publishOnce("soon", 4*time.Second, storedAs(1))
			r.publishOnce("later", 7*time.Second, storedAs(2))
			pass(r)
			r.pass(0)
			r.pass(time.Second)
			r.cancel("soon", 0, protocol.CodeMessageFinished)
			r.cancel("later", 0, nil)
			r.publishOnce("later", 0, storedAs(3))
		})
	}
}
