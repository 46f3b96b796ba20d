package ledger

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// trailingRanges holds a window's newest messages as runs, which are ranges of consecutive sequences, instead of as one
// entry each. A batch that is delivered, acknowledged and committed in order then costs the same whatever its size. All
// these messages are on their first attempt. They have positions in the window, but get entries only when
// window.entryAt or window.iterLeases needs them.
//
//	head            ringEndPos    firstLeasedRangePos             tail
//	| ring entries  | unleased    | lease run | lease run | ... |
type trailingRanges struct {
	firstSeq     Sequence
	messageCount uint64
	// leadingUnleasedCount is how many messages at the front have no lease. unleasedState is their state: waiting while
	// the log is being replayed, and acking afterwards.
	leadingUnleasedCount uint64
	unleasedState        messageState
	leasedRanges         container.Deque[leasedRange]
}

// leasedRange is a range of consecutive leased messages that have consecutive delivery ids and the same deadline.
type leasedRange struct {
	count         uint64
	firstDelivery DeliveryID
	deadline      time.Duration
}

// ringEndPos returns the position just after the last ring entry. Messages from there on are stored in trailingRanges.
func (w *window) ringEndPos() uint64 { return w.tail - w.trailingRanges.messageCount }

// firstLeasedRangePos returns the window position of the first leased message in trailingRanges.
func (w *window) firstLeasedRangePos() uint64 {
	return w.ringEndPos() + w.trailingRanges.leadingUnleasedCount
}

// seqAt returns the sequence of the message at pos. Unlike entryAt, it never creates ring entries.
func (w *window) seqAt(pos uint64) Sequence {
	if end := w.ringEndPos(); pos >= end {
		return w.trailingRanges.firstSeq + Sequence(pos-end)
	}
	return w.ringEntry(pos).seq
}

// expandRangesToEntries moves messages from trailingRanges into the ring, where each gets its own entry. It converts
// every range that begins at or before position pos.
func (w *window) expandRangesToEntries(pos uint64) {
	for t := &w.trailingRanges; t.messageCount > 0 && w.ringEndPos() <= pos; {
		r, s, step := leasedRange{count: t.leadingUnleasedCount}, t.unleasedState, DeliveryID(0)
		if t.leadingUnleasedCount == 0 {
			r, s, step = t.leasedRanges.Take(), leased, 1
		}
		if r.count == 0 || r.count > t.messageCount {
			panic("ledger: the runs of a window do not add up to its messages")
		}
		w.ensureRingCapacity(int(r.count))
		seq := t.firstSeq
		for from, end := w.ringEndPos(), w.ringEndPos()+r.count; from < end; {
			entries, m, mask := w.leaseBlockEntries(from, end)
			for i := range entries {
				entries[i] = openMessage{seq: seq, deliveryID: r.firstDelivery, dueAt: r.deadline, state: s}
				seq, r.firstDelivery = seq+1, r.firstDelivery+step
			}
			if s == leased {
				w.indexLease(from) // the first entry has the lowest delivery id, so it sets the block's bounds
				m.leasedBits |= mask
			}
			from += uint64(len(entries))
		}
		t.firstSeq, t.messageCount, t.leadingUnleasedCount = seq, t.messageCount-r.count, 0
	}
}

// openFreshRange opens the cursor's next r.count messages, and stores them as one range in trailingRanges. s is their
// state: leased, or waiting while the log is being replayed.
func (w *openSet) openFreshRange(s messageState, r leasedRange) {
	t := &w.trailingRanges
	if t.firstSeq+Sequence(t.messageCount) != w.nextFresh { // the new run does not directly follow the existing ones
		w.expandRangesToEntries(w.tail)
		t.firstSeq = w.nextFresh
	}
	if s == leased {
		t.leasedRanges.Push(r)
	} else {
		t.leadingUnleasedCount, t.unleasedState = t.leadingUnleasedCount+r.count, s
	}
	t.messageCount, w.tail, w.nextFresh = t.messageCount+r.count, w.tail+r.count, w.nextFresh+Sequence(r.count)
	w.openCount += int(r.count)
	w.adjustStateCount(s, int(r.count))
}

// ackFromFirstRange acknowledges messages from the front of the first element of leasedRanges, and returns their
// number. limit is the most messages that it acknowledges.
func (t *trailingRanges) ackFromFirstRange(limit uint64) uint64 {
	r := t.leasedRanges.Front()
	n := min(limit, r.count)
	r.count, r.firstDelivery = r.count-n, r.firstDelivery+DeliveryID(n)
	if r.count == 0 {
		t.leasedRanges.Take()
	}
	t.leadingUnleasedCount, t.unleasedState = t.leadingUnleasedCount+n, acking
	return n
}

// removeUnleasedTrailingPrefix removes messages without a lease from the front of trailingRanges, as long as their
// sequences are between first and last. It returns how many it removed.
func (w *openSet) removeUnleasedTrailingPrefix(first, last Sequence) uint64 {
	t := &w.trailingRanges
	if t.leadingUnleasedCount == 0 || t.firstSeq < first || t.firstSeq > last {
		return 0
	}
	n := min(t.leadingUnleasedCount, uint64(last-t.firstSeq)+1)
	t.firstSeq, t.messageCount, t.leadingUnleasedCount =
		t.firstSeq+Sequence(n), t.messageCount-n, t.leadingUnleasedCount-n
	w.tail, w.openCount = w.tail-n, w.openCount-int(n)
	w.adjustStateCount(t.unleasedState, -int(n))
	return n
}
