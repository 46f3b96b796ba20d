package ledger

import (
	"math/bits"
	"time"
)

// state is where an open message stands.
type state uint8

const (
	done       state = iota // the entry is a hole in the window
	leased                  // in flight; at = the lease's deadline
	acking                  // its ACK is queued or proposed
	failing                 // its FAIL is queued or proposed; at = when the retry will be due
	dropping                // its DROP is queued or proposed
	waiting                 // in the retry heap; at = when it is due (0: at once)
	deferred                // the same, but it was never handed out: its time had not come
	behind                  // an earlier message of its key is open, or its key is unknown; at = as for waiting
	scheduling              // fresh and delayed; its SCHEDULE is queued or proposed
	exhausted               // out of attempts, the host decides
	parking                 // its EXHAUSTED is queued or proposed; delivery = the dead-letter topic's end
	parked                  // EXHAUSTED is committed; delivery = the dead-letter topic's end
	burying                 // parked, and its DROP is queued or proposed
)

// waits tells whether a message in that state is offered once it is due.
func (s state) waits() bool { return s == waiting || s == deferred }

// idle tells whether a message in that state is with no consumer and has no change under way.
func (s state) idle() bool { return s.waits() || s == behind }

// entry is an open message. While records are replayed, at of one that waits is its due time on the wall clock in
// milliseconds: only Restore knows the monotonic time that it stands for.
type entry struct {
	seq      Sequence
	delivery DeliveryID
	at       time.Duration
	delayMs  uint32
	failures uint16 // on record
	state    state
	reason   Reason
}

// window is the ring of open messages, sorted by sequence, with holes for those that finished out of order.
type window struct {
	ring       []entry  // its length is a power of two
	marks      []mark   // one for each markPlaces of the ring
	holders    []uint64 // by place of the ring, the member of a lease; nil unless the cursor is shared
	head, tail uint64   // positions count up; position p lies at p % len(ring)
	live       int      // messages that are not done
	first      uint64   // no entry before this position is leased
	runs       runTail  // the newest messages, which have no entries yet
}

// at returns the entry at pos, and expands its run if it has none. That may move the ring: positions stay valid, but
// earlier pointers must no longer be written through.
func (w *window) at(pos uint64) *entry {
	if w.runs.count > 0 {
		w.expand(pos)
	}
	return &w.ring[pos&uint64(len(w.ring)-1)]
}

// slot is at for a position that is in no run.
func (w *window) slot(pos uint64) *entry { return &w.ring[pos&uint64(len(w.ring)-1)] }

// reserve makes room in the ring for n more entries.
func (w *window) reserve(n int) {
	if need := int(w.ringEnd()-w.head) + n; need > len(w.ring) {
		w.resize(max(16, 1<<bits.Len(uint(need-1))))
	}
}

// push appends an entry; its sequence must be the highest.
func (w *window) push(e entry) {
	if w.runs.count > 0 || w.tail-w.head == uint64(len(w.ring)) {
		w.expand(w.tail)
		w.reserve(1)
	}
	*w.slot(w.tail) = e
	w.tail++
	w.live++
}

// find returns the position of seq, or of the first higher one, and whether it was found.
func (w *window) find(seq Sequence) (pos uint64, ok bool) {
	end := w.ringEnd()
	if t := &w.runs; t.count > 0 && seq >= t.first {
		pos = end + min(uint64(seq-t.first), t.count)
		return pos, pos < w.tail
	}
	if w.head == end {
		return end, false
	}
	front := w.slot(w.head).seq
	if seq < front {
		return w.head, false
	}
	// Without finished stretches in between, which is the rule, the distance is the position.
	lo, hi := w.head, end
	if d := uint64(seq - front); d < hi-lo {
		if w.slot(lo+d).seq == seq {
			return lo + d, true
		}
		hi = lo + d // sequences grow at least as quickly as positions
	}
	for lo < hi {
		mid := lo + (hi-lo)/2
		if w.slot(mid).seq < seq {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo, lo < end && w.slot(lo).seq == seq
}

// open returns the position of the open entry of seq, if there is one.
func (w *window) open(seq Sequence) (pos uint64, ok bool) {
	if pos, ok = w.find(seq); ok {
		ok = w.at(pos).state != done
	}
	return pos, ok
}

// get returns the open entry of seq, or nil.
func (w *window) get(seq Sequence) *entry {
	if pos, ok := w.open(seq); ok {
		return w.at(pos)
	}
	return nil
}

// finish marks the entry at pos, which is not leased any more, done.
func (w *window) finish(pos uint64) {
	w.slot(pos).state = done
	w.live--
}

// trim removes the holes at the front, and all of them when they are the majority. No pointer to an entry survives it.
func (w *window) trim() {
	end := w.ringEnd()
	for w.head != end && w.slot(w.head).state == done {
		w.head++
	}
	w.first = max(w.first, w.head)
	if n := int(end - w.head); n >= 64 && w.live-int(w.runs.count) < n/2 {
		clear(w.marks)
		to := w.head
		for p := w.head; p != end; p++ {
			if w.slot(p).state != done {
				w.put(to, w, p)
				to++
			}
		}
		w.tail -= end - to
	}
}

// shrink gives memory back after a burst.
func (w *window) shrink() {
	if w.runs.count == 0 {
		w.runs = runTail{}
	}
	switch n := int(w.ringEnd() - w.head); {
	case n == 0:
		w.ring, w.marks, w.holders = nil, nil, nil
	case len(w.ring) > 256 && n < len(w.ring)/8:
		w.resize(len(w.ring) / 4)
	}
}

// resize moves the entries to a ring of n, a power of two that holds them. They keep their positions.
func (w *window) resize(n int) {
	old := *w
	w.ring, w.marks, w.holders = make([]entry, n), make([]mark, max(1, n/markPlaces)), nil
	for p := w.head; p != w.ringEnd(); p++ {
		w.put(p, &old, p)
	}
}

// put copies the entry at position from of src to a place of the ring.
func (w *window) put(pos uint64, src *window, from uint64) {
	e := src.slot(from)
	*w.slot(pos) = *e
	if src.holders != nil {
		w.hold(pos, src.holder(from))
	}
	if e.state == leased {
		w.lease(pos)
	}
}
