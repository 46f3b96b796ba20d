package share

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// settingsRefresh is how soon a feed follows a change of its work queue's settings.
const settingsRefresh = time.Second

// feed is one topic of a share session. The session's mutex guards it.
type feed struct {
	id    [16]byte
	topic *coord.Topic
	// wanted has the partitions that are in the session.
	wanted []bool

	// recall is nil unless the work queue has order per key.
	recall *recall
	// renews is set once the client has renewed a lock, and slow once a recall has had to wait long for it. Neither
	// needs the session's mutex.
	renews, slow atomic.Bool
	// worker and locks are nil until it has joined the work queue.
	worker workqueue.Worker
	locks  *locks
	lease  time.Duration
	// settingsAt is when the queue's settings were read, and sentAt when the client last got records.
	settingsAt, sentAt time.Time
	// recordBytes is the mean size of the latest records.
	recordBytes int
	retries     retryLimiter
	compression compression
}

func (f *feed) want(partition int32, wanted bool) {
	if missing := int(partition) + 1 - len(f.wanted); missing > 0 && wanted {
		f.wanted = append(f.wanted, make([]bool, missing)...)
	}
	if partition >= 0 && int(partition) < len(f.wanted) {
		f.wanted[partition] = wanted
	}
}

// complete reports whether the session has all partitions. A work queue delivers from any of them.
func (f *feed) complete() bool {
	return len(f.wanted) >= int(f.topic.Partitions) && !slices.Contains(f.wanted, false)
}

func (f *feed) held() int {
	if f.locks == nil {
		return 0
	}
	return f.locks.len()
}

// leave ends the membership in the work queue. The records that the client holds get the outcome.
func (f *feed) leave(outcome workqueue.Outcome) {
	if f.worker != nil {
		f.locks.drop(outcome)
		f.worker.Close()
		f.worker, f.locks = nil, nil
		f.settingsAt = time.Time{} // the next worker needs them at once
	}
	if f.recall != nil {
		f.recall.forget(f)
	}
}

// allowance returns how many records a fetch may get in view of a recall.
func (f *feed) allowance() int {
	if f.recall == nil {
		return workqueue.MaxHeld
	}
	return f.recall.allowance(f)
}

func (f *feed) recalled() bool { return f.allowance() == 0 }

// receives reports whether a fetch may get records from it.
func (f *feed) receives() bool {
	return f.worker != nil && f.complete() && f.held() < workqueue.MaxHeld && !f.recalled()
}

// refreshSettings reads the work queue's settings, unless that was done recently. After a failure the last ones stay.
func (f *feed) refreshSettings(q queues, defaultLease time.Duration) {
	if time.Since(f.settingsAt) < settingsRefresh {
		return
	}
	if s, err := q.settings(f.topic.Name); err == nil {
		f.lease, f.settingsAt = cmp.Or(s.Lease, defaultLease), time.Now()
		f.retries.maxAttempts = q.maxAttempts(f.topic.Name, &s)
		if f.worker != nil {
			f.worker.SetLimited(s.Limited())
		}
	}
}

// haul is what one fetch receives from one feed.
type haul struct {
	*feed
	// most is how many records it may get.
	most    int
	records []workqueue.Record
	err     error
}

var hauls = sync.Pool{New: func() any { return new(haul) }}

func newHaul(f *feed, limit budget) *haul {
	h := hauls.Get().(*haul)
	h.feed, h.most = f, min(limit.records, workqueue.MaxHeld-f.held(), max(limit.bytes/max(f.recordBytes, 1), 1))
	h.most = max(min(h.most, f.allowance(), f.retries.nextFetch()), 1)
	return h
}

func (h *haul) recycle() {
	clear(h.records)
	*h = haul{records: h.records[:0]}
	hauls.Put(h)
}

// receive waits for up to n more records, and returns how many it got.
func (h *haul) receive(ctx context.Context, n int) int {
	before := len(h.records)
	h.records, h.err = h.worker.Receive(ctx, h.records, min(n, h.most-before))
	return len(h.records) - before
}

// receiveAny waits until one of the topics has records. Asking each for all that the client wants would mean giving
// most of them back, so each is asked for an equal part, and those with a backlog then for the rest.
func receiveAny(ctx context.Context, all []*haul, most int) {
	const backlogWait = 2 * time.Millisecond
	switch len(all) {
	case 0:
		<-ctx.Done()
		return
	case 1:
		all[0].receive(ctx, most)
		return
	}
	part := max(most/len(all), 1)
	first, cancel := context.WithCancel(ctx)
	defer cancel()
	var receiving sync.WaitGroup
	for _, h := range all {
		receiving.Go(func() {
			h.receive(first, part)
			cancel()
		})
	}
	receiving.Wait()
	for _, h := range all {
		most -= len(h.records)
	}
	rest, cancel := context.WithTimeout(ctx, backlogWait)
	defer cancel()
	for _, h := range all {
		if most > 0 && len(h.records) == part && part < h.most {
			most -= h.receive(rest, most)
		}
	}
}

// keepOnly returns the other records to the queue.
func (h *haul) keepOnly(keep func(*workqueue.Record) bool) {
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

// budget is what is left of a response's limits. Its first record may exceed the bytes.
type budget struct {
	records, bytes int
	started        bool
}

// trim keeps the records that the client has asked for and that fit, and returns the most that they take when encoded.
// The others go back to the queue.
func (h *haul) trim(left *budget) (size int) {
	count, total := len(h.records), 0
	h.keepOnly(func(r *workqueue.Record) bool {
		n := record.MaxAcquiredLen(&r.Stored)
		total += n
		stray := int(r.Partition) >= len(h.wanted) // the partition was added during this fetch
		if stray || left.records == 0 || left.started && n > left.bytes || !r.Delivery.Active() {
			return false
		}
		*left = budget{left.records - 1, left.bytes - n, true}
		size += n
		return true
	})
	if count > 0 {
		h.recordBytes = total / count
	}
	return size
}
