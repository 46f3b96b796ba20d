package share

import (
	"cmp"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/net/internal/workqueue"
)

// A consumer often fails a whole batch because of one bad record. So, as in Kafka, records that have used half of their
// attempts are throttled: the batch size halves with each further attempt, and the last attempt is sent alone. Only the
// bad record then becomes a dead letter.

// lastAttemptWait is how long a record's last attempt is held back while the client holds other records. A client can
// fetch again before its application has seen the previous response, and a failure would then hit the records of both
// responses. The wait is limited so that one long job does not hold up a consumer that runs several at once.
const lastAttemptWait = time.Second

// retryLimiter limits the batch size for a topic's records that have failed repeatedly.
type retryLimiter struct {
	// maxAttempts is the work queue's limit, or 0 if it is unknown.
	maxAttempts int
	// fullBatchSize is the most records that one fetch has received since throttling began.
	fullBatchSize int
	// batchSize is the limit of the latest batch, or 0 if that batch was not throttled.
	batchSize int
}

// halvingCount returns how many times the batch size is halved for a record in the given attempt.
func (l *retryLimiter) halvingCount(attempt uint16) int {
	const leastFullAttempts = 2
	if l.maxAttempts <= leastFullAttempts {
		return 0
	}
	return max(int(attempt)-max((l.maxAttempts+1)/2, leastFullAttempts), 0)
}

// planBatch decides how to throttle the received records. Only records in the returned attempt may be sent, and the
// result `size` is how many of them. Both results are 0 if no throttling is needed.
func (l *retryLimiter) planBatch(records []workqueue.Record) (attempt uint16, size int) {
	for i := range records {
		attempt = max(attempt, records[i].Attempt)
	}
	halvings := l.halvingCount(attempt)
	if halvings == 0 {
		l.fullBatchSize, l.batchSize = 0, 0
		return 0, 0
	}
	l.fullBatchSize, l.batchSize = max(l.fullBatchSize, len(records)), 1
	if int(attempt) < l.maxAttempts {
		l.batchSize = max(l.fullBatchSize>>halvings, 1)
	}
	return attempt, l.batchSize
}

// nextFetchLimit returns how many records to ask the queue for. A throttled batch is usually followed by more.
// Receiving a full batch each time, only to return most of it, would take quadratic time.
func (l *retryLimiter) nextFetchLimit() int { return cmp.Or(l.batchSize, workqueue.MaxHeld) }

// holdsRecentRecords reports whether the client holds records of any topic from which it received records within the
// last lastAttemptWait.
func holdsRecentRecords(feeds []*sessionTopic) bool {
	return slices.ContainsFunc(feeds, func(f *sessionTopic) bool {
		return f.lockedRecordCount() > 0 && time.Since(f.lastSentAt) < lastAttemptWait
	})
}

// throttleRetries applies throttling to a response. If some topic has throttled records, only one batch of them is
// kept, and all other records go back to their queues.
//
// If that batch is a last attempt and the client still holds recently sent records (holdsRecent), the batch goes back
// as well. The response is then empty, and withheld is true.
func throttleRetries(all []*topicRecords, holdsRecent bool) (withheld bool) {
	for _, chosen := range all {
		if len(chosen.records) == 0 {
			continue
		}
		attempt, remaining := chosen.retryLimiter.planBatch(chosen.records)
		if remaining == 0 {
			continue
		}
		withheld = holdsRecent && int(attempt) >= chosen.retryLimiter.maxAttempts
		if withheld {
			remaining = 0
		}
		for _, h := range all {
			h.keepOnly(func(r *workqueue.Record) bool {
				if h != chosen || r.Attempt != attempt || remaining == 0 {
					return false
				}
				remaining--
				return true
			})
		}
		return withheld
	}
	return false
}
