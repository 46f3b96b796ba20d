package ledger

import "time"

// DefaultMaxOpen is the number of messages that may be open in all cursors together, unless the host says otherwise.
const DefaultMaxOpen = 4 << 20

// openShare is how many messages a cursor may have open in any case: others that hold on to all of the room must not bring it to a
// standstill.
const openShare = 16

// Room bounds the messages that are open in all the cursors of the books that share it, and with them the ledger's memory:
// those that were handed out, and as many again that are deferred. Of each kind a cursor gets a fresh message only while it has
// fewer than there is room left for, or fewer than openShare: however many cursors have all they may, there is as much left for
// the next one. (The dynamic thresholds of Choudhury and Hahne, IEEE/ACM Transactions on Networking 6(2), 1998, with a factor of
// 1.) It belongs to the goroutine of its books.
type Room struct{ handed, deferred quota }

// quota is for one kind of open messages.
type quota struct {
	most, open int
	waiting    order // the cursors that had a fresh message to offer and no room for it
}

// NewRoom makes room for a number of open messages; what recovery finds open beyond it stays.
func NewRoom(most int) *Room {
	return &Room{quota{most: most, waiting: order{of: byHanded}}, quota{most: most, waiting: order{of: byDeferred}}}
}

// Open is the number of messages that are open now.
func (r *Room) Open() int { return r.handed.open + r.deferred.open }

// of returns where open messages in state s count.
func (r *Room) of(s state) *quota {
	if s == deferred {
		return &r.deferred
	}
	return &r.handed
}

// wanted tells whether there is room that cursors wait for: more of them wait than could be offered it at once.
func (r *Room) wanted() bool { return r.handed.wanted() || r.deferred.wanted() }

// offer reports as many of the waiting cursors as there is room for.
func (r *Room) offer(fx *Effects) {
	r.handed.offer(fx)
	r.deferred.offer(fx)
}

// share returns how many of such messages a cursor may have that may have n as long as there is room.
func (q *quota) share(n int) int { return min(n, max(openShare, q.most-q.open)) }

// wait has the cursor, which has a number of such messages, reported as ready when there is room for more.
func (q *quota) wait(c *Cursor, has int) { q.waiting.set(c, time.Duration(has)) }

func (q *quota) wanted() bool { return int(q.waiting.first()) < max(openShare, q.most-q.open) }

// offer reports as many of the waiting cursors as there is room for if each takes one message. Who has fewest comes first.
func (q *quota) offer(fx *Effects) {
	for left := q.most - q.open; int(q.waiting.first()) < max(openShare, left); left-- {
		c := q.waiting.list[0].cursor
		q.waiting.set(c, never)
		fx.ready(c)
	}
}
