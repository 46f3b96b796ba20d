package share

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/net/internal/workqueue"
)

// joinOrdered returns a session with one feed, whose client holds some records for a minute.
func joinOrdered(r *workerRecall, held int) (*sessionTopic, *session) {
	l, w := holding(held)
	f := &sessionTopic{partitionInSession: []bool{true}, recall: r, worker: w, locks: l}
	s := &session{topics: []*sessionTopic{f}}
	r.tryRegister(f, s)
	return f, s
}

// requestFor repeats the request until the recall is complete or limit has passed, and returns how long that took.
func requestFor(r *workerRecall, limit time.Duration) time.Duration {
	began := time.Now()
	for r.startOrExtend() != nil && time.Since(began) < limit {
		time.Sleep(time.Second)
	}
	synctest.Wait()
	return time.Since(began)
}

func TestRecall_WaitsForLocksAndThenLapses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r workerRecall
		f, s := joinOrdered(&r, 1)
		if waited := requestFor(&r, time.Hour).Truncate(10 * time.Second); waited != time.Minute {
			t.Errorf("it waited %v for a lock of a minute", waited)
		}
		if r.tryRegister(f, s) {
			t.Error("a worker joined during the final round")
		}
		time.Sleep(recallLifetime)
		if !r.tryRegister(f, s) {
			t.Error("the recall outlasts a transfer that was given up")
		}
	})
}

func TestRecall_LetsOthersWorkWhileItWaitsForARenewingClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r := workerRecall{log: slog.New(slog.NewTextHandler(&log, nil))}
		renewing, _ := joinOrdered(&r, 1)
		renewing.renewsLocks.Store(true)
		fast, fastSession := joinOrdered(&r, 0)
		slow, slowSession := joinOrdered(&r, 1)
		waited := requestFor(&r, 2*slowRecallThreshold)
		slow.locks.acknowledge(0, []ackRange{{0, 0, []int8{ackAccept}}}, time.Minute)
		waited += requestFor(&r, time.Second)

		if !r.tryRegister(fast, fastSession) || !r.tryRegister(slow, slowSession) {
			t.Fatal("a feed that has left cannot join again during the first round")
		}
		got := [...]int{renewing.recordLimit(), fast.recordLimit(), slow.recordLimit()}
		if want := [...]int{0, workqueue.MaxHeld, 1}; got != want {
			t.Errorf("the feeds may get %v records, want %v", got, want)
		}
		waited += requestFor(&r, time.Hour)
		if waited < maxWaitForRenewer || waited > maxWaitForRenewer+time.Second {
			t.Errorf("it waited %v", waited)
		}
		if len(r.entries) != 0 || fast.recordLimit() != 0 || strings.Count(log.String(), "kafka.recall_overdue") != 1 {
			t.Errorf("%d feeds are left, and the log is %q", len(r.entries), &log)
		}
	})
}

func TestRecall_AStopWaitsBrieflyAndNeverLapses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := workerRecall{log: slog.New(slog.DiscardHandler)}
		f, s := joinOrdered(&r, 1)
		r.beginStop()
		if waited := requestFor(&r, time.Hour); waited < maxStopWait || waited > maxStopWait+time.Second {
			t.Errorf("it waited %v", waited)
		}
		time.Sleep(time.Hour)
		if f.worker != nil || r.tryRegister(f, s) {
			t.Error("a worker is in its queue although the node stops")
		}
	})
}
