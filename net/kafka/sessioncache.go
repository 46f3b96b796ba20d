package kafka

import (
	"container/list"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// sessionSlots is the capacity of a listener's fetch sessions. A slot holds one partition, in under 1 KiB, and each
	// session takes slotsPerSession more.
	sessionSlots    = 1 << 17
	slotsPerSession = 16
	// maxSessionPartitions is about as many as one request can name.
	maxSessionPartitions = 1 << 15
	// sessionTimeout is how long an unused session is kept.
	sessionTimeout = idleTimeout
)

// sessionCache holds the fetch sessions of a listener. Any goroutine may use it.
//
// Losing a session costs its consumer one full request, so none is stored or replicated.
type sessionCache struct {
	mu          sync.Mutex
	byID        map[int32]*cachedSession
	lru         list.List // of *cachedSession, the least recently used first
	slotsByUser map[string]int
	// slots is the sum of slotsByUser.
	slots int
	stats FetchSessionStats
}

// cachedSession is a fetchSession with its entry in the cache.
type cachedSession struct {
	fetchSession
	id       int32
	user     string
	topicIDs bool

	// The cache's lock guards the rest.
	lruElement *list.Element // nil after its removal
	nextEpoch  int32
	slots      int
	usedAt     time.Time
	// inUse is set during a request. abandoned means that its connection has ended or turned to another session.
	inUse, abandoned bool
}

// sessionCaller describes the request that opens or takes a session.
type sessionCaller struct {
	user     string
	topicIDs bool
	now      time.Time
}

// open returns a new session that is already taken, or nil if there is no space for it.
func (c *sessionCache) open(by sessionCaller, partitions int) *cachedSession {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID == nil {
		c.byID, c.slotsByUser = map[int32]*cachedSession{}, map[string]int{}
	}
	c.expire(by.now)
	s := &cachedSession{user: by.user, topicIDs: by.topicIDs, nextEpoch: 1, usedAt: by.now, inUse: true}
	if !c.reserve(s, partitions) {
		c.stats.Declined++
		return nil
	}
	// A counter would give out the ids again that consumers still hold from before a restart.
	for s.id == 0 || c.byID[s.id] != nil {
		s.id = rand.Int32()
	}
	c.byID[s.id], s.lruElement = s, c.lru.PushBack(s)
	c.stats.Opened++
	return s
}

// take returns the session of an incremental request, or the error code. Another user's session counts as not found.
func (c *sessionCache) take(by sessionCaller, id, epoch int32) (*cachedSession, int16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(by.now)
	s := c.byID[id]
	switch {
	case s == nil || s.user != by.user:
		return nil, api.ErrFetchSessionIDNotFound
	case s.nextEpoch != epoch || s.inUse:
		return nil, api.ErrInvalidFetchSessionEpoch
	case s.topicIDs != by.topicIDs:
		return nil, api.ErrFetchSessionTopicIDError
	}
	s.nextEpoch = epochAfter(epoch)
	s.usedAt, s.inUse, s.abandoned = by.now, true, false
	c.lru.MoveToBack(s.lruElement)
	c.stats.Incremental++
	return s, 0
}

func epochAfter(epoch int32) int32 { return epoch%math.MaxInt32 + 1 }

// grow finds space for the partitions that a taken session has now. If it returns false, the session has ended.
func (c *sessionCache) grow(s *cachedSession, partitions int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.lruElement != nil && !c.reserve(s, partitions) {
		c.evict(s)
	}
	return s.lruElement != nil
}

// release ends the request that has taken s.
func (c *sessionCache) release(s *cachedSession) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.inUse = false
}

// close ends a session if it is the user's. A request that has taken it still finishes.
func (c *sessionCache) close(user string, id int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.byID[id]; s != nil && s.user == user {
		c.remove(s)
	}
}

// abandon offers a session for eviction, unless another connection has continued it beyond nextEpoch.
func (c *sessionCache) abandon(id, nextEpoch int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.byID[id]; s != nil && s.nextEpoch == nextEpoch {
		s.abandoned = true
	}
}

// reserve gives s the slots for some partitions, and reports whether it could.
func (c *sessionCache) reserve(s *cachedSession, partitions int) bool {
	more := partitions + slotsPerSession - s.slots
	if more <= 0 {
		return true
	}
	abandoned := func(other *cachedSession) bool { return other.abandoned }
	// No user can keep the others out. The loser keeps at least as much, so the two never evict each other in turn.
	overShare := func(other *cachedSession) bool {
		return c.slotsByUser[other.user]-other.slots >= c.slotsByUser[s.user]+more
	}
	if partitions > maxSessionPartitions || (!c.evictUntilFree(more, abandoned) && !c.evictUntilFree(more, overShare)) {
		return false
	}
	s.slots += more
	c.slots += more
	c.slotsByUser[s.user] += more
	return true
}

// evictUntilFree evicts eligible sessions, the least recently used first, until that many slots are free. It reports
// whether they are.
func (c *sessionCache) evictUntilFree(slots int, eligible func(*cachedSession) bool) bool {
	for next := c.lru.Front(); next != nil && c.slots+slots > sessionSlots; {
		s := next.Value.(*cachedSession)
		next = next.Next()
		if eligible(s) {
			c.evict(s)
		}
	}
	return c.slots+slots <= sessionSlots
}

func (c *sessionCache) expire(now time.Time) {
	for c.lru.Len() > 0 {
		oldest := c.lru.Front().Value.(*cachedSession)
		if now.Sub(oldest.usedAt) < sessionTimeout {
			return
		}
		c.remove(oldest)
	}
}

func (c *sessionCache) evict(s *cachedSession) {
	c.remove(s)
	c.stats.Evicted++
}

func (c *sessionCache) remove(s *cachedSession) {
	delete(c.byID, s.id)
	c.lru.Remove(s.lruElement)
	s.lruElement = nil
	c.slots -= s.slots
	c.slotsByUser[s.user] -= s.slots
	if c.slotsByUser[s.user] == 0 {
		delete(c.slotsByUser, s.user)
	}
}

// currentStats returns the counts, after removing the sessions that have expired.
func (c *sessionCache) currentStats(now time.Time) FetchSessionStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(now)
	stats := c.stats
	stats.Open, stats.Slots = int64(len(c.byID)), int64(c.slots)
	return stats
}
