package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// wantOldestDue lets ten seconds pass, and then checks the oldest job. A seq of 0 stands for none.
func (r *rig) wantOldestDue(seq uint64, age time.Duration, running bool) {
	r.t.Helper()
	r.passTime(2 * lagSweepInterval)
	var got stat.OldestDue
	if job := r.queueStats().OldestDue; job != nil {
		got = *job
	}
	gotAge := (time.Duration(got.AgeMs) * time.Millisecond).Round(time.Second)
	if got.Sequence != seq || gotAge != age || got.Running != running {
		r.t.Fatalf("got %+v, want job %d, due for %v, running %t", got, seq, age, running)
	}
}

func TestOldestDue_NeedsNoWorkerAndSurvivesARestart(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true})
	r.wantOldestDue(0, 0, false)
	for range pacedStepsPerSlice {
		r.publishDelayed(0, "later", time.Hour)
	}
	r.publishDelayed(0, "soon", 15*time.Second)
	r.wantOldestDue(0, 0, false)
	r.wantOldestDue(pacedStepsPerSlice+1, 5*time.Second, false)
	r.publishN(0, 1, 1)
	r.restart()
	r.wantOldestDue(pacedStepsPerSlice+1, 15*time.Second, false)
}

func TestOldestDue_FindsAHungJobAmongOthersAndLeavesOutDelaysAndBackoffs(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{
		Shared: true, Lease: time.Hour, Retry: metadata.RetryList, Delays: []time.Duration{time.Hour},
	})
	w := r.workers(1, 10)[0]
	r.publishDelayed(0, "later", time.Hour)
	r.publishN(0, 3, 1)
	jobs := w.want(3)
	w.nack(&jobs[0], protocol.NackRetryLater)
	w.finish(jobs[2])
	r.wantOldestDue(3, 10*time.Second, true)
	r.publishN(0, 1, 1)
	w.finish(w.want(1)...)
	r.wantOldestDue(3, 20*time.Second, true)
	w.finish(jobs[1])
	r.wantOldestDue(0, 0, false)
}

func TestStall_AStuckKeyIsReportedWhileOtherKeysMove(t *testing.T) {
	r := newOperatorRig(t)
	r.wantStall("", 0)
	for waited := time.Second; waited < 2*stuckKeyThreshold; waited += time.Second {
		r.advanceTime(time.Second)
		r.publishKey("c")
		r.w.finish(r.w.want(1)...)
		if waited < stuckKeyThreshold {
			r.wantStall("", 0)
		} else if s := r.wantStall("stuck_key", 3); s.Sequence != 1 || s.Failures != 1 {
			t.Errorf("got %+v", s)
		}
	}
	r.do(protocol.RetriesRetry, 1, 0)
	r.w.finish(r.wantJob(1, 2))
	r.w.finish(r.wantJob(3, 1)) // it has waited long enough to make the group late
	r.wantStall("", 0)
}

func TestRunning_ListsTheLeasesInPages(t *testing.T) {
	r := newOperatorRig(t)
	r.do(protocol.RetriesRetry, 2, 0)
	r.publishKey("c")
	for from, want := range map[uint64]protocol.RunningMessage{0: {Sequence: 2, Attempt: 2}, 3: {Sequence: 4, Attempt: 1}} {
		var ok protocol.OKFrame
		var got protocol.RunningResult
		response := r.operator.responses[r.ask(protocol.RetriesRunning, from, protocol.RetriesAllPartitions)]
		if ok.Decode(response[protocol.HeaderSize:]) != nil || got.Decode(ok.Result) != nil {
			t.Fatal("the response is malformed")
		}
		want.Member, want.LeaseUntilMs = r.w.sub.Member, got.List[0].LeaseUntilMs
		left := time.Duration(want.LeaseUntilMs-r.wallMs) * time.Millisecond
		if got.Messages != 2 || got.More != (from == 0) || got.List[0] != want || left.Round(time.Minute) != time.Hour {
			t.Errorf("from %d: %+v", from, got)
		}
	}
}

func TestRetries_TheOperatorsMarkSurvivesARestart(t *testing.T) {
	r := newOperatorRig(t)
	r.ask(protocol.RetriesDeadLetter, 1, 0)
	r.round()
	r.restart()
	text, givenUp := ledger.FailureDetails(r.s.groups.reader(jobsGroup, 0, 0).cur, 1)
	if string(text) != "declined" || !givenUp {
		t.Errorf("%q, given up %t", text, givenUp)
	}
}
