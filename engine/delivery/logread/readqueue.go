package logread

import (
	"cmp"
	"errors"

	"github.com/mortarmq/mortarmq/engine/delivery/topicqueue"
	"github.com/mortarmq/mortarmq/wal"
)

// defaultMaxReads is how many reads a Store submits at once. It is somewhat more than wal.Store runs at once, so that
// the disk stays busy while the delivery loop handles results.
const defaultMaxReads = 24

// readQueue holds the reads that wait for a slot. wal.Store serves reads in the order of their arrival, so a crowd has
// to wait here, where topics take turns.
type readQueue struct {
	waiting     topicqueue.Queue[*pendingRead]
	activeCount int
}

func (q *readQueue) add(r *pendingRead) { q.waiting.Push(r.partition.Stream.Topic, r) }

// takeNext gives a slot to the read whose turn it is. It returns nil if none waits, or limit reads are active. A limit
// of 0 means defaultMaxReads.
func (q *readQueue) takeNext(limit int) *pendingRead {
	if q.waiting.Len() == 0 || q.activeCount >= cmp.Or(limit, defaultMaxReads) {
		return nil
	}
	r, light := q.waiting.Pop()
	r.hasSlot, r.req.Bulk = true, !light
	q.activeCount++
	return r
}

// finish frees the slot of r, if it has one, and charges the result to its topic.
func (q *readQueue) finish(r *pendingRead) {
	if !r.hasSlot {
		return
	}
	q.activeCount--
	switch req, topic := &r.req, r.partition.Stream.Topic; {
	case req.Chunk != nil:
		q.waiting.Charge(topic, len(req.Chunk.Bytes()))
	case req.File != nil:
		q.waiting.Charge(topic, int(req.File.Length))
	case req.Bulk && errors.Is(req.Err, wal.ErrNoMemory):
		// The topic stays busy. Otherwise being refused would give it access to the reserve.
	default:
		q.waiting.Charge(topic, 0)
	}
}
