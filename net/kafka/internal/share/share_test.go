package share

import (
	"context"
	"fmt"
	"maps"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
)

// testDelivery is a record's offset.
type testDelivery int64

func (testDelivery) Active() bool { return true }

type settled = map[workqueue.Delivery]workqueue.Outcome

type testWorker struct {
	workqueue.Worker
	mu      sync.Mutex
	settled settled
}

func (w *testWorker) Settle(verdicts []workqueue.Verdict) func(context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, v := range verdicts {
		w.settled[v.Delivery] = v.Outcome
	}
	return func(context.Context) error { return nil }
}

// expect checks what was settled since the last call.
func (w *testWorker) expect(t *testing.T, want settled) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !maps.Equal(w.settled, want) {
		t.Fatalf("settled %v, want %v", w.settled, want)
	}
	clear(w.settled)
}

// holding returns locks on the offsets 0 to n-1 of partition 0, for a minute.
func holding(n int) (*recordLocks, *testWorker) {
	w := &testWorker{settled: settled{}}
	l := newRecordLocks(w, new(Counters))
	for i := range n {
		r := workqueue.Record{Stored: batch.Stored{Sequence: uint64(i + 1)}, Delivery: testDelivery(i)}
		l.acquire([]workqueue.Record{r}, time.Minute)
	}
	return l, w
}

func TestLocks_ExpireUnlessRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, w := holding(3)
		time.Sleep(59 * time.Second)
		l.acknowledge(0, []ackRange{{0, 1, []int8{ackAccept, ackRenew}}}, time.Minute)
		w.expect(t, settled{testDelivery(0): workqueue.Accepted, testDelivery(1): workqueue.Renewed})
		time.Sleep(59 * time.Second)
		w.expect(t, settled{testDelivery(2): workqueue.Expired})
		time.Sleep(2 * time.Second)
		w.expect(t, settled{testDelivery(1): workqueue.Expired})
		if l.acknowledge(0, []ackRange{{1, 1, []int8{ackAccept}}}, time.Minute) != nil || l.counters.LockedRecords.Load() != 0 {
			t.Error("an expired record is still held")
		}
	})
}

func TestLocks_ApplyAllOfAPartitionOrNothing(t *testing.T) {
	l, w := holding(2)
	accept := []int8{ackAccept}
	for _, ranges := range [][]ackRange{{{0, math.MaxInt64, accept}}, {{0, 0, accept}, {2, 2, accept}}} {
		if l.acknowledge(0, ranges, time.Minute) != nil {
			t.Errorf("%v was accepted", ranges)
		}
	}
	w.expect(t, nil)
	l.dropAll(workqueue.Lost)
	w.expect(t, settled{testDelivery(0): workqueue.Lost, testDelivery(1): workqueue.Lost})
}

type endedDelivery struct{}

func (endedDelivery) Active() bool { return false }

func TestLocks_ForgetEndedDeliveriesWhenTheyAreAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, w := holding(locksPerPage)
		ended := workqueue.Record{Stored: batch.Stored{Sequence: locksPerPage + 1}, Delivery: endedDelivery{}}
		l.acquire([]workqueue.Record{ended}, time.Minute)
		if l.acknowledge(0, []ackRange{{locksPerPage, locksPerPage, []int8{ackAccept}}}, time.Minute) != nil {
			t.Error("an ended delivery was accepted")
		}
		time.Sleep(time.Second)
		w.expect(t, settled{endedDelivery{}: workqueue.Returned})
		if l.len() != locksPerPage {
			t.Errorf("%d locks are left, want %d", l.len(), locksPerPage)
		}
	})
}

func TestCheckRanges_RefusesMalformedOnes(t *testing.T) {
	accept := []int8{ackAccept}
	for _, ranges := range [][]ackRange{
		{{-1, 0, accept}}, {{1, 0, accept}}, {{0, 1, accept}, {1, 2, accept}}, {{0, 0, nil}}, {{0, 2, []int8{1, 1}}},
		{{0, 0, []int8{5}}}, {{0, 0, []int8{-1}}}, {{0, 0, []int8{ackRenew}}}, {{math.MinInt64, math.MaxInt64, nil}},
	} {
		if checkRanges(ranges, false).code == 0 {
			t.Errorf("%v was accepted", ranges)
		}
	}
}

func TestFetch_WaitsBrieflyWhileItsClientHoldsRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := holding(1)
		f := fetchRequest{req: &kmsg.ShareFetchRequest{MaxWaitMillis: 5000}, response: newResponse()}
		f.session = &session{topics: []*sessionTopic{{locks: l, lastSentAt: time.Now()}}}
		for _, step := range [][2]time.Duration{
			{0, minFetchWait}, {time.Second, time.Second / 4}, {9 * time.Second, maxWaitWhileHolding},
			{time.Minute, 5 * time.Second}, // the lock has expired
		} {
			time.Sleep(step[0])
			if f.recordWaitTime() != step[1] {
				t.Errorf("after %v more the wait is %v, want %v", step[0], f.recordWaitTime(), step[1])
			}
		}
	})
}

func (*testWorker) Close() {}

func TestRoster_LimitsEachUserAndForgetsSilentMembers(t *testing.T) {
	var r memberTable
	now := time.Now()
	join := func(user string, id int) int16 {
		_, refused := r.put("g", member{id: fmt.Sprint(id), user: user, sessionDeadline: now})
		return refused.code
	}
	for id := range maxMembers / 2 {
		if code := join("a", id); code != 0 {
			t.Fatalf("member %d got error %d", id, code)
		}
	}
	r.expire(now)
	got := [...]int16{join("a", -1), join("b", 0), join("b", -1)}
	if want := [...]int16{codeGroupMaxSizeReached, errGroupDenied.code, 0}; got != want {
		t.Errorf("got the codes %v, want %v", got, want)
	}
	r.expire(now.Add(1))
	if len(r.groups) != 0 || join("a", -1) != 0 {
		t.Error("silent members still count")
	}
}

func TestResetAge(t *testing.T) {
	const invalid = -1
	for text, want := range map[string]time.Duration{
		"PT0S": 0, "PT1H": time.Hour, "p1dt1m": 24*time.Hour + time.Minute, "PT1.5S": 1500 * time.Millisecond,
		"P999999999D": 100 * 365 * 24 * time.Hour, "": invalid, "P": invalid, "P1DT": invalid, "P1M": invalid,
		"-PT1H": invalid, "1h": invalid,
	} {
		if got, ok := parseResetAge("by_duration:" + text); ok != (want != invalid) || (ok && got != want) {
			t.Errorf("%q: got %v, %v; want %v", text, got, ok, want)
		}
	}
}

func TestQueuePatch_NamesOnlyWhatTheRequestSetsOrRemoves(t *testing.T) {
	for _, c := range []struct {
		was, next   configs
		named, want string
	}{
		{configs{configLockDuration: "2000"}, configs{configLockDuration: "2000", configOffsetReset: "earliest"}, configOffsetReset, ""},
		{nil, nil, configDeliveryLimit, ""},
		{configs{configLockDuration: "2000"}, configs{configLockDuration: "2000"}, configLockDuration, `{"lease_ms":2000}`},
		{configs{configLockDuration: "2000", configDeliveryLimit: "9"}, nil, "", `{"lease_ms":null,"max_attempts":5}`},
	} {
		if got := c.next.queuePatch(c.was, []ConfigEdit{{Name: c.named}}); string(got) != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
