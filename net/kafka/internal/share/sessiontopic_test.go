package share

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/net/internal/workqueue"
)

// delayedWorker has a record for each Receive that waits for delay.
type delayedWorker struct {
	workqueue.Worker
	delay time.Duration
}

func (w delayedWorker) Receive(ctx context.Context, dst []workqueue.Record, _ int) ([]workqueue.Record, error) {
	if sleep(ctx, w.delay) {
		dst = append(dst, workqueue.Record{})
	}
	return dst, nil
}

func TestReceiveAny_GivesARateLimitedQueueTimeToRespond(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		limitsRate         bool
		pause, delay, took time.Duration
		records            int
	}{
		"it has a job":      {true, time.Second, 5 * ms, 6 * ms, 1},
		"it has none":       {true, time.Second, time.Hour, 20 * ms, 0},
		"a fast client":     {true, ms, time.Hour, ms, 0},
		"without the limit": {false, time.Second, 5 * ms, ms, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			busy := &topicRecords{maxRecords: 10, sessionTopic: &sessionTopic{worker: delayedWorker{delay: ms}}}
			other := &topicRecords{maxRecords: 10, sessionTopic: &sessionTopic{
				worker: delayedWorker{delay: c.delay}, limitsRate: c.limitsRate, askedAt: began.Add(-c.pause),
			}}
			receiveAny(t.Context(), []*topicRecords{busy, other}, 10)
			if took := time.Since(began); took != c.took || len(other.records) != c.records {
				t.Errorf("%s: got %d records in %v, want %d in %v", name, len(other.records), took, c.records, c.took)
			}
		})
	}
}
