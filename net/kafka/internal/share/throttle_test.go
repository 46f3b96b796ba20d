package share

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/net/internal/workqueue"
)

func inAttempts(attempts ...uint16) (records []workqueue.Record) {
	for i, attempt := range attempts {
		records = append(records, workqueue.Record{Attempt: attempt, Delivery: testDelivery(i)})
	}
	return records
}

func TestRetryLimiter_HalvesBatchesAsKafkaDoes(t *testing.T) {
	for limit, want := range map[int][]int{
		0: {0, 0, 0}, 2: {0, 0}, 3: {0, 0, 1}, 5: {0, 0, 0, 256, 1}, 10: {0, 0, 0, 0, 0, 256, 128, 64, 32, 1},
	} {
		l := retryLimiter{maxAttempts: limit}
		var got []int
		for i := range want {
			_, size := l.planBatch(inAttempts(slices.Repeat([]uint16{uint16(i + 1)}, min(512, l.nextFetchLimit()))...))
			got = append(got, size)
		}
		l.planBatch(inAttempts(1))
		if !slices.Equal(got, want) || l.nextFetchLimit() != workqueue.MaxHeld {
			t.Errorf("with %d attempts the sizes are %v and then %d, want %v", limit, got, l.nextFetchLimit(), want)
		}
	}
}

func TestThrottle_SendsALastAttemptAloneAmongAllTopics(t *testing.T) {
	haulOf := func(attempts ...uint16) (*topicRecords, *testWorker) {
		w := &testWorker{settled: settled{}}
		return &topicRecords{sessionTopic: &sessionTopic{worker: w, retryLimiter: retryLimiter{maxAttempts: 5}},
			records: inAttempts(attempts...)}, w
	}
	fresh, freshWorker := haulOf(1)
	mixed, mixedWorker := haulOf(4, 5, 5)
	throttleRetries([]*topicRecords{fresh, mixed}, false)
	freshWorker.expect(t, settled{testDelivery(0): workqueue.Returned})
	mixedWorker.expect(t, settled{testDelivery(0): workqueue.Returned, testDelivery(2): workqueue.Returned})
	if len(fresh.records) != 0 || len(mixed.records) != 1 {
		t.Errorf("%v and %v are sent", fresh.records, mixed.records)
	}
}

func TestThrottle_ALastAttemptWaitsBrieflyForTheClientsOtherRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, w := holding(1)
		f := &sessionTopic{worker: w, locks: locks, lastSentAt: time.Now(), retryLimiter: retryLimiter{maxAttempts: 5}}
		want := func(when string, attempt uint16, sent bool) {
			t.Helper()
			h := &topicRecords{sessionTopic: f, records: inAttempts(attempt)}
			withheld := throttleRetries([]*topicRecords{h}, holdsRecentRecords([]*sessionTopic{f}))
			if withheld == sent || (len(h.records) == 1) != sent {
				t.Errorf("%s: withheld is %v, and %d records are sent", when, withheld, len(h.records))
			}
		}
		want("an earlier attempt", 4, true)
		want("beside a new record", 5, false)
		w.expect(t, settled{testDelivery(0): workqueue.Returned})
		time.Sleep(lastAttemptWait)
		want("beside a long job", 5, true)
		f.lastSentAt = time.Now()
		locks.dropAll(workqueue.Returned)
		want("after the client's acknowledgement", 5, true)
	})
}
