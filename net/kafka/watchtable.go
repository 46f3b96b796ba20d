package kafka

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/budget"
)

// watchTimeout is how long a watch waits before it has to be renewed.
const watchTimeout = 5 * time.Second

// partitionWatch waits in the engine until any of a partition's log offsets changes, and then wakes its connections. It
// is called armed while it waits, and the offsets in its Target are then still current. It is armed only once, and its
// Target never changes.
type partitionWatch struct {
	engine.Watch
	table *watchTable
	// outcome is an engine.WatchOutcome, or 0 while the watch is armed.
	outcome atomic.Uint32

	// The table's lock guards the fields below. They are cleared when the watch ends.
	engine *engine.Engine
	// account belongs to the connection that armed the watch, and is charged watchBytes even if that has closed.
	account *budget.Account
	waiters []chan struct{}
}

// isArmed reports whether w waits in the engine. w may be nil.
func (w *partitionWatch) isArmed() bool { return w.hasOutcome(0) }

// hasOutcome reports whether the outcome of w is o. w may be nil.
func (w *partitionWatch) hasOutcome(o engine.WatchOutcome) bool {
	return w != nil && w.outcome.Load() == uint32(o)
}

func (w *partitionWatch) offsets() logOffsets {
	b := &w.Target.Bounds
	return logOffsets{highWatermark: int64(b.End), lastStable: int64(b.Stable), logStart: int64(b.Oldest) - 1}
}

// WatchDone implements engine.WatchSink.
func (w *partitionWatch) WatchDone(outcome engine.WatchOutcome) {
	for _, wake := range w.table.remove(w, outcome) {
		signal(wake)
	}
}

// watchTable lets the connections of a listener share watches. Consumers that have caught up are all at the same
// position, so the engine usually has one watch for a partition, however many wait for it. Any goroutine may use it.
type watchTable struct {
	// account is charged for the waiters of each watch after the first.
	account *budget.Account

	mu sync.Mutex
	// latest has the watch that was armed last, for as long as it stays armed.
	latest map[watchKey]*partitionWatch
}

// watchKey is a partition and an isolation level.
type watchKey struct {
	incarnation        uint64
	topicID, partition uint16
	uncommitted        bool
}

func watchKeyOf(t *engine.WatchTarget) watchKey {
	return watchKey{t.Incarnation, t.TopicID, t.Partition, t.Uncommitted}
}

func newWatchTable(waiting *budget.Budget) *watchTable {
	return &watchTable{account: waiting.Open(holderName("shared watches")), latest: map[watchKey]*partitionWatch{}}
}

// join returns a watch of target in e that will signal wake, or nil if the budget has no space. If isNew is set, the
// watch was charged to account, and the caller must submit it to e without delay.
func (t *watchTable) join(
	e *engine.Engine, target engine.WatchTarget, wake chan struct{}, account *budget.Account,
) (w *partitionWatch, isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	key := watchKeyOf(&target)
	if w = t.latest[key]; w != nil && w.engine == e && w.Target == target && t.addWaiter(w, wake) {
		return w, false
	}
	if !account.TryTake(watchBytes) {
		return nil, false
	}
	w = &partitionWatch{table: t, engine: e, account: account, waiters: []chan struct{}{wake}}
	w.Watch = engine.Watch{Target: target, Sink: w}
	t.latest[key] = w
	return w, true
}

func (t *watchTable) addWaiter(w *partitionWatch, wake chan struct{}) bool {
	if n := len(w.waiters); n == cap(w.waiters) {
		if !t.account.TryTake(int64(n) * waiterBytes) {
			return false
		}
		w.waiters = append(make([]chan struct{}, 0, 2*n), w.waiters...)
	}
	w.waiters = append(w.waiters, wake)
	return true
}

// remove ends w, and returns the channels to signal.
func (t *watchTable) remove(w *partitionWatch, outcome engine.WatchOutcome) []chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if key := watchKeyOf(&w.Target); t.latest[key] == w {
		delete(t.latest, key)
	}
	waiters := w.waiters
	w.account.Release(watchBytes)
	if cap(waiters) > 1 {
		t.account.Release(int64(cap(waiters)-1) * waiterBytes)
	}
	w.engine, w.account, w.waiters = nil, nil, nil
	w.outcome.Store(uint32(outcome))
	return waiters
}
