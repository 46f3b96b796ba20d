package ledger

import "time"

// FreshRoom returns how many consecutive messages may be delivered at once, starting at Next. Peek must have just
// returned that first message.
func (c *Cursor) FreshRoom() int {
	if c.openSet.opts.Ordered {
		return 1
	}
	return c.openSet.openableFreshCount(c.lastCommittedSeq)
}

// TakeRun is like Take, for count messages with consecutive sequences and delivery ids. Unless count is 1, it must not
// exceed the result of FreshRoom (for messages that are not open yet) or of FreeRun (for open ones).
func (c *Cursor) TakeRun(first Sequence, count int, delivery DeliveryID, now time.Duration) {
	if first == c.openSet.nextFresh && !c.openSet.opts.Shared &&
		(count > 1 || (count == 1 && c.openSet.trailingRanges.messageCount > 0)) {
		// Store the messages in trailingRanges as one range with one lease, instead of as one entry each. Do so even
		// for a single message if such ranges exist already, because adding an entry would convert all of
		// them to entries.
		until, q := roundUpDeadline(now+c.openSet.opts.Lease), c.ensureEventQueue()
		c.openSet.openFreshRange(leased, leasedRange{uint64(count), delivery, until})
		c.deliveryCount += uint64(count)
		if until < c.nextLeaseExpiry {
			c.nextLeaseExpiry = until
			c.book.cursorsByWakeTime.lowerKey(c, until)
		}
		q.addDeliver(first, delivery, c.openSet.owner)
		q.deliveredRanges[len(q.deliveredRanges)-1].count += uint32(count - 1)
		return
	}
	if first < c.openSet.nextFresh && count > 1 {
		// Cursor.Admit has already opened these messages. Lease all but the last in bulk. The last one goes through
		// Take, which sets the timers.
		c.retries.leaseUnblockedMessages(c.ensureEventQueue(), first, count-1, delivery,
			roundUpDeadline(now+c.openSet.opts.Lease))
		c.deliveryCount += uint64(count - 1)
		c.Take(first+Sequence(count-1), delivery+DeliveryID(count-1), now)
		return
	}
	for i := range count {
		c.Take(first+Sequence(i), delivery+DeliveryID(i), now)
	}
}

// leaseBlockEntries returns the ring entries from position pos up to position end, but stops at the end of the
// leaseBlock that contains pos. It also returns that block, and a mask that selects those entries in the block's
// leasedBits.
func (w *window) leaseBlockEntries(pos, end uint64) (entries []openMessage, m *leaseBlock, mask uint64) {
	slot := pos & uint64(len(w.ring)-1)
	n := min(end-pos, leaseBlockSize-slot%leaseBlockSize, uint64(len(w.ring))-slot)
	return w.ring[slot : slot+n], &w.leaseBlocks[slot/leaseBlockSize], (1<<n - 1) << (slot % leaseBlockSize)
}

// ackLeasedPrefix moves up to count consecutive messages, starting at first, to the state acking. It stops at a message
// that is not leased under the expected delivery id. It returns how many it moved, and the caller must pass that number
// to countAndQueueAcks.
func (w *openSet) ackLeasedPrefix(first Sequence, count int, delivery DeliveryID) (n int) {
	start, ok := w.find(first)
	if !ok || w.opts.Shared {
		return 0
	}
	if start > w.firstLeasedRangePos() { // ranges can only be acknowledged from the front, so use entries
		w.expandRangesToEntries(start - 1)
	}

	for end := min(start+uint64(count), w.ringEndPos()); start+uint64(n) < end; {
		entries, m, _ := w.leaseBlockEntries(start+uint64(n), end)
		i := 0
		for ; i < len(entries); i++ {
			e := &entries[i]
			if e.state != leased || e.seq != first+Sequence(n+i) || e.deliveryID != delivery+DeliveryID(n+i) {
				end = 0
				break
			}
			e.state = acking
		}
		_, _, mask := w.leaseBlockEntries(start+uint64(n), start+uint64(n+i))
		m.leasedBits &^= mask
		n += i
	}
	for t := &w.trailingRanges; n < count &&
		t.leasedRanges.Len() > 0; n += int(t.ackFromFirstRange(uint64(count - n))) {
		if w.seqAt(w.firstLeasedRangePos()) != first+Sequence(n) ||
			t.leasedRanges.Front().firstDelivery != delivery+DeliveryID(n) {
			break
		}
	}
	return n
}

// removeAckedPrefix removes acknowledged messages from the front of the window, as long as they are between first and
// last. It returns how many it removed. It stops at a message that has ever failed, because the caller may have to
// delete that message's error text.
func (w *openSet) removeAckedPrefix(first, last Sequence) int {
	start, end := w.head, w.ringEndPos()
	if start == end || w.ringEntry(start).seq < first {
		return 0
	}
	for w.head < end {
		entries, _, _ := w.leaseBlockEntries(w.head, end)
		i := 0
		for i < len(entries) && entries[i].state == acking && entries[i].seq <= last && entries[i].failedAttempts == 0 {
			i++
		}
		w.head += uint64(i)
		if i < len(entries) {
			break
		}
	}
	n := int(w.head - start)
	w.leaseSearchStartPos, w.openCount = max(w.leaseSearchStartPos, w.head), w.openCount-n
	w.adjustStateCount(acking, -n)
	return n
}

// AckRun is Ack for count messages with consecutive sequences and delivery ids. It returns how many of them were in
// flight.
func (c *Cursor) AckRun(first Sequence, count int, delivery DeliveryID, epoch uint64) (acked int) {
	if c.checkOwnerEpoch(epoch) != Settling {
		return 0
	}
	if acked = c.openSet.ackLeasedPrefix(first, count, delivery); acked > 0 {
		c.openSet.countAndQueueAcks(c.ensureEventQueue(), first, acked)
	}
	for i := acked; i < count && first+Sequence(i) < c.openSet.nextFresh && c.openSet.countByState[leased] > 0; i++ {
		if pos, ok := c.openSet.findOwnedLease(first+Sequence(i), delivery+DeliveryID(i)); ok {
			c.openSet.setState(pos, acking)
			c.ensureEventQueue().addAck(first + Sequence(i))
			acked++
		}
	}
	return acked
}
