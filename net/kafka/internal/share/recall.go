package share

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/workqueue"
)

const (
	// recallFor is how long a recall outlasts the latest request for it. That bridges the retries of a transfer.
	recallFor = 6 * time.Second
	// remindEvery is how often a recall visits the sessions.
	remindEvery = 20 * time.Millisecond
	// maxRenewingWait is how long a recall waits for a client that renews its locks, since those may never expire. It
	// is below the default timeout of 'mortarmq leader transfer'.
	maxRenewingWait = 8 * time.Second
	// maxStopWait is how long the recall of a node that stops waits for any client.
	maxStopWait = 5 * time.Second
	// slowAfter is the wait after which a feed counts as slow.
	slowAfter = time.Second
)

// recall takes the workers out of the queues with order per key before a planned transfer or a stop. A recalled feed
// gets no more records, and leaves its queue when it holds none.
//
// Their locks cannot move to the next leader as native leases do. Kafka's clients drop the acknowledgements of a former
// leader's records but keep processing them, so that leader could not learn when a key is free. An overdue feed
// therefore detaches its locks as it leaves: each holds its key until it expires, and the record is delivered again.
//
// A recall has two rounds, so that one long job does not stop all queues. In the first, a feed that has left may join
// again. The final round begins when every feed has left once or is overdue, and lets none back in. It is short,
// because the slow feeds have had only one record at a time since the first. A stop has only the final round.
type recall struct {
	log *slog.Logger

	mu                sync.Mutex
	until, remindedAt time.Time
	final, stopping   bool
	feeds             map[*feed]*orderedFeed
}

// orderedFeed is a feed that is in a queue with order per key, or is joining one.
type orderedFeed struct {
	session *session
	// recalledAt is zero if the feed has joined since the round began.
	recalledAt time.Time
	overdue    bool
}

// PrepareTransfer starts or prolongs a recall, and returns nil once it is complete. It does not block.
func (co *Coordinator) PrepareTransfer() error {
	if t := co.current(); t != nil {
		return t.recall.request()
	}
	return nil
}

// PrepareStop recalls the records with order per key permanently, and waits until that is complete or ctx ends.
func (co *Coordinator) PrepareStop(ctx context.Context) {
	if t := co.current(); t != nil {
		t.recall.beginStop()
		for t.recall.request() != nil && pause(ctx, time.Millisecond) {
		}
	}
}

func (r *recall) beginStop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopping, r.final = true, true
	for _, o := range r.feeds {
		o.recalledAt, o.overdue = time.Now(), false
	}
}

// active reports whether a recall is in progress. The caller holds the mutex.
func (r *recall) active(now time.Time) bool { return r.stopping || now.Before(r.until) }

func (r *recall) request() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if !r.active(now) {
		r.final = false
		for f, o := range r.feeds {
			f.slow.Store(false)
			o.recalledAt, o.overdue = now, false
		}
	}
	r.until = now.Add(recallFor)
	awaited := r.advance(now)
	if now.Sub(r.remindedAt) >= remindEvery {
		r.remindedAt = now
		for _, o := range r.feeds {
			if !o.recalledAt.IsZero() {
				o.session.pruneSoon()
			}
		}
	}
	if awaited != nil {
		return fmt.Errorf("member %q of share group %q still holds records with order per key",
			awaited.key.member, awaited.key.group)
	}
	return nil
}

// advance begins the final round if the first is over. It returns a session that the recall waits for, or nil.
func (r *recall) advance(now time.Time) *session {
	if s := r.awaited(now); s != nil || r.final {
		return s
	}
	r.final = true
	for _, o := range r.feeds {
		if o.recalledAt.IsZero() {
			o.recalledAt = now
		}
	}
	return r.awaited(now)
}

// awaited marks the feeds that are overdue, and returns a session that the current round waits for, or nil. The first
// round passes over an overdue feed. The final one waits until it is evicted.
func (r *recall) awaited(now time.Time) (s *session) {
	for f, o := range r.feeds {
		if o.recalledAt.IsZero() {
			continue
		}
		if !o.overdue && r.exceedsWait(f, now.Sub(o.recalledAt)) {
			o.overdue = true
			r.log.Warn("no longer waiting for a share consumer; its records hold their keys until their locks expire",
				logevent.KafkaRecallOverdue.Attr(),
				slog.String("group", o.session.key.group), slog.String("member", o.session.key.member))
		}
		if !o.overdue || r.final {
			s = o.session
		}
	}
	return s
}

func (r *recall) exceedsWait(f *feed, waited time.Duration) bool {
	if r.stopping {
		return waited >= maxStopWait
	}
	return f.renews.Load() && waited >= maxRenewingWait
}

// evicts reports whether a feed must leave its queue although it holds records.
func (r *recall) evicts(f *feed) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.feeds[f]
	return o != nil && o.overdue && r.final && r.active(time.Now())
}

// allowance returns how many records a feed may get in one fetch.
func (r *recall) allowance(f *feed) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch o := r.feeds[f]; {
	case !r.active(time.Now()):
	case r.final || o != nil && !o.recalledAt.IsZero():
		return 0
	case f.slow.Load():
		return 1
	}
	return workqueue.MaxHeld
}

// admit reports whether a feed may join a queue with order per key. If so, it counts until forget.
func (r *recall) admit(f *feed, s *session) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); r.active(now) {
		r.advance(now) // the last feed to leave must not start another job
		if r.final {
			return false
		}
	}
	if r.feeds == nil {
		r.feeds = map[*feed]*orderedFeed{}
	}
	r.feeds[f] = &orderedFeed{session: s}
	return true
}

func (r *recall) forget(f *feed) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if o := r.feeds[f]; o != nil && !o.recalledAt.IsZero() {
		f.slow.Store(time.Since(o.recalledAt) >= slowAfter)
	}
	delete(r.feeds, f)
}
