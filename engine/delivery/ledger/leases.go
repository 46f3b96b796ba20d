package ledger

import (
	"math"
	"math/bits"
	"time"
)

// leaseBlockSize is how many ring slots a leaseBlock covers.
const leaseBlockSize = 64

// leaseBlock summarizes the leases in adjacent ring slots, so that a few leases can be found among many open messages
// without visiting each message. The search must be cheap, because a client can trigger it as often as it likes.
type leaseBlock struct {
	leasedBits uint64 // bit i is set if the block's slot i is leased
	// minDelivery and minDeadline are lower bounds of the delivery ids and deadlines of the leased entries.
	// recomputeLeaseBlockBounds makes them exact.
	minDelivery DeliveryID
	minDeadline time.Duration
}

// indexLease adds the entry at pos, whose delivery id and deadline must be set, to its leaseBlock.
func (w *window) indexLease(pos uint64) {
	slot := pos & uint64(len(w.ring)-1)
	e, m := &w.ring[slot], &w.leaseBlocks[slot/leaseBlockSize]
	if m.leasedBits == 0 {
		m.minDelivery, m.minDeadline = e.deliveryID, e.dueAt
	} else {
		m.minDelivery, m.minDeadline = min(m.minDelivery, e.deliveryID), min(m.minDeadline, e.dueAt)
	}
	m.leasedBits |= 1 << (slot % leaseBlockSize)
	w.leaseSearchStartPos = min(w.leaseSearchStartPos, pos)
}

// unindexLease removes the entry at pos from its leaseBlock. The block's bounds stay as they are.
func (w *window) unindexLease(pos uint64) {
	slot := pos & uint64(len(w.ring)-1)
	w.leaseBlocks[slot/leaseBlockSize].leasedBits &^= 1 << (slot % leaseBlockSize)
}

// recomputeLeaseBlockBounds makes the bounds of block i exact.
func (w *window) recomputeLeaseBlockBounds(i uint64) {
	m := &w.leaseBlocks[i]
	m.minDelivery, m.minDeadline = math.MaxUint64, never
	for set := m.leasedBits; set != 0; set &= set - 1 {
		e := &w.ring[i*leaseBlockSize+uint64(bits.TrailingZeros64(set))]
		m.minDelivery, m.minDeadline = min(m.minDelivery, e.deliveryID), min(m.minDeadline, e.dueAt)
	}
}

// earliestLeaseDeadline returns a lower bound of the lease deadlines, or never if nothing is leased.
func (w *window) earliestLeaseDeadline() time.Duration {
	w.expandRangesToEntries(w.tail)
	at := never
	for i := range w.leaseBlocks {
		if m := &w.leaseBlocks[i]; m.leasedBits != 0 {
			at = min(at, m.minDeadline)
		}
	}
	return at
}

// leaseIter iterates over a window's leased entries in sequence order. It returns only entries before position end
// whose delivery id is at most maxDelivery and whose deadline is at most maxDeadline. It takes constant time per result
// and per leaseBlock. It recomputes the bounds of each block that it searches, so that later iterators can skip a block
// without a match. During the iteration, the caller may change only the entry that was just returned.
type leaseIter struct {
	window            *window
	pos, end          uint64
	maxDelivery       DeliveryID
	maxDeadline       time.Duration
	uncheckedSlotBits uint64 // slots of the current block that are still to be checked
	blockStartPos     uint64 // position of the current block's slot 0
}

// iterLeases returns an iterator over the leases before position end. It first gives each message before end its own
// ring entry, if the message is still stored in trailingRanges.
func (w *window) iterLeases(end uint64, delivery DeliveryID, until time.Duration) leaseIter {
	if end > w.ringEndPos() {
		w.expandRangesToEntries(end - 1)
	}
	return w.iterRingLeases(end, delivery, until)
}

// iterRingLeases is like iterLeases, but covers only messages that already have ring entries. end must therefore be at
// most ringEndPos.
func (w *window) iterRingLeases(end uint64, delivery DeliveryID, until time.Duration) leaseIter {
	return leaseIter{window: w, pos: max(w.head, w.leaseSearchStartPos), end: end, maxDelivery: delivery, maxDeadline: until}
}

// iterAllLeases returns an iterator over all leases.
func (w *window) iterAllLeases() leaseIter { return w.iterLeases(w.tail, math.MaxUint64, never) }

func (l *leaseIter) next() (pos uint64, ok bool) {
	w := l.window
	for {
		for l.uncheckedSlotBits != 0 {
			pos := l.blockStartPos + uint64(bits.TrailingZeros64(l.uncheckedSlotBits))
			l.uncheckedSlotBits &= l.uncheckedSlotBits - 1
			if e := w.ringEntry(pos); e.deliveryID <= l.maxDelivery && e.dueAt <= l.maxDeadline {
				return pos, true
			}
		}
		if l.pos >= l.end {
			return 0, false
		}
		slot := l.pos & uint64(len(w.ring)-1)
		first := slot % leaseBlockSize // the block's earlier slots may belong to the other end of the window
		l.blockStartPos = l.pos - first
		l.pos = l.blockStartPos + uint64(min(leaseBlockSize, len(w.ring)))
		i := slot / leaseBlockSize
		m := &w.leaseBlocks[i]
		if m.leasedBits == 0 && l.blockStartPos <= w.leaseSearchStartPos {
			// There is no lease up to here, so later searches can start after this block.
			w.leaseSearchStartPos = max(w.leaseSearchStartPos, l.pos)
		}
		if m.leasedBits == 0 || !l.mayMatch(m) {
			continue
		}
		w.recomputeLeaseBlockBounds(i)
		if !l.mayMatch(&w.leaseBlocks[i]) {
			continue
		}
		l.uncheckedSlotBits = w.leaseBlocks[i].leasedBits >> first << first
		if left := l.end - l.blockStartPos; left < leaseBlockSize {
			l.uncheckedSlotBits &= 1<<left - 1
		}
	}
}

// mayMatch reports whether the block's bounds allow it to contain a lease that the iterator looks for.
func (l *leaseIter) mayMatch(m *leaseBlock) bool {
	return m.minDelivery <= l.maxDelivery && m.minDeadline <= l.maxDeadline
}
