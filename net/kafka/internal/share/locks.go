package share

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/net/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// Kafka's acknowledgement types.
const (
	ackGap int8 = iota
	ackAccept
	ackRelease
	ackReject
	ackRenew
)

// ackOutcomes maps an acknowledgement type to the work queue's outcome. A client sends ackGap for an acquired offset at
// which it found no record. That counts as a rejection, so the record becomes a dead letter instead of disappearing.
var ackOutcomes = [...]workqueue.Outcome{
	ackGap: workqueue.Rejected, ackAccept: workqueue.Accepted, ackRelease: workqueue.Released,
	ackReject: workqueue.Rejected, ackRenew: workqueue.Renewed,
}

// ackRange acknowledges the offsets from first to last. types has either one acknowledgement type for the whole range,
// or one for each offset.
type ackRange struct {
	first, last int64
	types       []int8
}

func (r *ackRange) typeAt(offset int64) int8 {
	return r.types[min(offset-r.first, int64(len(r.types)-1))]
}

// checkRanges checks the form of a partition's acknowledgements.
func checkRanges(ranges []ackRange, mayRenew bool) refusal {
	previous := int64(-1)
	for _, r := range ranges {
		switch {
		case r.first <= previous || r.last < r.first:
			return refuse(api.ErrInvalidRequest, "acknowledged offsets must ascend and must not overlap")
		case len(r.types) != 1 && int64(len(r.types))-1 != r.last-r.first:
			return refuse(api.ErrInvalidRequest, "give one acknowledgement type, or one for each offset")
		}
		for _, t := range r.types {
			if t < ackGap || t > ackRenew || (t == ackRenew && !mayRenew) {
				return refuse(api.ErrInvalidRequest, "acknowledgement type %d is unknown or needs IsRenewAck", t)
			}
		}
		previous = r.last
	}
	return refusal{}
}

// recordLocks has the acquisition locks of one share session on one topic. The worker renews its leases in the work
// queue automatically, so the deadlines that apply to the Kafka client are enforced here. All locks share one timer.
type recordLocks struct {
	worker    workqueue.Worker
	counters  *Counters
	startedAt time.Time

	mu            sync.Mutex
	held          lockTable
	timer         *time.Timer
	timerDeadline time.Duration // when the timer fires, or 0
}

func newRecordLocks(worker workqueue.Worker, n *Counters) *recordLocks {
	l := &recordLocks{worker: worker, counters: n, startedAt: time.Now()}
	l.timer = time.AfterFunc(time.Hour, l.expireLocks)
	l.timer.Stop()
	return l
}

func (l *recordLocks) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held.len
}

// beginUpdate locks the mutex. The function that it returns updates the gauge Counters.LockedRecords and unlocks the
// mutex.
func (l *recordLocks) beginUpdate() (done func()) {
	l.mu.Lock()
	before := l.held.len
	return func() {
		l.counters.LockedRecords.Add(int64(l.held.len - before))
		l.mu.Unlock()
	}
}

// armTimer makes the timer fire at deadline or earlier.
func (l *recordLocks) armTimer(deadline time.Duration) {
	if l.timerDeadline == 0 || deadline < l.timerDeadline {
		l.timerDeadline = deadline
		l.timer.Reset(deadline - time.Since(l.startedAt))
	}
}

// acquire locks the records for lockTimeout.
func (l *recordLocks) acquire(records []workqueue.Record, lockTimeout time.Duration) {
	defer l.beginUpdate()()
	deadline := time.Since(l.startedAt) + lockTimeout
	for i := range records {
		r := &records[i]
		at := recordPosition{int64(r.Partition), offsetOf(r)}
		if ended := l.held.put(at, recordLock{r.Delivery, deadline}); ended != nil { // the record was delivered again
			l.worker.Settle([]workqueue.Verdict{{Delivery: ended, Outcome: workqueue.Returned}})
		}
	}
	l.armTimer(deadline)
	l.counters.Acquired.Add(uint64(len(records)))
}

func offsetOf(r *workqueue.Record) int64 { return int64(r.Sequence) - 1 }

var errNotHeld = refuse(codeInvalidRecordState, "the member does not hold every acknowledged record: "+
	"a lock has expired, or a record was acknowledged before")

// acknowledge applies a partition's acknowledgements, which have passed checkRanges. A renewed lock lasts for
// lockTimeout. The returned function waits for the commit. If the member does not hold every offset, acknowledge
// applies nothing and returns nil.
func (l *recordLocks) acknowledge(
	partition int32, ranges []ackRange, lockTimeout time.Duration,
) (wait func(context.Context) error) {
	defer l.beginUpdate()()
	verdicts := make([]workqueue.Verdict, 0, min(ranges[0].last-ranges[0].first, int64(l.held.len))+1)
	for _, r := range ranges {
		for offset := r.first; offset <= r.last; offset++ { // a huge range ends at the first offset without a lock
			delivery := l.held.get(recordPosition{int64(partition), offset})
			if delivery == nil {
				return nil
			} else if !delivery.Active() {
				l.armTimer(time.Since(l.startedAt)) // the client will not retry, so drop the ended locks now
				return nil
			}
			verdicts = append(verdicts, workqueue.Verdict{Delivery: delivery, Outcome: ackOutcomes[r.typeAt(offset)]})
		}
	}
	var counts [len(ackOutcomes)]uint64
	deadline := time.Since(l.startedAt) + lockTimeout
	for _, r := range ranges {
		for offset := r.first; offset <= r.last; offset++ {
			at, t := recordPosition{int64(partition), offset}, r.typeAt(offset)
			if counts[t]++; t == ackRenew {
				l.held.put(at, recordLock{l.held.get(at), deadline})
			} else {
				l.held.remove(at)
			}
		}
	}
	l.armTimer(deadline)
	l.counters.Accepted.Add(counts[ackAccept])
	l.counters.Released.Add(counts[ackRelease])
	l.counters.Rejected.Add(counts[ackReject] + counts[ackGap])
	return l.worker.Settle(verdicts)
}

// expireLocks reports the records whose locks have timed out as failed. It also drops the locks of deliveries that the
// broker has ended.
func (l *recordLocks) expireLocks() {
	defer l.beginUpdate()()
	var verdicts []workqueue.Verdict
	now := time.Since(l.startedAt)
	l.timerDeadline = 0
	for at, k := range l.held.all() {
		outcome := workqueue.Returned
		if k.delivery.Active() {
			if now < k.deadline {
				l.armTimer(k.deadline)
				continue
			}
			outcome = workqueue.Expired
			l.counters.Expired.Add(1)
		}
		verdicts = append(verdicts, workqueue.Verdict{Delivery: k.delivery, Outcome: outcome})
		l.held.remove(at)
	}
	if l.held.len == 0 {
		l.held = lockTable{} // a map never shrinks
	}
	l.worker.Settle(verdicts) // if this is not committed, the broker redelivers them anyway
}

// dropAll ends all locks with the given outcome. The caller must close the worker afterwards. For the outcome Returned
// nothing is sent here, because closing the worker returns the records.
func (l *recordLocks) dropAll(outcome workqueue.Outcome) {
	defer l.beginUpdate()()
	l.timer.Stop()
	if outcome != workqueue.Returned {
		verdicts := make([]workqueue.Verdict, 0, l.held.len)
		for _, k := range l.held.all() {
			v := workqueue.Verdict{Delivery: k.delivery, Outcome: outcome}
			if outcome == workqueue.Detached {
				v.Left = max(k.deadline-time.Since(l.startedAt), time.Millisecond)
			}
			verdicts = append(verdicts, v)
		}
		l.worker.Settle(verdicts)
	}
	l.held = lockTable{}
}
