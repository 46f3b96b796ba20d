package kafka

import (
	"math"
	"testing"
	"time"
)

const eighthOfCache = sessionCacheSlots/8 - sessionOverheadSlots

// fill opens sessions of a user until one is declined.
func (c *sessionCache) fill(user string) (opened []*cachedSession) {
	for {
		s := c.open(sessionRequestInfo{user: user}, eighthOfCache)
		if s == nil {
			return opened
		}
		c.release(s)
		opened = append(opened, s)
	}
}

func TestSessionCache_UsersShareItsSpace(t *testing.T) {
	var c sessionCache
	got := [...]int{len(c.fill("a")), len(c.fill("b")), len(c.fill("a")), len(c.fill("c"))}
	want := FetchSessionStats{Open: 8, Slots: sessionCacheSlots, Opened: 15, Evicted: 7, Declined: 4}
	if stats := c.currentStats(time.Time{}); got != [...]int{8, 4, 0, 3} || stats != want {
		t.Errorf("the users opened %v sessions: %+v", got, stats)
	}
}

func TestSessionCache_GrowthEvictsOnlyAbandonedSessions(t *testing.T) {
	var c sessionCache
	s := c.fill("")
	c.abandon(s[5].id, 1)
	c.abandon(s[6].id, 7) // the epoch is another connection's
	if !c.grow(s[0], 2*eighthOfCache) || c.byID[s[5].id] != nil {
		t.Error("an abandoned session kept its space")
	}
	if c.grow(s[1], 2*eighthOfCache) || len(c.byID) != 6 {
		t.Errorf("after a session outgrew the cache, %d remain", len(c.byID))
	}
}

func TestSessionCache_Limits(t *testing.T) {
	var c sessionCache
	start := sessionRequestInfo{}
	if c.open(start, maxSessionPartitions+1) != nil || c.open(start, maxSessionPartitions) == nil {
		t.Error("the limit of one session is wrong")
	}
	used := c.fill("")[0]
	used.nextEpoch = math.MaxInt32
	later := sessionRequestInfo{now: start.now.Add(sessionTimeout - 1)}
	if _, code := c.take(later, used.id, math.MaxInt32); code != 0 || used.nextEpoch != 1 {
		t.Errorf("the last epoch got error %d, and %d follows it", code, used.nextEpoch)
	}
	if n := c.currentStats(start.now.Add(sessionTimeout)); n.Open != 1 {
		t.Errorf("when all but one have expired: %+v", n)
	}
	if n := c.currentStats(later.now.Add(sessionTimeout)); n.Slots != 0 || len(c.slotsByUser) != 0 {
		t.Errorf("when all have expired: %+v", n)
	}
}
