package ledger

import "time"

// FreshRoom returns how many fresh messages may be taken in a row, after Peek has returned the first of them.
func (c *Cursor) FreshRoom() int {
	if c.opts.Ordered {
		return 1
	}
	return c.win.roomInRow(c.last)
}

// TakeRun is Take for count messages with consecutive sequences and delivery ids. count is 1, or at most FreshRoom or
// FreeRun.
func (c *Cursor) TakeRun(first Sequence, count int, delivery DeliveryID, now time.Duration) {
	if first == c.win.next && !c.opts.Shared && (count > 1 || count == 1 && c.win.runs.count > 0) {
		until, q := roundUp(now+c.opts.Lease), c.events()
		c.win.addRun(leased, leaseRun{uint64(count), delivery, until})
		c.delivered += uint64(count)
		if until < c.lease {
			c.lease = until
			c.book.timers.advance(c, until)
		}
		q.deliver(first, delivery, c.win.owner)
		q.delivers[len(q.delivers)-1].count += uint32(count - 1)
		return
	}
	if first < c.win.next && count > 1 {
		c.retries.takeFree(c.events(), first, count-1, delivery, roundUp(now+c.opts.Lease))
		c.delivered += uint64(count - 1)
		c.Take(first+Sequence(count-1), delivery+DeliveryID(count-1), now)
		return
	}
	for i := range count {
		c.Take(first+Sequence(i), delivery+DeliveryID(i), now)
	}
}

// underMark returns the entries from pos that share its mark, but none from end on, with that mark and their bits.
func (w *window) underMark(pos, end uint64) (entries []entry, m *mark, places uint64) {
	slot := pos & uint64(len(w.ring)-1)
	n := min(end-pos, markPlaces-slot%markPlaces, uint64(len(w.ring))-slot)
	return w.ring[slot : slot+n], &w.marks[slot/markPlaces], (1<<n - 1) << (slot % markPlaces)
}

// ackLeading marks the messages of a run as acking, up to the first that is not under its lease. It returns their
// number, which the caller passes to acked.
func (w *openSet) ackLeading(first Sequence, count int, delivery DeliveryID) (n int) {
	start, ok := w.find(first)
	if !ok || w.opts.Shared {
		return 0
	}
	if start > w.leaseStart() { // out of order
		w.expand(start - 1)
	}

	for end := min(start+uint64(count), w.ringEnd()); start+uint64(n) < end; {
		entries, m, _ := w.underMark(start+uint64(n), end)
		i := 0
		for ; i < len(entries); i++ {
			e := &entries[i]
			if e.state != leased || e.seq != first+Sequence(n+i) || e.delivery != delivery+DeliveryID(n+i) {
				end = 0
				break
			}
			e.state = acking
		}
		_, _, places := w.underMark(start+uint64(n), start+uint64(n+i))
		m.leased &^= places
		n += i
	}
	for t := &w.runs; n < count && t.leases.Len() > 0; n += int(t.ack(uint64(count - n))) {
		if w.seq(w.leaseStart()) != first+Sequence(n) || t.leases.Front().delivery != delivery+DeliveryID(n) {
			break
		}
	}
	return n
}

// finishAcked removes the acknowledged messages from first to last at the front of the window, and returns their
// number. It stops at one that has failed, which may have an error text to remove.
func (w *openSet) finishAcked(first, last Sequence) int {
	start, end := w.head, w.ringEnd()
	if start == end || w.slot(start).seq < first {
		return 0
	}
	for w.head < end {
		entries, _, _ := w.underMark(w.head, end)
		i := 0
		for i < len(entries) && entries[i].state == acking && entries[i].seq <= last && entries[i].failures == 0 {
			i++
		}
		if w.head += uint64(i); i < len(entries) {
			break
		}
	}
	n := int(w.head - start)
	w.first, w.live = max(w.first, w.head), w.live-n
	w.count(acking, -n)
	return n
}

// AckRun is Ack for count messages with consecutive sequences and delivery ids. It returns how many of them were in
// flight.
func (c *Cursor) AckRun(first Sequence, count int, delivery DeliveryID, epoch uint64) (acked int) {
	if c.fence(epoch) != Settling {
		return 0
	}
	if acked = c.win.ackLeading(first, count, delivery); acked > 0 {
		c.win.acked(c.events(), first, acked)
	}
	for i := acked; i < count && first+Sequence(i) < c.win.next && c.win.counts[leased] > 0; i++ {
		if pos, ok := c.win.leasedAt(first+Sequence(i), delivery+DeliveryID(i)); ok {
			c.win.set(pos, acking)
			c.events().ack(first + Sequence(i))
			acked++
		}
	}
	return acked
}
