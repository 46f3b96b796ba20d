package share

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// settingsRefreshInterval is how soon a session follows a change of a work queue's settings.
const settingsRefreshInterval = time.Second

// sessionTopic is one topic of a share session. The session's mutex guards it.
type sessionTopic struct {
	id    [16]byte
	topic *port.Topic
	// partitionInSession is indexed by partition, and is true for the partitions that the client has added to the
	// session.
	partitionInSession []bool

	// recall is nil unless the work queue has order per key, or a limit on its jobs in flight.
	recall *workerRecall
	// renewsLocks is set once the client has renewed a lock. slowToRecall is set if the worker took at least
	// slowRecallThreshold to leave its queue during a workerRecall. Neither needs the session's mutex.
	renewsLocks, slowToRecall atomic.Bool
	// worker and locks are nil unless the session is in the topic's work queue.
	worker      workqueue.Worker
	locks       *recordLocks
	lockTimeout time.Duration
	// settingsReadAt is when the queue's settings were last read, and lastSentAt when the client last got records.
	settingsReadAt, lastSentAt time.Time
	// limitsRate is set if the work queue has a rate limit. askedAt is when a fetch last stopped waiting for it beside
	// other topics.
	limitsRate bool
	askedAt    time.Time
	// meanRecordBytes is the mean encoded size of the records that were last received from the queue.
	meanRecordBytes int
	retryLimiter    retryLimiter
	codecSampler    codecSampler
}

func (f *sessionTopic) setInSession(partition int32, wanted bool) {
	if missing := int(partition) + 1 - len(f.partitionInSession); missing > 0 && wanted {
		f.partitionInSession = append(f.partitionInSession, make([]bool, missing)...)
	}
	if partition >= 0 && int(partition) < len(f.partitionInSession) {
		f.partitionInSession[partition] = wanted
	}
}

// hasAllPartitions reports whether the session has all partitions of the topic. It needs them all, because a work queue
// may deliver from any partition.
func (f *sessionTopic) hasAllPartitions() bool {
	return len(f.partitionInSession) >= int(f.topic.Partitions) && !slices.Contains(f.partitionInSession, false)
}

func (f *sessionTopic) lockedRecordCount() int {
	if f.locks == nil {
		return 0
	}
	return f.locks.len()
}

// leaveQueue ends the membership in the work queue. The records that the client still holds are ended with the given
// outcome.
func (f *sessionTopic) leaveQueue(outcome workqueue.Outcome) {
	if f.worker != nil {
		f.locks.dropAll(outcome)
		f.worker.Close()
		f.worker, f.locks = nil, nil
		f.settingsReadAt = time.Time{} // make the next worker read the settings at once
	}
	if f.recall != nil {
		f.recall.unregister(f)
	}
}

// recordLimit returns how many records a fetch may get. The limit is lower during a workerRecall.
func (f *sessionTopic) recordLimit() int {
	if f.recall == nil {
		return workqueue.MaxHeld
	}
	return f.recall.recordLimit(f)
}

func (f *sessionTopic) isRecalled() bool { return f.recordLimit() == 0 }

// canReceive reports whether a fetch may take records from the topic's work queue now.
func (f *sessionTopic) canReceive() bool {
	return f.worker != nil && f.hasAllPartitions() && f.lockedRecordCount() < workqueue.MaxHeld && !f.isRecalled()
}

// refreshSettings reads the work queue's settings, unless that was done recently. If reading fails, the previous
// settings stay in effect.
func (f *sessionTopic) refreshSettings(q queueAdmin, defaultLease time.Duration) {
	if time.Since(f.settingsReadAt) < settingsRefreshInterval {
		return
	}
	if s, err := q.settings(f.topic.Name); err == nil {
		f.lockTimeout, f.settingsReadAt = cmp.Or(s.Lease, defaultLease), time.Now()
		f.retryLimiter.maxAttempts = q.maxAttempts(f.topic.Name, &s)
		f.limitsRate = s.MaxRatePerMinute > 0
		if f.worker != nil {
			f.worker.SetLimited(s.Limited())
		}
	}
}

// topicRecords is what one fetch receives from one topic's work queue.
type topicRecords struct {
	*sessionTopic
	// maxRecords is the most records that the fetch may take from this topic.
	maxRecords int
	records    []workqueue.Record
	err        error
}

var topicRecordsPool = sync.Pool{New: func() any { return new(topicRecords) }}

func newTopicRecords(f *sessionTopic, limit responseBudget) *topicRecords {
	h := topicRecordsPool.Get().(*topicRecords)
	h.sessionTopic, h.maxRecords = f, min(limit.recordsLeft, workqueue.MaxHeld-f.lockedRecordCount(),
		max(limit.bytesLeft/max(f.meanRecordBytes, 1), 1))
	h.maxRecords = max(min(h.maxRecords, f.recordLimit(), f.retryLimiter.nextFetchLimit()), 1)
	return h
}

func (h *topicRecords) recycle() {
	clear(h.records)
	*h = topicRecords{records: h.records[:0]}
	topicRecordsPool.Put(h)
}

// receive waits for up to n more records, and returns how many it got.
func (h *topicRecords) receive(ctx context.Context, n int) int {
	before := len(h.records)
	h.records, h.err = h.worker.Receive(ctx, h.records, min(n, h.maxRecords-before))
	return len(h.records) - before
}

// receiveBesideOthers is receive for one of several topics. first ends when any of them has records.
//
// A queue with a rate limit cannot make up for a fetch in which a busy topic was faster, so it gets time to respond. That
// time is a small part of the client's own pause between fetches, so it hardly slows the busy topic.
func (h *topicRecords) receiveBesideOthers(ctx, first context.Context, n int) {
	const pauseDivisor, maxWait = 10, 20 * time.Millisecond
	deadline := time.Now().Add(min(time.Since(h.askedAt)/pauseDivisor, maxWait))
	if h.receive(first, n) == 0 && h.err == nil && h.limitsRate && time.Now().Before(deadline) {
		ctx, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		h.receive(ctx, n)
	}
	h.askedAt = time.Now()
}

// receiveAny waits until at least one of the topics has records. If it asked each topic for all the records that the
// client wants, most would have to be returned. So it first asks each topic for an equal part. It then asks the topics
// that delivered their whole part for the remainder.
func receiveAny(ctx context.Context, all []*topicRecords, maxRecords int) {
	const backlogWait = 2 * time.Millisecond
	switch len(all) {
	case 0:
		<-ctx.Done()
		return
	case 1:
		all[0].receive(ctx, maxRecords)
		return
	}
	part := max(maxRecords/len(all), 1)
	first, cancel := context.WithCancel(ctx)
	defer cancel()
	var receiving sync.WaitGroup
	for _, h := range all {
		receiving.Go(func() {
			h.receiveBesideOthers(ctx, first, part)
			cancel()
		})
	}
	receiving.Wait()
	for _, h := range all {
		maxRecords -= len(h.records)
	}
	rest, cancel := context.WithTimeout(ctx, backlogWait)
	defer cancel()
	for _, h := range all {
		if maxRecords > 0 && len(h.records) == part && part < h.maxRecords {
			maxRecords -= h.receive(rest, maxRecords)
		}
	}
}

// keepOnly keeps the records for which keep is true, and returns the others to the queue.
func (h *topicRecords) keepOnly(keep func(*workqueue.Record) bool) {
	var back []workqueue.Verdict
	kept := h.records[:0]
	for i := range h.records {
		if r := &h.records[i]; keep(r) {
			kept = append(kept, *r)
		} else {
			back = append(back, workqueue.Verdict{Delivery: r.Delivery, Outcome: workqueue.Returned})
		}
	}
	if len(back) > 0 {
		h.worker.Settle(back)
	}
	clear(h.records[len(kept):])
	h.records = kept
}

// responseBudget is how many more records and bytes fit in a response. The first record is sent even if it exceeds the
// byte limit.
type responseBudget struct {
	recordsLeft, bytesLeft int
	hasRecords             bool
}

// trimToBudget keeps the records that fit in the budget, and deducts them from it. The others go back to the queue, as
// do records of partitions outside the session. It returns an upper bound on the encoded size of the kept records.
func (h *topicRecords) trimToBudget(budget *responseBudget) (size int) {
	count, total := len(h.records), 0
	h.keepOnly(func(r *workqueue.Record) bool {
		n := record.MaxShareFetchLen(&r.Stored)
		total += n
		stray := int(r.Partition) >= len(h.partitionInSession) // the partition was added during this fetch
		if stray || budget.recordsLeft == 0 || (budget.hasRecords && n > budget.bytesLeft) || !r.Delivery.Active() {
			return false
		}
		*budget = responseBudget{budget.recordsLeft - 1, budget.bytesLeft - n, true}
		size += n
		return true
	})
	if count > 0 {
		h.meanRecordBytes = total / count
	}
	return size
}
