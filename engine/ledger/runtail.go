package ledger

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// trailingRuns holds a window's newest messages as runs, which are ranges of consecutive sequences, instead of as one
// entry each. A batch that is delivered, acknowledged and committed in order then costs the same whatever its size. All
// these messages are on their first attempt. They have positions in the window, but get entries only when
// window.entryAt or window.iterLeases needs them.
//
//	head            ringEndPos    firstLeaseRunPos             tail
//	| ring entries  | unleased    | lease run | lease run | ... |
type trailingRuns struct {
	firstSeq     Sequence
	messageCount uint64
	// leadingUnleasedCount is how many messages at the front have no lease. unleasedState is their state: waiting while
	// the log is being replayed, and acking afterwards.
	leadingUnleasedCount uint64
	unleasedState        messageState
	leaseRuns            container.Deque[leaseRun]
}

// leaseRun is a range of consecutive leased messages that have consecutive delivery ids and the same deadline.
type leaseRun struct {
	count         uint64
	firstDelivery DeliveryID
	deadline      time.Duration
}

// ringEndPos returns the position just after the last ring entry. Messages from there on are stored in trailingRuns.
func (w *window) ringEndPos() uint64 { return w.tail - w.trailingRuns.messageCount }

// firstLeaseRunPos returns the window position of the first leased message in trailingRuns.
func (w *window) firstLeaseRunPos() uint64 {
	return w.ringEndPos() + w.trailingRuns.leadingUnleasedCount
}

// seqAt returns the sequence of the message at pos. Unlike entryAt, it never creates ring entries.
func (w *window) seqAt(pos uint64) Sequence {
	if end := w.ringEndPos(); pos >= end {
		return w.trailingRuns.firstSeq + Sequence(pos-end)
	}
	return w.ringEntry(pos).seq
}

// expandRunsToEntries moves messages from trailingRuns into the ring, where each gets its own entry. It converts every
// range that begins at or before position pos.
func (w *window) expandRunsToEntries(pos uint64) {
	for t := &w.trailingRuns; t.messageCount > 0 && w.ringEndPos() <= pos; {
		r, s, step := leaseRun{count: t.leadingUnleasedCount}, t.unleasedState, DeliveryID(0)
		if t.leadingUnleasedCount == 0 {
			r, s, step = t.leaseRuns.Take(), leased, 1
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

// openFreshRun opens the cursor's next r.count messages, and stores them as one range in trailingRuns. s is their
// state: leased, or waiting while the log is being replayed.
func (w *openSet) openFreshRun(s messageState, r leaseRun) {
	t := &w.trailingRuns
	if t.firstSeq+Sequence(t.messageCount) != w.nextFresh { // the new run does not directly follow the existing ones
		w.expandRunsToEntries(w.tail)
		t.firstSeq = w.nextFresh
	}
	if s == leased {
		t.leaseRuns.Push(r)
	} else {
		t.leadingUnleasedCount, t.unleasedState = t.leadingUnleasedCount+r.count, s
	}
	t.messageCount, w.tail, w.nextFresh = t.messageCount+r.count, w.tail+r.count, w.nextFresh+Sequence(r.count)
	w.openCount += int(r.count)
	w.adjustStateCount(s, int(r.count))
}

// ackFromFirstLeaseRun acknowledges messages from the front of the first element of leaseRuns, and returns their
// number. limit is the most messages that it acknowledges.
func (t *trailingRuns) ackFromFirstLeaseRun(limit uint64) uint64 {
	r := t.leaseRuns.Front()
	n := min(limit, r.count)
	r.count, r.firstDelivery = r.count-n, r.firstDelivery+DeliveryID(n)
	if r.count == 0 {
		t.leaseRuns.Take()
	}
	t.leadingUnleasedCount, t.unleasedState = t.leadingUnleasedCount+n, acking
	return n
}

// removeUnleasedRunPrefix removes messages without a lease from the front of trailingRuns, as long as their sequences
// are between first and last. It returns how many it removed.
func (w *openSet) removeUnleasedRunPrefix(first, last Sequence) uint64 {
	t := &w.trailingRuns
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
