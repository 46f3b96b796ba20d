package share

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
)

const (
	// recallLifetime is how long a workerRecall stays active after the latest call of PrepareLeaderTransfer. It covers
	// the pauses between the retries of a leader transfer.
	recallLifetime = 6 * time.Second
	// recallPromptInterval is how often a workerRecall prompts the sessions to leave their queues.
	recallPromptInterval = 20 * time.Millisecond
	// maxWaitForRenewer is how long a workerRecall waits for a client that renews its locks, since renewed locks may
	// never expire. It is below the default timeout of 'mortarmq leader transfer'.
	maxWaitForRenewer = 8 * time.Second
	// maxStopWait is how long a workerRecall waits for any client when the node is stopping.
	maxStopWait = 5 * time.Second
	// A worker counts as slow if it takes at least slowRecallThreshold to leave its queue after it was told to.
	slowRecallThreshold = time.Second
)

// workerRecall takes the workers out of work queues before a planned leader transfer or a stop. It applies to the queues
// with order per key or a limit on their jobs in flight. Each worker is a sessionTopic. A recalled worker gets no more
// records, and leaves its queue when it holds none.
//
// The recall is needed because a share consumer's locks cannot move to the next leader, as native leases do. Kafka's
// clients keep processing a former leader's records but drop their acknowledgements, so the next leader could not learn
// when a key or a slot is free. A worker that takes too long is overdue, and is removed from its queue while its locks
// stay in force. Each lock keeps its key and its slot until it expires, and the record is then delivered again.
//
// A recall has two phases, so that one long job does not stop all queues. In the first phase, a worker that has left
// may join again. The final phase begins when every worker has left once or is overdue, and lets no worker join. It is
// short, because slow workers get only one record at a time after they have left in the first phase. A stop has only
// the final phase.
type workerRecall struct {
	log *slog.Logger

	mu                      sync.Mutex
	activeUntil, promptedAt time.Time
	inFinalPhase, stopping  bool
	entries                 map[*sessionTopic]*recallEntry
}

// recallEntry is the recall state of a worker that is in such a queue, or is joining one.
type recallEntry struct {
	session *session
	// recalledAt is when the worker was told to leave. It is zero if the worker has joined since the current phase
	// began.
	recalledAt time.Time
	overdue    bool
}

// PrepareLeaderTransfer makes share consumers leave the work queues to which workerRecall applies. It
// returns an error while any of them still holds records of such a queue, and nil once none does. It does not block.
func (co *Coordinator) PrepareLeaderTransfer() error {
	if t := co.refreshTerm(); t != nil {
		return t.recall.startOrExtend()
	}
	return nil
}

// PrepareStop makes share consumers permanently leave those work queues. It waits until they have
// left or ctx ends.
func (co *Coordinator) PrepareStop(ctx context.Context) {
	if t := co.refreshTerm(); t != nil {
		t.recall.beginStop()
		for t.recall.startOrExtend() != nil && sleep(ctx, time.Millisecond) {
		}
	}
}

func (r *workerRecall) beginStop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopping, r.inFinalPhase = true, true
	for _, o := range r.entries {
		o.recalledAt, o.overdue = time.Now(), false
	}
}

// active reports whether a recall is in progress. The caller holds the mutex.
func (r *workerRecall) active(now time.Time) bool { return r.stopping || now.Before(r.activeUntil) }

func (r *workerRecall) startOrExtend() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if !r.active(now) {
		r.inFinalPhase = false
		for f, o := range r.entries {
			f.slowToRecall.Store(false)
			o.recalledAt, o.overdue = now, false
		}
	}
	r.activeUntil = now.Add(recallLifetime)
	awaited := r.advancePhase(now)
	if now.Sub(r.promptedAt) >= recallPromptInterval {
		r.promptedAt = now
		for _, o := range r.entries {
			if !o.recalledAt.IsZero() {
				o.session.leaveUnneededQueuesSoon()
			}
		}
	}
	if awaited != nil {
		return fmt.Errorf("member %q of share group %q still holds records that would keep their keys or slots",
			awaited.key.member, awaited.key.group)
	}
	return nil
}

// advancePhase begins the recall's final phase if the first is over. It returns a session that the recall waits for, or
// nil.
func (r *workerRecall) advancePhase(now time.Time) *session {
	if s := r.markOverdueWorkers(now); s != nil || r.inFinalPhase {
		return s
	}
	r.inFinalPhase = true
	for _, o := range r.entries {
		if o.recalledAt.IsZero() {
			o.recalledAt = now
		}
	}
	return r.markOverdueWorkers(now)
}

// markOverdueWorkers marks the workers that are overdue. It returns a session that the current phase still waits for,
// or nil. The first phase does not wait for an overdue worker. The final phase waits until that worker has been
// evicted.
func (r *workerRecall) markOverdueWorkers(now time.Time) (s *session) {
	for f, o := range r.entries {
		if o.recalledAt.IsZero() {
			continue
		}
		if !o.overdue && r.waitedTooLong(f, now.Sub(o.recalledAt)) {
			o.overdue = true
			r.log.Warn("no longer waiting for a share consumer; its records stay locked until their locks expire",
				logevent.KafkaRecallOverdue.Attr(),
				slog.String("group", o.session.key.group), slog.String("member", o.session.key.member))
		}
		if !o.overdue || r.inFinalPhase {
			s = o.session
		}
	}
	return s
}

func (r *workerRecall) waitedTooLong(f *sessionTopic, waited time.Duration) bool {
	if r.stopping {
		return waited >= maxStopWait
	}
	return f.renewsLocks.Load() && waited >= maxWaitForRenewer
}

// mustEvict reports whether a worker must leave its queue although it holds records.
func (r *workerRecall) mustEvict(f *sessionTopic) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.entries[f]
	return o != nil && o.overdue && r.inFinalPhase && r.active(time.Now())
}

// recordLimit returns how many records a worker may get in one fetch.
func (r *workerRecall) recordLimit(f *sessionTopic) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch o := r.entries[f]; {
	case !r.active(time.Now()):
	case r.inFinalPhase || (o != nil && !o.recalledAt.IsZero()):
		return 0
	case f.slowToRecall.Load():
		return 1
	}
	return workqueue.MaxHeld
}

// tryRegister adds a worker that is about to join such a queue. It returns false during a recall's final
// phase.
func (r *workerRecall) tryRegister(f *sessionTopic, s *session) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); r.active(now) {
		r.advancePhase(now) // if this worker was the last to leave, it must not rejoin and start another job
		if r.inFinalPhase {
			return false
		}
	}
	if r.entries == nil {
		r.entries = map[*sessionTopic]*recallEntry{}
	}
	r.entries[f] = &recallEntry{session: s}
	return true
}

func (r *workerRecall) unregister(f *sessionTopic) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if o := r.entries[f]; o != nil && !o.recalledAt.IsZero() {
		f.slowToRecall.Store(time.Since(o.recalledAt) >= slowRecallThreshold)
	}
	delete(r.entries, f)
}
