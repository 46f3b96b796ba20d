// Package connlimit keeps one peer from using up a listener's connections or request slots.
//
// A listener at its limit cannot simply refuse new connections: whoever fills it first, without any credentials, would
// lock out everybody else. It closes a connection that has not proved itself instead.
package connlimit

import (
	"container/list"
	"io"
	"net/netip"
	"sync"
	"time"
)

// Evictable is a set of connections that may be closed to make space for new ones. The zero value is empty. It is safe
// for concurrent use.
type Evictable struct {
	mu       sync.Mutex
	entries  map[io.Closer]*list.Element
	bySource map[netip.Prefix]*list.List // of *entry, oldest first; never empty
	added    uint64
}

type entry struct {
	conn   io.Closer
	source netip.Prefix
	order  uint64
	opened time.Time
}

// sourceOf returns an IPv4 address, or an IPv6 network, because a single host can use all addresses of one.
func sourceOf(remote string) netip.Prefix {
	addrPort, _ := netip.ParseAddrPort(remote) // all other kinds of address count as one source
	addr := addrPort.Addr().Unmap().WithZone("")
	source, _ := addr.Prefix(min(addr.BitLen(), 64))
	return source
}

// Add adds a new connection from remote, which is host:port. conn must be comparable.
func (e *Evictable) Add(conn io.Closer, remote string) { e.add(conn, remote, time.Now()) }

func (e *Evictable) add(conn io.Closer, remote string, opened time.Time) {
	source := sourceOf(remote)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.entries == nil {
		e.entries, e.bySource = map[io.Closer]*list.Element{}, map[netip.Prefix]*list.List{}
	}
	e.remove(conn)
	if e.bySource[source] == nil {
		e.bySource[source] = list.New()
	}
	e.added++
	e.entries[conn] = e.bySource[source].PushBack(&entry{conn, source, e.added, opened})
}

// Remove takes out a connection that has authenticated or closed. It does nothing if conn is not in the set.
func (e *Evictable) Remove(conn io.Closer) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.remove(conn)
}

func (e *Evictable) remove(conn io.Closer) {
	element := e.entries[conn]
	if element == nil {
		return
	}
	delete(e.entries, conn)
	source := element.Value.(*entry).source
	if e.bySource[source].Remove(element); e.bySource[source].Len() == 0 {
		delete(e.bySource, source)
	}
}

// Len returns the number of connections in the set.
func (e *Evictable) Len() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.entries)
}

// Grace is how long a new connection is safe from eviction. Without it, a burst of connections could push one out
// before its first bytes were read.
const Grace = 50 * time.Millisecond

// Evict closes the oldest connection of the source that has the most, and reports whether there was one. If that
// connection is younger than Grace, Evict waits. Meanwhile new connections queue in the kernel.
func (e *Evictable) Evict() bool {
	for {
		conn, wait := e.takeVictim()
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
func (e *Evictable) takeVictim() (conn io.Closer, wait time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var victim *entry
	most := 0
	for _, conns := range e.bySource {
		if oldest := conns.Front().Value.(*entry); conns.Len() > most || conns.Len() == most && oldest.order < victim.order {
			victim, most = oldest, conns.Len()
		}
	}
	if victim == nil {
		return nil, 0
	}
	if wait = Grace - time.Since(victim.opened); wait > 0 {
		return nil, wait
	}
	e.remove(victim.conn)
	return victim.conn, 0
}
