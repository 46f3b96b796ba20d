// Package handshake bounds the CPU time that TLS handshakes take at once.
//
// A handshake computes for a millisecond or more. Thousands of them on as many goroutines fill the scheduler's run
// queues for seconds, so that a leader misses its heartbeats and steps down. A Gate therefore has a few places, and a
// handshake computes only while it holds one. It holds none while it waits for the network.
//
// Each port has a Queue at the gate. A free place is assigned by these rules:
//
//  1. The queues take turns, so a crowd on one port does not starve another port.
//  2. Within a queue, handshakes that have begun go first, so that work already done is not lost to a timeout.
//  3. Then the newest goes first. In order of arrival, a queue longer than the clients' timeout would serve only
//     clients that are about to give up, and none would get in.
//  4. Every fourth of those turns goes to the oldest instead, so a client that keeps waiting is served eventually.
package handshake

import (
	"container/list"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// oldestEvery is how often a queue serves its oldest new handshake instead of its newest.
const oldestEvery = 4

// Shared is the gate of the process's client-facing ports. It leaves half of the processors to other work. It is sized
// before the broker raises GOMAXPROCS, whose default reflects CPU affinity and the cgroup's limit.
var Shared = NewGate(max(runtime.GOMAXPROCS(0)/2, 1))

// Gate bounds the handshakes that compute at once. It is safe for concurrent use.
type Gate struct {
	places int

	mu      sync.Mutex
	free    int      // 0 while anything waits
	ready   []*Queue // the queues that have waiters; the first has the next turn
	waiting int
	waited  time.Duration

	abandoned atomic.Uint64
}

// NewGate returns a gate with the given number of places, which must be positive.
func NewGate(places int) *Gate { return &Gate{places: places, free: places} }

// Stats describes a Gate for monitoring.
type Stats struct {
	Places, Computing, Waiting int
	// Waited is the total of the waits that have ended.
	Waited time.Duration
	// Abandoned counts the connections that were closed, by either side, instead of getting a place, and those
	// whose other side hung up later in the handshake.
	Abandoned uint64
}

// Stats returns the current figures.
func (g *Gate) Stats() Stats {
	g.mu.Lock()
	defer g.mu.Unlock()
	return Stats{
		Places: g.places, Computing: g.places - g.free, Waiting: g.waiting,
		Waited: g.waited, Abandoned: g.abandoned.Load(),
	}
}

// Queue holds the handshakes of one port that wait for a place. It is safe for concurrent use.
type Queue struct {
	gate *Gate

	// Guarded by the gate's lock. Both lists have the oldest *waiter first.
	begun, fresh list.List
	freshTurns   int
}

// NewQueue returns a queue for a port. It needs no cleanup.
func (g *Gate) NewQueue() *Queue { return &Queue{gate: g} }

// waiter is one request for a place.
type waiter struct {
	begun   bool   // the handshake has had a place before
	wake    func() // called under the gate's lock, after granted is set; must not block
	granted atomic.Bool
	element *list.Element
}

// enter takes a free place and returns true. Otherwise it queues w, and leave must follow.
func (q *Queue) enter(w *waiter) bool {
	g := q.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.free > 0 {
		g.free--
		return true
	}
	if q.empty() {
		g.ready = append(g.ready, q)
	}
	w.element = q.listOf(w).PushBack(w)
	g.waiting++
	return false
}

// leave ends the wait of w, and reports whether it has a place. Afterward w.wake is not called.
func (q *Queue) leave(w *waiter, waited time.Duration) bool {
	g := q.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waited += waited
	if w.granted.Load() {
		return true
	}
	q.remove(w)
	if q.empty() {
		g.ready = slices.DeleteFunc(g.ready, func(other *Queue) bool { return other == q })
	}
	return false
}

// release passes a place to the next waiter, or frees it.
func (g *Gate) release() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.ready) == 0 {
		g.free++
		return
	}
	q := g.ready[0]
	g.ready = slices.Delete(g.ready, 0, 1)
	w := q.next()
	q.remove(w)
	if !q.empty() {
		g.ready = append(g.ready, q)
	}
	w.granted.Store(true)
	w.wake()
}

// next chooses the waiter for this turn. The queue must not be empty.
func (q *Queue) next() *waiter {
	if q.begun.Len() > 0 {
		return q.begun.Front().Value.(*waiter)
	}
	q.freshTurns++
	if q.freshTurns%oldestEvery == 0 {
		return q.fresh.Front().Value.(*waiter)
	}
	return q.fresh.Back().Value.(*waiter)
}

func (q *Queue) remove(w *waiter) {
	q.listOf(w).Remove(w.element)
	q.gate.waiting--
}

func (q *Queue) listOf(w *waiter) *list.List {
	if w.begun {
		return &q.begun
	}
	return &q.fresh
}

func (q *Queue) empty() bool { return q.begun.Len() == 0 && q.fresh.Len() == 0 }
