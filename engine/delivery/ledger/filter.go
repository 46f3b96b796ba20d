package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// FilterRoom returns the largest count that may be passed to Filter for seq, which Peek has just returned.
func (c *Cursor) FilterRoom(seq Sequence) int {
	if seq != c.openSet.nextFresh {
		return 1
	}
	return c.openSet.openableFreshCount(c.lastCommittedSeq) // also for an ordered group: nothing is delivered
}

// Filter skips count messages that the group must not get, for example because of their tags or age. first is the
// message that Peek or the Waitlist has just returned. Filter queues a FILTER item. Messages that are not open yet are
// first opened with a placeholder DELIVER, so the cursor continues without waiting for the commit. If a crash loses the
// FILTER but not the DELIVER, the delivery loop examines the messages again.
func (c *Cursor) Filter(first Sequence, count int, delivery DeliveryID) {
	q := c.ensureEventQueue()
	q.filteredRanges = appendOrExtendRange(q.filteredRanges, seqRange{first, uint32(count)})
	if first != c.openSet.nextFresh {
		pos, blocked := c.openSet.findInState(first, keyBlocked)
		if !blocked {
			pos = c.retries.dequeue(first)
		}
		c.openSet.setState(pos, dropping)
		c.book.cursorsByWakeTime.setOrRemove(c, 0) // the next retry may need a timer
		return
	}
	c.openSet.openWithoutDelivering(q, dropping, count, delivery)
}

const skippedCountRowBytes = 3*2 + 8 + 8

// appendSkippedCounts writes a row for each cursor that has skipped messages, in key order:
//
//	group u16 | topic u16 | partition u16 | member u64 | skipped u64
func (b *Book) appendSkippedCounts(dst []byte) []byte {
	for _, c := range b.Cursors() {
		if c.finishedSinceStart.Skipped == 0 {
			continue
		}
		dst = binary.BigEndian.AppendUint64(appendCursorKey(dst, c.key), c.finishedSinceStart.Skipped)
	}
	return dst
}

func (b *Book) loadSkippedCounts(data []byte) error {
	if len(data)%skippedCountRowBytes != 0 {
		return errors.New("a count of skipped messages is truncated")
	}
	be := binary.BigEndian
	for previous := (*Cursor)(nil); len(data) > 0; data = data[skippedCountRowBytes:] {
		k := decodeCursorKey(data)
		c, skipped := b.Cursor(k), be.Uint64(data[14:])
		if c == nil || (previous != nil && previous.key.Compare(k) >= 0) || skipped == 0 ||
			skipped > uint64(c.openSet.nextFresh) {
			return fmt.Errorf("the count of skipped messages of %s has no cursor, or is out of order or range", k)
		}
		c.finishedSinceStart.Skipped, previous = skipped, c
	}
	return nil
}

// checkCursorTotals checks that each cursor's acknowledged, dropped, skipped and unfinished messages add up to the
// number of messages since its start. It runs after a snapshot's sections are loaded.
func (b *Book) checkCursorTotals() error {
	for _, c := range b.Cursors() {
		s := c.Stats()
		left, ok := uint64(s.Last-s.Start), true
		for _, n := range [...]uint64{s.Acked, s.Dropped, s.Skipped, s.Unsettled} {
			left, ok = left-n, ok && n <= left
		}
		if !ok || left != 0 {
			return fmt.Errorf("%w: snapshot of %s: %d acknowledged, %d dropped, %d skipped and %d unacknowledged do not add up to %d",
				ErrRecord, c.key, s.Acked, s.Dropped, s.Skipped, s.Unsettled, s.Last-s.Start)
		}
	}
	return nil
}
