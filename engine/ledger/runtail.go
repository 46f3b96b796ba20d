package ledger

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// runTail holds a window's newest messages as runs, so a batch that is delivered, acknowledged and committed in order
// costs the same whatever its size. These messages are consecutive and on their first attempt. They have positions, but
// no entries until window.at or window.iterLeases needs them.
//
//	head            ringEnd       leaseStart                   tail
//	| ring entries  | unleased    | lease run | lease run | ... |
type runTail struct {
	first Sequence
	count uint64
	// unleased counts the leading messages without a lease. Their state is acking, or waiting before Restore.
	unleased uint64
	state    entryState
	leases   container.Deque[leaseRun]
}

// leaseRun is one lease of messages with consecutive delivery ids.
type leaseRun struct {
	count    uint64
	delivery DeliveryID
	until    time.Duration
}

// ringEnd returns the first position without an entry.
func (w *window) ringEnd() uint64 { return w.tail - w.runs.count }

// leaseStart returns the position of the first lease run.
func (w *window) leaseStart() uint64 { return w.ringEnd() + w.runs.unleased }

// seqAt returns the sequence at pos without expanding a run.
func (w *window) seqAt(pos uint64) Sequence {
	if end := w.ringEnd(); pos >= end {
		return w.runs.first + Sequence(pos-end)
	}
	return w.ringEntry(pos).seq
}

// expandRuns converts the runs that begin at or before pos into ring entries.
func (w *window) expandRuns(pos uint64) {
	for t := &w.runs; t.count > 0 && w.ringEnd() <= pos; {
		r, s, step := leaseRun{count: t.unleased}, t.state, DeliveryID(0)
		if t.unleased == 0 {
			r, s, step = t.leases.Take(), leased, 1
		}
		if r.count == 0 || r.count > t.count {
			panic("ledger: the runs of a window do not add up to its messages")
		}
		w.reserve(int(r.count))
		seq := t.first
		for from, end := w.ringEnd(), w.ringEnd()+r.count; from < end; {
			entries, m, mask := w.blockEntries(from, end)
			for i := range entries {
				entries[i] = entry{seq: seq, delivery: r.delivery, dueAt: r.until, state: s}
				seq, r.delivery = seq+1, r.delivery+step
			}
			if s == leased {
				w.indexLease(from) // the first entry has the lowest delivery id, so it sets the block's bounds
				m.leasedBits |= mask
			}
			from += uint64(len(entries))
		}
		t.first, t.count, t.unleased = seq, t.count-r.count, 0
	}
}

// addRun opens the next r.count fresh messages as leased or, before Restore, as waiting.
func (w *openSet) addRun(s entryState, r leaseRun) {
	t := &w.runs
	if t.first+Sequence(t.count) != w.next { // the new run does not directly follow the existing ones
		w.expandRuns(w.tail)
		t.first = w.next
	}
	if s == leased {
		t.leases.Push(r)
	} else {
		t.unleased, t.state = t.unleased+r.count, s
	}
	t.count, w.tail, w.next = t.count+r.count, w.tail+r.count, w.next+Sequence(r.count)
	w.openCount += int(r.count)
	w.addCount(s, int(r.count))
}

// ack acknowledges up to limit messages of the first lease run, and returns their number.
func (t *runTail) ack(limit uint64) uint64 {
	r := t.leases.Front()
	n := min(limit, r.count)
	r.count, r.delivery = r.count-n, r.delivery+DeliveryID(n)
	if r.count == 0 {
		t.leases.Take()
	}
	t.unleased, t.state = t.unleased+n, acking
	return n
}

// finishRuns removes the unleased messages from first to last at the front of the runs, and returns their number.
func (w *openSet) finishRuns(first, last Sequence) uint64 {
	t := &w.runs
	if t.unleased == 0 || t.first < first || t.first > last {
		return 0
	}
	n := min(t.unleased, uint64(last-t.first)+1)
	t.first, t.count, t.unleased = t.first+Sequence(n), t.count-n, t.unleased-n
	w.tail, w.openCount = w.tail-n, w.openCount-int(n)
	w.addCount(t.state, -int(n))
	return n
}
