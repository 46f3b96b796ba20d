package ledger

import "time"

// DefaultMaxOpen is the default limit on the open messages of all cursors together.
const DefaultMaxOpen = 4 << 20

// guaranteedOpenPerCursor is how many messages a cursor may have open even if the limit that all cursors share (Room)
// is reached. It keeps other cursors from starving this one.
const guaranteedOpenPerCursor = 16

// Room limits the total number of open messages, and thereby the ledger's memory. The limit covers all cursors of the
// books that share the Room. A Room has two quotas of the same size: one for deferred messages, and one for all others.
//
// A cursor may open a fresh message only while its own count in the quota is below the quota's free capacity, or below
// guaranteedOpenPerCursor. Some capacity therefore always remains for one more cursor, however many cursors are at
// their limit. (These are the dynamic thresholds of Choudhury and Hahne, IEEE/ACM Transactions on Networking 6(2),
// 1998, with a factor of 1.)
//
// A Room belongs to the goroutine of its books.
type Room struct{ nonDeferredQuota, deferredQuota openQuota }

// openQuota counts and limits one kind of open messages.
type openQuota struct {
	maxOpenCount, openCount int
	waitingCursors          cursorHeap // cursors that wait for capacity to open their next message
}

// NewRoom returns a Room that allows limit deferred messages, and as many other open messages. Recovery keeps all open
// messages, even beyond the limit.
func NewRoom(limit int) *Room {
	return &Room{openQuota{maxOpenCount: limit, waitingCursors: cursorHeap{kind: byNonDeferredCount}},
		openQuota{maxOpenCount: limit, waitingCursors: cursorHeap{kind: byDeferredCount}}}
}

// Open is the number of messages that are open now.
func (r *Room) Open() int { return r.nonDeferredQuota.openCount + r.deferredQuota.openCount }

// quotaFor returns the quota that open messages in state s count toward.
func (r *Room) quotaFor(s messageState) *openQuota {
	if s == deferred {
		return &r.deferredQuota
	}
	return &r.nonDeferredQuota
}

// canWakeWaiter reports whether a cursor still waits although there is capacity for it. That happens when more cursors
// wait than one call of wakeWaiters wakes.
func (r *Room) canWakeWaiter() bool {
	return r.nonDeferredQuota.canWakeWaiter() || r.deferredQuota.canWakeWaiter()
}

// wakeWaiters adds waiting cursors to fx.Ready, as far as the free capacity of each quota allows.
func (r *Room) wakeWaiters(fx *Effects) {
	r.nonDeferredQuota.wakeWaiters(fx)
	r.deferredQuota.wakeWaiters(fx)
}

// cursorLimit returns how many messages one cursor may have open in this quota at present. n is the cursor's own limit,
// which the result never exceeds.
func (q *openQuota) cursorLimit(n int) int {
	return min(n, max(guaranteedOpenPerCursor, q.maxOpenCount-q.openCount))
}

// addWaiter registers c, which has count messages in this quota, to be woken when it may open more.
func (q *openQuota) addWaiter(c *Cursor, count int) {
	q.waitingCursors.setOrRemove(c, time.Duration(count))
}

func (q *openQuota) canWakeWaiter() bool {
	return int(q.waitingCursors.minKey()) < max(guaranteedOpenPerCursor, q.maxOpenCount-q.openCount)
}

// wakeWaiters adds waiting cursors to fx.Ready until the free capacity is used up, assuming that each cursor will open
// one message. The cursors with the fewest open messages come first.
func (q *openQuota) wakeWaiters(fx *Effects) {
	for left := q.maxOpenCount - q.openCount; int(q.waitingCursors.minKey()) <
		max(guaranteedOpenPerCursor, left); left-- {
		c := q.waitingCursors.items[0].cursor
		q.waitingCursors.setOrRemove(c, never)
		fx.markReady(c)
	}
}
