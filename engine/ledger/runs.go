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
	if first == c.win.next && count > 1 && !c.opts.Shared {
		c.Take(first, delivery, now)
		c.win.extendLease(count - 1)
		c.delivered += uint64(count - 1)
		c.queue.delivers[len(c.queue.delivers)-1].count += uint32(count - 1)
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

// extendLease appends n entries that continue the sequence and delivery id of the last one, which is leased.
func (w *openSet) extendLease(n int) {
	size := len(w.ring)
	for size < int(w.tail-w.head)+n {
		size *= 2
	}
	if size > len(w.ring) {
		w.resize(size)
	}
	e := *w.at(w.tail - 1)
	seq, delivery := e.seq, e.delivery
	for end := w.tail + uint64(n); w.tail < end; {
		entries, m, places := w.underMark(w.tail, end)
		for i := range entries {
			p := &entries[i] // copying e right after changing it would stall the processor
			seq, delivery = seq+1, delivery+1
			p.seq, p.delivery, p.at = seq, delivery, e.at
			p.delayMs, p.failures, p.state, p.reason = e.delayMs, e.failures, e.state, e.reason
		}
		w.lease(w.tail) // the first has the lowest bounds
		m.leased |= places
		w.tail += uint64(len(entries))
	}
	w.live, w.next = w.live+n, w.next+Sequence(n)
	w.count(leased, n)
}

// underMark returns the entries from pos that share its mark, but none from end on, with that mark and their bits.
func (w *window) underMark(pos, end uint64) (entries []entry, m *mark, places uint64) {
	slot := pos & uint64(len(w.ring)-1)
	n := min(end-pos, markPlaces-slot%markPlaces, uint64(len(w.ring))-slot)
	return w.ring[slot : slot+n], &w.marks[slot/markPlaces], (1<<n - 1) << (slot % markPlaces)
}

// ackLeading acknowledges the messages of a run up to the first that is not under its lease, and returns their number.
func (w *openSet) ackLeading(first Sequence, count int, delivery DeliveryID) (n int) {
	start, ok := w.find(first)
	if !ok || w.opts.Shared {
		return 0
	}
	for end := min(start+uint64(count), w.tail); start+uint64(n) < end; {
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
	if n > 0 {
		w.count(leased, -n)
		w.count(acking, n)
		w.noteEnded(w.owner.Member, n)
	}
	return n
}

// finishAcked removes the acknowledged messages from first to last at the front of the window, and returns their
// number. It stops at one that has failed, which may have an error text to remove.
func (w *openSet) finishAcked(first, last Sequence) int {
	start := w.head
	if start == w.tail || w.at(start).seq < first {
		return 0
	}
	for w.head < w.tail {
		entries, _, _ := w.underMark(w.head, w.tail)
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
		q := c.events()
		q.acks = extend(q.acks, run{first, uint32(acked)})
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
