package groups

import (
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// lookupLifetime is how long a lookup waits for its Fetch at least. It is dropped within twice that time.
	lookupLifetime = 15 * time.Second
	// maxLookups bounds the waiting lookups, at about 200 bytes each.
	maxLookups = 1 << 15
	// maxLookupEntries bounds the groups and the offsets of one lookup.
	maxLookupEntries = 8
	// maxLookupNameBytes bounds the names of the groups in all lookups.
	maxLookupNameBytes = 4 << 20
)

// Lookups finds out where consumers begin to read. Its methods are safe for concurrent use.
//
// A Fetch does not name its group. But a consumer first asks for the group's offset, then asks ListOffsets if there is
// none, and then fetches from the result. Lookups links the three requests by the client's address and id, because they
// use different connections. Tools that watch lag send the first two as well, so only the Fetch counts.
type Lookups struct {
	// found is called, without mu, when a consumer of a group has begun to read.
	found func(group string, p partition, offset int64)
	seed  maphash.Seed
	// count is the number of lookups. It changes only under mu.
	count atomic.Int32

	mu        sync.RWMutex
	byClient  map[clientKey]map[partition]*lookup
	nameBytes int
}

// clientKey holds hashes, since a client id can be long.
type clientKey struct{ host, id uint64 }

// lookup is a client's search for its position in one partition. Several consumers may look like one client.
type lookup struct {
	groups []askedGroup
	// offsets has the positions that the client has been told.
	offsets   []int64
	startedAt time.Time
}

// askedGroup is a group whose offset a client has asked for. closed is the Done channel of that connection.
type askedGroup struct {
	name   string
	closed <-chan struct{}
}

// hasLeft reports whether the client has disconnected, as a tool does. A consumer stays connected to its coordinator.
func (g askedGroup) hasLeft() bool {
	select {
	case <-g.closed:
		return true
	default:
		return false
	}
}

func newLookups(found func(group string, p partition, offset int64)) *Lookups {
	return &Lookups{found: found, seed: maphash.MakeSeed(), byClient: map[clientKey]map[partition]*lookup{}}
}

func (l *Lookups) keyOf(c *api.Call) clientKey {
	return clientKey{maphash.String(l.seed, c.Host), maphash.String(l.seed, c.ClientID)}
}

// begin records that a client has asked for a group's offset. committed is negative if there is none.
func (l *Lookups) begin(c *api.Call, group string, p partition, committed int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	client := l.keyOf(c)
	pending := l.byClient[client][p]
	if pending == nil {
		if l.count.Load() >= maxLookups {
			return
		}
		if l.byClient[client] == nil {
			l.byClient[client] = map[partition]*lookup{}
		}
		pending = &lookup{}
		l.byClient[client][p] = pending
		l.count.Add(1)
	}
	pending.startedAt = time.Now()
	if i := slices.IndexFunc(pending.groups, func(g askedGroup) bool { return g.name == group }); i >= 0 {
		pending.groups[i].closed = c.Context.Done()
	} else if len(pending.groups) < maxLookupEntries && l.nameBytes+len(group) <= maxLookupNameBytes {
		pending.groups = append(pending.groups, askedGroup{group, c.Context.Done()})
		l.nameBytes += len(group)
	}
	if committed >= 0 {
		pending.addOffset(committed)
	}
}

func (k *lookup) addOffset(offset int64) {
	if len(k.offsets) == maxLookupEntries {
		k.offsets = slices.Delete(k.offsets, 0, 1)
	}
	k.offsets = append(k.offsets, offset)
}

// isSettledBy reports whether a Fetch from offset shows where all the groups begin. With several groups, it does so
// only if each has been told that offset.
func (k *lookup) isSettledBy(offset int64) bool {
	if len(k.groups) == 1 {
		return slices.Contains(k.offsets, offset)
	}
	return len(k.offsets) >= max(len(k.groups), 1) && slices.Min(k.offsets) == offset && slices.Max(k.offsets) == offset
}

// Awaits reports whether the caller has a lookup. While nobody has one, it costs one atomic load.
func (l *Lookups) Awaits(c *api.Call) bool {
	if l.count.Load() == 0 {
		return false
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.byClient[l.keyOf(c)] != nil
}

// NoteListed records an offset that ListOffsets has returned.
func (l *Lookups) NoteListed(c *api.Call, topic *port.Topic, index int32, offset int64) {
	p, _ := partitionOf(topic, index)
	l.mu.Lock()
	defer l.mu.Unlock()
	if pending := l.byClient[l.keyOf(c)][p]; pending != nil {
		pending.addOffset(offset)
	}
}

// NoteFetch records the offset from which a client fetches.
func (l *Lookups) NoteFetch(c *api.Call, topic *port.Topic, index int32, offset int64) {
	p, _ := partitionOf(topic, index)
	var groups []askedGroup
	l.mu.Lock()
	client := l.keyOf(c)
	if pending := l.byClient[client][p]; pending != nil && pending.isSettledBy(offset) {
		groups = pending.groups
		l.remove(client, p)
	}
	l.mu.Unlock()
	for _, group := range groups {
		if !group.hasLeft() {
			l.found(group.name, p, offset)
		}
	}
}

// remove requires mu.
func (l *Lookups) remove(client clientKey, p partition) {
	l.count.Add(-1)
	for _, g := range l.byClient[client][p].groups {
		l.nameBytes -= len(g.name)
	}
	delete(l.byClient[client], p)
	if len(l.byClient[client]) == 0 {
		delete(l.byClient, client)
	}
}

func (l *Lookups) removeExpired() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for client, lookups := range l.byClient {
		for p, pending := range lookups {
			if time.Since(pending.startedAt) >= lookupLifetime {
				l.remove(client, p)
			}
		}
	}
}

func (co *Coordinator) noteFirstFetch(group string, p partition, offset int64) {
	if t := co.refreshTerm(); t != nil {
		t.noteFirstFetch(group, p, offset)
	}
}

// noteFirstFetch records that a consumer of a group has begun to read a partition.
func (t *leaderTerm) noteFirstFetch(group string, p partition, offset int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.cachedOffsets()
	if o == nil || !t.catalog.usable() {
		return // the lookup can be from an earlier term, and a Fetch must not wait for a load
	}
	if t.hasMembers(group) && !o.starts.expectsFirstFetch(group, p, o.now()) {
		return // no member is about to read, so the requests came from other programs with one address and client id
	}
	o.noteUse(group)
	if !o.hasOffset(group, p) {
		o.starts.noteFirstFetch(group, p, offset, o.now())
	}
	t.storeStarts()
}
