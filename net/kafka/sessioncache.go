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
	// sessionCacheSlots is the capacity of a listener's session cache. Each partition of a session takes one slot,
	// which stands for sessionSlotBytes of memory. Each session takes another sessionOverheadSlots slots for itself.
	sessionCacheSlots    = 1 << 17
	sessionOverheadSlots = 16
	// maxSessionPartitions bounds the partitions of one session. It is about as many as one request can name.
	maxSessionPartitions = 1 << 15
	// sessionTimeout is how long an unused session is kept.
	sessionTimeout = idleTimeout
)

// sessionCache holds the fetch sessions of a listener. Any goroutine may use it.
//
// Sessions are neither stored nor replicated, because losing one only costs its consumer one full Fetch request.
type sessionCache struct {
	mu          sync.Mutex
	byID        map[int32]*cachedSession
	lru         list.List // of *cachedSession, the least recently used first
	slotsByUser map[string]int
	// usedSlotCount is the sum of slotsByUser.
	usedSlotCount int
	stats         FetchSessionStats
	// memory is charged for the used slots, if it has an account. The slots are the limit, so it may overdraw.
	memory reservation
}

// cachedSession is a fetchSession with its entry in the cache.
type cachedSession struct {
	fetchSession
	id           int32
	user         string
	usesTopicIDs bool

	// The cache's lock guards the fields below.
	lruElement *list.Element // nil once the session is removed from the cache
	nextEpoch  int32
	slotCount  int
	usedAt     time.Time
	// inUse is set while a request has taken the session. abandoned is set if the session's connection has ended or has
	// switched to another session.
	inUse, abandoned bool
}

// sessionRequestInfo describes the request that opens or takes a session.
type sessionRequestInfo struct {
	user         string
	usesTopicIDs bool
	now          time.Time
}

// open creates a session that is already taken by the calling request. It returns nil if the cache has no space for it.
func (c *sessionCache) open(by sessionRequestInfo, partitions int) *cachedSession {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID == nil {
		c.byID, c.slotsByUser = map[int32]*cachedSession{}, map[string]int{}
	}
	c.expire(by.now)
	s := &cachedSession{user: by.user, usesTopicIDs: by.usesTopicIDs, nextEpoch: 1, usedAt: by.now, inUse: true}
	if !c.reserve(s, partitions) {
		c.stats.Declined++
		return nil
	}
	// Ids are random. After a restart, a counter would reuse ids that consumers still hold.
	for s.id == 0 || c.byID[s.id] != nil {
		s.id = rand.Int32()
	}
	c.byID[s.id], s.lruElement = s, c.lru.PushBack(s)
	c.stats.Opened++
	return s
}

// take marks the session of an incremental Fetch as in use and returns it, or returns the error code. Another user's
// session counts as not found.
func (c *sessionCache) take(by sessionRequestInfo, id, epoch int32) (*cachedSession, int16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(by.now)
	s := c.byID[id]
	switch {
	case s == nil || s.user != by.user:
		return nil, api.ErrFetchSessionIDNotFound
	case s.nextEpoch != epoch || s.inUse:
		return nil, api.ErrInvalidFetchSessionEpoch
	case s.usesTopicIDs != by.usesTopicIDs:
		return nil, api.ErrFetchSessionTopicIDError
	}
	s.nextEpoch = epochAfter(epoch)
	s.usedAt, s.inUse, s.abandoned = by.now, true, false
	c.lru.MoveToBack(s.lruElement)
	c.stats.Incremental++
	return s, 0
}

func epochAfter(epoch int32) int32 { return epoch%math.MaxInt32 + 1 }

// grow reserves enough slots for a session that is in use to hold the given number of partitions. If it returns false,
// the session has been removed from the cache.
func (c *sessionCache) grow(s *cachedSession, partitions int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.lruElement != nil && !c.reserve(s, partitions) {
		c.evict(s)
	}
	return s.lruElement != nil
}

// release marks s as no longer in use, so that the next request can take it.
func (c *sessionCache) release(s *cachedSession) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.inUse = false
}

// close removes a session if it belongs to user. A request that has already taken the session still finishes.
func (c *sessionCache) close(user string, id int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.byID[id]; s != nil && s.user == user {
		c.remove(s)
	}
}

// abandon marks a session to be evicted first when space is needed. It does nothing if the session's next epoch is no
// longer nextEpoch, which means that another connection has continued it.
func (c *sessionCache) abandon(id, nextEpoch int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.byID[id]; s != nil && s.nextEpoch == nextEpoch {
		s.abandoned = true
	}
}

// reserve gives s enough slots for the given number of partitions, and evicts other sessions if necessary. It reports
// whether it succeeded.
func (c *sessionCache) reserve(s *cachedSession, partitions int) bool {
	more := partitions + sessionOverheadSlots - s.slotCount
	if more <= 0 {
		return true
	}
	abandoned := func(other *cachedSession) bool { return other.abandoned }
	// Sessions of a user with more slots may be evicted, so that no user can fill the cache and keep others out. That
	// user must be left with at least as many slots as s's user will have, so two users never evict each other in turn.
	overShare := func(other *cachedSession) bool {
		return c.slotsByUser[other.user]-other.slotCount >= c.slotsByUser[s.user]+more
	}
	if partitions > maxSessionPartitions || (!c.evictUntilFree(more, abandoned) && !c.evictUntilFree(more, overShare)) {
		return false
	}
	s.slotCount += more
	c.addUsedSlots(more)
	c.slotsByUser[s.user] += more
	return true
}

// evictUntilFree evicts eligible sessions, the least recently used first, until the given number of slots is free. It
// reports whether it succeeded.
func (c *sessionCache) evictUntilFree(slots int, eligible func(*cachedSession) bool) bool {
	for next := c.lru.Front(); next != nil && c.usedSlotCount+slots > sessionCacheSlots; {
		s := next.Value.(*cachedSession)
		next = next.Next()
		if eligible(s) {
			c.evict(s)
		}
	}
	return c.usedSlotCount+slots <= sessionCacheSlots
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
	c.addUsedSlots(-s.slotCount)
	c.slotsByUser[s.user] -= s.slotCount
	if c.slotsByUser[s.user] == 0 {
		delete(c.slotsByUser, s.user)
	}
}

func (c *sessionCache) addUsedSlots(n int) {
	c.usedSlotCount += n
	if c.memory.account != nil {
		c.memory.settle(c.usedSlotCount * sessionSlotBytes)
	}
}

// closeAll removes every session.
func (c *sessionCache) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.byID {
		c.remove(s)
	}
}

// currentStats returns the counts, after removing the sessions that have expired.
func (c *sessionCache) currentStats(now time.Time) FetchSessionStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(now)
	stats := c.stats
	stats.Open, stats.Slots = int64(len(c.byID)), int64(c.usedSlotCount)
	return stats
}
