package ledger

import "time"

// openSet is a cursor's window with its bookkeeping. Every change of an entry's state goes through it, which keeps the
// counts, the shared room and the log of ended leases consistent.
type openSet struct {
	window
	counts [burying + 1]int32 // open entries by state
	start  Sequence           // the floor at which the group began
	next   Sequence           // the lowest sequence that was never handed out
	known  Sequence           // in a live book, the lowest sequence whose delivery is not committed
	owner  Owner              // who gets new leases
	group  uint16
	delays bool // an open message may have been deferred, even if it is due by now

	opts  *Options
	clock *clock
	room  *Room
	ended *[]EndedLeases
}

// add opens a message after all others.
func (w *openSet) add(e entry) {
	w.push(e)
	w.count(e.state, 1)
}

// set moves the entry at pos to another state. Its delivery and deadline are set before it becomes leased.
func (w *openSet) set(pos uint64, s state) {
	w.leave(pos)
	w.slot(pos).state = s
	w.count(s, 1)
	if s == leased {
		w.lease(pos)
	}
}

// remove turns the entry at pos into a hole.
func (w *openSet) remove(pos uint64) {
	w.leave(pos)
	w.finish(pos)
}

// count adds n, which may be negative, to the messages in state s.
func (w *openSet) count(s state, n int) {
	w.room.of(s).open += n
	if w.counts[s] += int32(n); w.counts[s] < 0 {
		panic("ledger: more messages left a state than had entered it")
	}
}

// leave takes the entry at pos out of its state.
func (w *openSet) leave(pos uint64) {
	s := w.at(pos).state
	if w.count(s, -1); s == leased {
		w.unlease(pos)
		w.noteEnded(w.member(pos), 1)
	}
}

// removeAll closes all messages.
func (w *openSet) removeAll() {
	if w.counts[leased] > 0 {
		l := w.allLeases()
		for pos, ok := l.next(); ok; pos, ok = l.next() {
			w.noteEnded(w.member(pos), 1)
		}
	}
	for s, n := range w.counts {
		if n != 0 {
			w.count(state(s), -int(n))
		}
	}
	w.window = window{}
}

// in returns the position of seq if it is in state s.
func (w *openSet) in(seq Sequence, s state) (pos uint64, ok bool) {
	pos, ok = w.find(seq)
	return pos, ok && w.at(pos).state == s
}

// leasedAt returns the position of seq if the owner holds that delivery of it.
func (w *openSet) leasedAt(seq Sequence, delivery DeliveryID) (pos uint64, ok bool) {
	pos, ok = w.find(seq)
	return pos, ok && w.at(pos).state == leased && w.slot(pos).delivery == delivery && w.holds(pos)
}

// oldest returns the lowest sequence that is open or fresh.
func (w *openSet) oldest() Sequence {
	if w.live == 0 {
		return w.next
	}
	return w.seq(w.head)
}

// handedOut counts the open messages except deferred ones, which do not hold fresh ones back.
func (w *openSet) handedOut() int { return w.live - int(w.counts[deferred]) }

// spare returns how many messages may be opened in a row, once there is room for the first.
func (w *openSet) spare() int {
	// Each message taken also shrinks the shared room that is left, hence the half.
	handed, q := w.handedOut(), &w.room.handed
	return max(1, min(w.opts.MaxOpen-handed, max(openShare-handed, (q.most-q.open-handed)/2)))
}

// roomInRow is spare for fresh messages, which end with last.
func (w *openSet) roomInRow(last Sequence) int { return int(min(Sequence(w.spare()), last-w.next+1)) }

// addUnsent opens count fresh messages in state s. On q they are delivered, under ids that nobody gets.
func (w *openSet) addUnsent(q *queue, s state, count int, delivery DeliveryID) {
	for i := range DeliveryID(count) {
		w.add(entry{seq: w.next, state: s})
		q.deliver(w.next, delivery+i, w.owner)
		w.next++
	}
}

// renewUpTo extends the leases before position end that began no later than delivery.
func (w *window) renewUpTo(end uint64, delivery DeliveryID, until time.Duration) Verdict {
	l := w.leases(end, delivery, never)
	if _, ok := l.next(); !ok {
		return UnknownDelivery
	}
	l = w.leases(end, delivery, until-1) // leaves out those that were renewed within this quantum
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		w.slot(pos).at = until
	}
	return Renewed
}

// ackUpTo acknowledges the leases before position end that began no later than delivery.
func (w *openSet) ackUpTo(end uint64, delivery DeliveryID, events func() *queue) Verdict {
	verdict, l := UnknownDelivery, w.ringLeases(min(end, w.ringEnd()), delivery, never)
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		w.set(pos, acking)
		events().ack(w.slot(pos).seq)
		verdict = Settling
	}
	for t := &w.runs; w.leaseStart() < end && t.leases.Front().delivery <= delivery; verdict = Settling {
		pos := w.leaseStart()
		n := t.ack(min(end-1-pos, uint64(delivery-t.leases.Front().delivery)) + 1)
		w.acked(events(), w.seq(pos), int(n))
	}
	return verdict
}

// acked accounts for n messages of the owner that have gone from leased to acking, and queues their ACK.
func (w *openSet) acked(q *queue, first Sequence, n int) {
	w.count(leased, -n)
	w.count(acking, n)
	w.noteEnded(w.owner.Member, n)
	q.acks = extend(q.acks, run{first, uint32(n)})
}
