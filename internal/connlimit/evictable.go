// Package connlimit keeps one peer from using up a listener's connections or request slots.
//
// A listener at its limit cannot simply refuse new connections: whoever fills it first, without any credentials, would
// lock out everybody else. It closes a connection that has not proved itself instead.
package connlimit

import (
	"io"
	"net/netip"
	"sync"
	"time"
)

const (
	// Grace is how long a new connection is safe from eviction. Without it, a burst of connections could push one out
	// before its first bytes were read.
	Grace = 50 * time.Millisecond
	// stalledAfter is the age at which a connection is no longer presumed to be in the middle of its login.
	stalledAfter = time.Second
)

// Evictable is a set of connections that may be closed to make space for new ones. The zero value is empty. It is safe
// for concurrent use.
type Evictable struct {
	mu sync.Mutex
	// waiting has the connections that wait for the broker, and active those that the broker waits for.
	active, waiting bySource
}

// Add adds a new connection from remote, which is host:port. conn must be comparable.
func (e *Evictable) Add(conn io.Closer, remote string) { e.add(conn, sourceOf(remote), time.Now()) }

func (e *Evictable) add(conn io.Closer, source netip.Prefix, opened time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.remove(conn)
	e.active.add(&entry{conn: conn, source: source, since: opened})
}

// SetWaiting says whether conn waits for the broker to compute its handshake. The wait is not held against it: after
// that it counts as new. SetWaiting does nothing if conn is not in the set.
func (e *Evictable) SetWaiting(conn io.Closer, waiting bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	from, to := &e.waiting, &e.active
	if waiting {
		from, to = to, from
	}
	if moved := from.remove(conn); moved != nil {
		moved.since = time.Now()
		to.add(moved)
	}
}

// Remove takes out a connection that has authenticated or closed. It does nothing if conn is not in the set.
func (e *Evictable) Remove(conn io.Closer) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.remove(conn)
}

func (e *Evictable) remove(conn io.Closer) {
	e.active.remove(conn)
	e.waiting.remove(conn)
}

// Len returns the number of connections in the set.
func (e *Evictable) Len() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.active.len() + e.waiting.len()
}

// Evict makes space in a full listener, and reports whether it could. It closes the oldest connection of the source
// that has the most. If that connection is younger than Grace, Evict waits. Meanwhile new connections queue in the
// kernel.
//
// A waiting connection is the last resort, when such connections fill most of the set and the other candidate is not
// stalled. Sparing it would close a login that is about to succeed, or let a crowd lock out health probes.
func (e *Evictable) Evict() bool {
	return e.evict(func() *entry {
		victim := e.active.victim()
		if e.waiting.len() > e.active.len() && (victim == nil || time.Since(victim.since) < stalledAfter) {
			return e.waiting.victim()
		}
		return victim
	})
}

// Trim is Evict for a limit on the connections that are not waiting. It closes one of those if there are more than
// limit.
func (e *Evictable) Trim(limit int) {
	e.evict(func() *entry {
		if e.active.len() <= limit {
			return nil
		}
		return e.active.victim()
	})
}

// evict closes the connection that choose returns, if any. It calls choose under the lock.
func (e *Evictable) evict(choose func() *entry) bool {
	for {
		conn, wait := e.takeVictim(choose)
		if wait <= 0 {
			if conn != nil {
				_ = conn.Close() // it is unusable whatever Close returns
			}
			return conn != nil
		}
		time.Sleep(wait)
	}
}

// takeVictim removes and returns the connection to evict, or returns how long it is still safe.
func (e *Evictable) takeVictim(choose func() *entry) (conn io.Closer, wait time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	victim := choose()
	if victim == nil {
		return nil, 0
	}
	if wait = Grace - time.Since(victim.since); wait > 0 {
		return nil, wait
	}
	e.remove(victim.conn)
	return victim.conn, 0
}
