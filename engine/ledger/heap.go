package ledger

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// retry is a message that waits for its next attempt.
type retry struct {
	at  time.Duration
	seq Sequence
}

func (r retry) Before(o retry) bool { return r.at < o.at || r.at == o.at && r.seq < o.seq }
func (retry) Moved(int)             {}

// retryHeap is a binary heap of retries: the earliest first, of equally early ones the lowest sequence. A message that
// ends in another way leaves its retry behind, see retries.firstOf.
type retryHeap = container.Heap[retry]

// agenda names an order in which a cursor can be.
type agenda uint8

const (
	byWake     agenda = iota // by when Tick has to look at it, on the book's clock
	byDelay                  // by when its next deferred message is due, in real time
	byHanded                 // by how many messages of it were handed out, while it waits for room for more
	byDeferred               // the same of deferred ones
	agendas
)

// place is where a cursor is in an order.
type place struct {
	key   time.Duration // or a number of messages
	index int           // + 1; 0: it isn't there
}

// order is a binary heap of cursors, the one with the least key first; a cursor knows its place.
type order struct {
	of   agenda
	list container.Heap[placed]
}

// placed is a cursor with its place in one order.
type placed struct {
	cursor *Cursor
	*place
}

func (p placed) Before(o placed) bool { return p.key < o.key }
func (p placed) Moved(index int)      { p.index = index }

// first returns the least key, never if the order is empty.
func (o *order) first() time.Duration {
	if len(o.list) == 0 {
		return never
	}
	return o.list[0].key
}

// set moves c to its new key; never takes it out.
func (o *order) set(c *Cursor, key time.Duration) {
	p := &c.places[o.of]
	switch {
	case key == never && p.index == 0, key == p.key && p.index > 0:
	case key == never:
		o.list.Remove(p.index - 1)
		*p = place{}
	case p.index == 0:
		p.key = key
		o.list.Push(placed{c, p})
	default:
		p.key = key
		o.list.Fix(p.index - 1)
	}
}

// advance moves c to a key that is less than its present one; another one changes nothing.
func (o *order) advance(c *Cursor, key time.Duration) {
	if p := c.places[o.of]; p.index == 0 || key < p.key {
		o.set(c, key)
	}
}
