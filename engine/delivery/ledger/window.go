package ledger

import (
	"math/bits"
	"time"
)

// messageState is the state of an open message.
type messageState uint8

const (
	done                 messageState = iota // finished; the entry only waits to be removed from the window
	leased                                   // in flight; dueAt is the lease's deadline
	acking                                   // its ACK is queued or proposed
	failing                                  // its FAIL is queued or proposed; dueAt is the time of the retry
	dropping                                 // its DROP or FILTER is queued or proposed
	waiting                                  // in a retry heap until dueAt (0: due at once)
	deferred                                 // not delivered yet; in the deferred heap until its delay ends at dueAt
	keyBlocked                               // waits for an earlier message of its key, or for its key to be read
	addingToSpan                             // delayed, and being moved into a Span by an uncommitted SCHEDULE
	exhausted                                // out of attempts; waits for Cursor.Park or Cursor.Drop
	preparingDeadLetter                      // Cursor.Park has queued its EXHAUSTED, which is not committed yet
	awaitingDeadLetter                       // its EXHAUSTED is committed, so its dead letter may be written
	droppingDeadLettered                     // dead-lettered; its DROP is queued or proposed
)

// awaitsDueTime reports whether a message in state s becomes deliverable as soon as its due time is reached.
func (s messageState) awaitsDueTime() bool { return s == waiting || s == deferred }

// awaitsDelivery reports whether a message in state s is waiting, deferred or keyBlocked: no consumer has it, and no
// outcome is pending.
func (s messageState) awaitsDelivery() bool { return s.awaitsDueTime() || s == keyBlocked }

// openMessage is a window's entry for one open message. While the log is being replayed, dueAt of a waiting or deferred
// message is a wall-clock time in milliseconds. Book.Restore converts it to monotonic time. In the three dead-letter
// states, deliveryID instead holds the deadLetterEnd that was passed to Cursor.Park.
type openMessage struct {
	seq            Sequence
	deliveryID     DeliveryID
	dueAt          time.Duration // the lease's deadline or the due time; see messageState
	delayMs        uint32        // the full length of the retry backoff or of the deferral
	failedAttempts uint16        // committed failed attempts
	state          messageState
	failureReason  Reason
}

// window stores a cursor's open messages in a ring buffer, sorted by sequence. A message that finishes out of order
// keeps its entry, in the state done, until removeFinishedEntries runs.
type window struct {
	ring                []openMessage  // its length is a power of two
	leaseBlocks         []leaseBlock   // one for each leaseBlockSize slots of the ring
	leaseHolders        []uint64       // the member that leases each slot; only for a work queue
	head, tail          uint64         // the first position and one past the last; slot = position % len
	openCount           int            // unfinished messages, including those in trailingRanges
	leaseSearchStartPos uint64         // no entry before this position is leased
	trailingRanges      trailingRanges // the newest messages, which have no entries yet
}

// entryAt returns the entry at pos. If that message is still stored in trailingRanges, entryAt first creates its entry.
// That may reallocate the ring. Positions then stay valid, but entry pointers that were obtained earlier must no longer
// be written through.
func (w *window) entryAt(pos uint64) *openMessage {
	if w.trailingRanges.messageCount > 0 {
		w.expandRangesToEntries(pos)
	}
	return &w.ring[pos&uint64(len(w.ring)-1)]
}

// ringEntry returns the entry at pos, which must be less than ringEndPos. Unlike entryAt, it never creates entries.
func (w *window) ringEntry(pos uint64) *openMessage { return &w.ring[pos&uint64(len(w.ring)-1)] }

// ensureRingCapacity grows the ring, if needed, to hold n more entries.
func (w *window) ensureRingCapacity(n int) {
	if need := int(w.ringEndPos()-w.head) + n; need > len(w.ring) {
		w.resize(max(16, 1<<bits.Len(uint(need-1))))
	}
}

// push appends an entry; its sequence must be the highest.
func (w *window) push(e openMessage) {
	if w.trailingRanges.messageCount > 0 || w.tail-w.head == uint64(len(w.ring)) {
		w.expandRangesToEntries(w.tail)
		w.ensureRingCapacity(1)
	}
	*w.ringEntry(w.tail) = e
	w.tail++
	w.openCount++
}

// find returns the position of seq, or of the first higher one, and whether it was found.
func (w *window) find(seq Sequence) (pos uint64, ok bool) {
	end := w.ringEndPos()
	if t := &w.trailingRanges; t.messageCount > 0 && seq >= t.firstSeq {
		pos = end + min(uint64(seq-t.firstSeq), t.messageCount)
		return pos, pos < w.tail
	}
	if w.head == end {
		return end, false
	}
	front := w.ringEntry(w.head).seq
	if seq < front {
		return w.head, false
	}
	// Usually the sequences in the ring have no gaps, so the distance from the front gives the position.
	lo, hi := w.head, end
	if d := uint64(seq - front); d < hi-lo {
		if w.ringEntry(lo+d).seq == seq {
			return lo + d, true
		}
		hi = lo + d // sequences grow at least as quickly as positions
	}
	for lo < hi {
		mid := lo + (hi-lo)/2
		if w.ringEntry(mid).seq < seq {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo, lo < end && w.ringEntry(lo).seq == seq
}

// findOpen returns the position of seq if it is open.
func (w *window) findOpen(seq Sequence) (pos uint64, ok bool) {
	if pos, ok = w.find(seq); ok {
		ok = w.entryAt(pos).state != done
	}
	return pos, ok
}

// openEntry returns the open entry of seq, or nil.
func (w *window) openEntry(seq Sequence) *openMessage {
	if pos, ok := w.findOpen(seq); ok {
		return w.entryAt(pos)
	}
	return nil
}

// markDone marks the entry at pos as finished. The entry must not be in the lease index (see unindexLease).
func (w *window) markDone(pos uint64) {
	w.ringEntry(pos).state = done
	w.openCount--
}

// removeFinishedEntries removes the finished entries at the front of the ring. If most of the ring's entries are
// finished, it removes all of those. It invalidates pointers to entries, and may change their positions.
func (w *window) removeFinishedEntries() {
	end := w.ringEndPos()
	for w.head != end && w.ringEntry(w.head).state == done {
		w.head++
	}
	w.leaseSearchStartPos = max(w.leaseSearchStartPos, w.head)
	if n := int(end - w.head); n >= 64 && w.openCount-int(w.trailingRanges.messageCount) < n/2 {
		clear(w.leaseBlocks)
		to := w.head
		for p := w.head; p != end; p++ {
			if w.ringEntry(p).state != done {
				w.copyEntry(to, w, p)
				to++
			}
		}
		w.tail -= end - to
	}
}

// shrink frees the ring if it is empty, and makes it smaller if it is large and mostly unused.
func (w *window) shrink() {
	if w.trailingRanges.messageCount == 0 {
		w.trailingRanges = trailingRanges{}
	}
	switch n := int(w.ringEndPos() - w.head); {
	case n == 0:
		w.ring, w.leaseBlocks, w.leaseHolders = nil, nil, nil
	case len(w.ring) > 256 && n < len(w.ring)/8:
		w.resize(len(w.ring) / 4)
	}
}

// resize moves the entries to a ring of n slots, a power of two that is large enough. They keep their positions.
func (w *window) resize(n int) {
	old := *w
	w.ring, w.leaseBlocks, w.leaseHolders = make([]openMessage, n), make([]leaseBlock, max(1, n/leaseBlockSize)), nil
	for p := w.head; p != w.ringEndPos(); p++ {
		w.copyEntry(p, &old, p)
	}
}

// copyEntry copies one entry from the window src into w, together with its lease and lease holder. from is the entry's
// position in src, and pos is its position in w.
func (w *window) copyEntry(pos uint64, src *window, from uint64) {
	e := src.ringEntry(from)
	*w.ringEntry(pos) = *e
	if src.leaseHolders != nil {
		w.setLeaseHolder(pos, src.storedLeaseHolder(from))
	}
	if e.state == leased {
		w.indexLease(pos)
	}
}
