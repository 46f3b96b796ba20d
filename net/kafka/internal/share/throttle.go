package share

import (
	"cmp"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/workqueue"
)

// A worker often fails a whole batch because of one record. As in Kafka, a record that has used half of its attempts
// therefore comes in a batch that halves with each further one, and alone in its last. Only the bad record then becomes
// a dead letter.

// lastAttemptWait is how long a last attempt waits for a client to finish its other records. A client can fetch again
// before its application has seen the previous response, and a failure would then take the records of both. The limit
// keeps a long job from holding up a worker that runs several at once.
const lastAttemptWait = time.Second

// retryLimiter limits the batch size for a topic's records that have failed repeatedly.
type retryLimiter struct {
	// maxAttempts is the work queue's limit, or 0 if it is unknown.
	maxAttempts int
	// fullSize is the most records that one fetch has received since throttling began.
	fullSize int
	// size is that of the latest batch, or 0 if it was not throttled.
	size int
}

// halvings returns how often the batch of a record is halved in an attempt.
func (l *retryLimiter) halvings(attempt uint16) int {
	const leastFullAttempts = 2
	if l.maxAttempts <= leastFullAttempts {
		return 0
	}
	return max(int(attempt)-max((l.maxAttempts+1)/2, leastFullAttempts), 0)
}

// plan returns the attempt of the received records that may be sent, and how many of them. Both are 0 if all may.
func (l *retryLimiter) plan(records []workqueue.Record) (attempt uint16, size int) {
	for i := range records {
		attempt = max(attempt, records[i].Attempt)
	}
	halvings := l.halvings(attempt)
	if halvings == 0 {
		l.fullSize, l.size = 0, 0
		return 0, 0
	}
	l.fullSize, l.size = max(l.fullSize, len(records)), 1
	if int(attempt) < l.maxAttempts {
		l.size = max(l.fullSize>>halvings, 1)
	}
	return attempt, l.size
}

// nextFetch returns how many records to ask the queue for. A throttled batch is usually followed by others, and
// receiving all their records each time, only to return most, would take quadratic time.
func (l *retryLimiter) nextFetch() int { return cmp.Or(l.size, workqueue.MaxHeld) }

// holdsRecentRecords reports whether a client holds records of a topic that sent some within lastAttemptWait.
func holdsRecentRecords(feeds []*sessionTopic) bool {
	return slices.ContainsFunc(feeds, func(f *sessionTopic) bool {
		return f.heldCount() > 0 && time.Since(f.sentAt) < lastAttemptWait
	})
}

// throttleRetries reduces a response that has throttled records to one batch of them. The rest goes back to the queues.
// So does a last attempt while the client is busy with other records; the result is then true, and the response empty.
func throttleRetries(all []*topicRecords, busy bool) (withheld bool) {
	for _, chosen := range all {
		if len(chosen.records) == 0 {
			continue
		}
		attempt, remaining := chosen.retries.plan(chosen.records)
		if remaining == 0 {
			continue
		}
		withheld = busy && int(attempt) >= chosen.retries.maxAttempts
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
