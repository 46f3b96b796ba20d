package ledger

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Cursor is the state of one consumer group on one partition. It belongs to a Book.
type Cursor struct {
	key   Key
	book  *Book
	opts  *Options
	owner Owner

	win   window
	retry retryHeap // may hold retries that are superseded, see firstOf
	aside retryHeap // the same of suspects, once they were first
	late  retryHeap // the same of deferred ones, by the clock that never stands still: see due
	start Sequence  // floor at which the group began
	next  Sequence  // the lowest that was never handed out
	known Sequence  // the lowest whose delivery isn't on record; a live book only
	last  Sequence  // the last committed one that the host told of
	skip  Sequence  // a queued or proposed DROP of the fresh ones below it; 0 = none

	counts    [burying + 1]int32 // open entries by state
	total     Counts             // on record, since start
	run       Counts             // of them, those that this process has put there
	delivered uint64             // deliveries made by this process
	retried   uint64             // of them, second and later attempts

	timers *timers    // nil until the cursor has a span
	keys   *keyChains // nil unless a ByKey cursor has had open messages

	queue *queue        // events for the next record, nil if none
	lease time.Duration // no lease ends before it; never if there is none
	grace time.Duration // nor before this, see Drain
	begun bool          // a START is on record
	gone  bool          // a FORGET is on record: the book does not have it any more
	held  bool          // a fresh message was not offered because as many are open as may be
	full  bool          // one that was offered has to be deferred, and as many are as may be
	// delays tells that an open message may have been deferred, be it over or not.
	delays bool
	trial  Sequence // the last suspect that was handed out
	moves  int      // STARTs and FORGETs that are queued or proposed
	// suspectsOnly is set from SelectForSuspects to the next Select.
	suspectsOnly bool

	places [agendas]place
}

// Counts are numbers of messages that are done.
type Counts struct {
	Acked   uint64
	Dropped uint64 // done without having been acknowledged
	Buried  uint64 // of Dropped, those whose EXHAUSTED was on record: they have a dead letter
	Skipped uint64 // did not match the group's filter
}

func (n *Counts) add(m Counts) {
	n.Acked += m.Acked
	n.Dropped += m.Dropped
	n.Buried += m.Buried
	n.Skipped += m.Skipped
}

// Stats are a cursor's numbers. Acked + Dropped + Skipped + Unsettled = Last - Start at any moment, whatever happened in between:
// both sides are on record. A move of the cursor (Seek) starts anew.
type Stats struct {
	Start, Floor, Last Sequence
	Counts                    // since Start
	Run                Counts // since this process has begun; it only grows
	Depth              uint64 // Last - Floor
	Unsettled          uint64 // Depth less what is done above the floor
	InFlight           uint64 // delivered and not on record as acknowledged, failed or dropped
	Retrying           uint64 // passed, and waiting for a consumer or a retry, or out of attempts
	Deferred           uint64 // wait for their time, and were not delivered yet
	Delivered, Retried uint64 // deliveries of this process and, of them, second and later attempts
}

// Key returns the cursor's name.
func (c *Cursor) Key() Key { return c.key }

// Owner returns the member that is served, the zero Owner if none.
func (c *Cursor) Owner() Owner { return c.owner }

// Floor is the highest sequence up to which every message is acknowledged or dropped, on record.
func (c *Cursor) Floor() Sequence {
	oldest := c.next
	if c.win.live > 0 {
		oldest = c.win.at(c.win.head).seq
	}
	if c.HasSpans() {
		oldest = min(oldest, c.timers.spans[0].Oldest)
	}
	return oldest - 1
}

// Next is the lowest sequence that was never handed out.
func (c *Cursor) Next() Sequence { return c.next }

// Last is the last committed sequence that the host told of.
func (c *Cursor) Last() Sequence { return c.last }

// Recorded tells whether the cursor's START is on record and no move or end is under way; otherwise nothing is delivered,
// and every event about a delivery is without effect.
func (c *Cursor) Recorded() bool { return c.begun && c.moves == 0 }

// InFlight is the number of deliveries under a lease or with their ACK not yet on record.
func (c *Cursor) InFlight() int { return int(c.counts[leased] + c.counts[acking]) }

// Stats returns the cursor's numbers.
func (c *Cursor) Stats() Stats {
	s := Stats{
		Start: c.start, Floor: c.Floor(), Last: max(c.last, c.next-1),
		Counts: c.total, Run: c.run,
		InFlight: uint64(c.InFlight()), Delivered: c.delivered, Retried: c.retried,
	}
	s.Depth = uint64(s.Last - s.Floor)
	s.Unsettled = uint64(s.Last-c.next+1) + uint64(c.win.live)
	s.Deferred = uint64(c.counts[deferred] + c.counts[scheduling])
	c.timers.addTo(&s)
	s.Retrying = uint64(c.counts[waiting] + c.counts[failing] + c.counts[exhausted] + c.counts[parking] + c.counts[parked] + c.counts[dropping] + c.counts[burying])
	return s
}

// NotDue returns how many deferred messages are still ahead of their time. Unlike Stats.Deferred it leaves out those that only lack a
// consumer. If any message is deferred, it costs a pass over the open ones.
func (c *Cursor) NotDue(now time.Duration, wallMs uint64) (n uint64) {
	present := now + c.book.behind
	if !c.book.live {
		present = time.Duration(wallMs) // until Restore, entries hold the recorded wall-clock time
	}
	for pos, left := c.win.head, c.counts[deferred]; left > 0; pos++ {
		if e := c.win.at(pos); e.state == deferred {
			if left--; e.at > present {
				n++
			}
		}
	}
	return n + uint64(c.counts[scheduling]) + c.timers.notDue(wallMs)
}

// Range is messages that follow each other.
type Range struct{ First, Last Sequence }

// Unsettled returns the messages up to last, the end of the partition, that are not on record as acknowledged or dropped, in order.
// A span counts with its whole range.
func (c *Cursor) Unsettled(last Sequence) (list []Range) {
	for pos := c.win.head; pos != c.win.tail; pos++ {
		if e := c.win.at(pos); e.state == done {
			continue
		} else if n := len(list); n > 0 && list[n-1].Last+1 == e.seq {
			list[n-1].Last++
		} else {
			list = append(list, Range{e.seq, e.seq})
		}
	}
	switch n := len(list); {
	case last < c.next: // there are no fresh ones
	case n > 0 && list[n-1].Last+1 == c.next:
		list[n-1].Last = last
	default:
		list = append(list, Range{c.next, last})
	}
	return c.timers.cover(list)
}

// Committed tells that the partition's messages up to last are committed, and reports whether that gave the cursor
// something to deliver that it had not before.
func (c *Cursor) Committed(last Sequence) bool {
	if last <= c.last {
		return false
	}
	idle := c.next > c.last
	c.last = last
	return idle && c.next <= last
}

// Own makes o the partition's owner. What an earlier owner still had in flight is available at once.
func (c *Cursor) Own(o Owner) {
	if c.owner == o {
		return
	}
	c.Return()
	if c.owner = o; c.grace != 0 { // that was for the one before
		c.grace = 0
		c.book.timers.set(c, 0)
	}
}

// Disown leaves the partition without an owner if epoch is the present one's. The host calls Return or Lost before.
func (c *Cursor) Disown(epoch uint64) {
	if c.owner.Epoch == epoch {
		c.owner = Owner{}
	}
}

// Peek returns the message to deliver next and its attempt: a retry that is due, else the first fresh one. It reports
// false if there is none, or nobody to give it to.
func (c *Cursor) Peek(now time.Duration) (seq Sequence, attempt uint16, ok bool) {
	if !c.Recorded() || c.owner == (Owner{}) || c.blocked() {
		return 0, 0, false
	}
	if c.suspectsOnly {
		return c.peekSuspect(now)
	}
	if e := c.nextRetry(); e != nil && c.due(e) <= now {
		return e.seq, e.failures + 1, true
	}
	if c.next > c.last || c.skip != 0 || c.opts.Ordered && c.win.live > 0 || c.keysHoldFresh() {
		return 0, 0, false
	}
	if c.openOrWait() {
		return c.next, 1, true
	}
	c.held = true
	return 0, 0, false
}

// release reports the cursor as ready if a fresh message was held back and need not be any more.
func (c *Cursor) release(fx *Effects) {
	if c.held && c.openOrWait() || c.full && c.deferOrWait() {
		c.held, c.full = false, false
		fx.ready(c)
	}
}

// openOrWait tells whether the cursor may open a fresh message. If only others keep it from that, it waits for them.
func (c *Cursor) openOrWait() bool {
	handed := c.handedOut()
	if handed >= c.opts.MaxOpen {
		return false
	}
	if q := &c.book.room.handed; handed >= q.share(c.opts.MaxOpen) {
		q.wait(c, handed)
		return false
	}
	return true
}

// deferOrWait is openOrWait for one more that is deferred.
func (c *Cursor) deferOrWait() bool {
	late := int(c.counts[deferred])
	if late >= MaxDeferred {
		return false
	}
	if q := &c.book.room.deferred; late >= q.share(MaxDeferred) {
		q.wait(c, late)
		return false
	}
	return true
}

// handedOut is the number of open messages that were handed out: those that are deferred don't keep fresh ones back.
func (c *Cursor) handedOut() int { return c.win.live - int(c.counts[deferred]) }

// nextRetry returns the entry that may be retried next, nil if none waits: in an ordered group the first open one only.
func (c *Cursor) nextRetry() *entry {
	if c.counts[waiting]+c.counts[deferred] == 0 {
		return nil
	}
	if !c.opts.Ordered {
		return c.firstRetry()
	}
	if c.win.live > 0 {
		if e := c.win.at(c.win.head); e.state.waits() {
			return e
		}
	}
	return nil
}

// firstRetry returns the entry whose retry comes first, nil if none waits or only suspects behind the one on trial.
func (c *Cursor) firstRetry() *entry {
	e, l := c.firstFailed(), c.firstOf(&c.late)
	if e == nil || l != nil && (retry{c.due(l), l.seq}).Before(retry{c.due(e), e.seq}) {
		return l
	}
	return e
}

// due is when a message that waits is offered. Deferred ones wait by real time, which the book's clock is behind.
func (c *Cursor) due(e *entry) time.Duration {
	if e.state == deferred {
		return e.at - c.book.behind
	}
	return e.at
}

func (c *Cursor) firstFailed() *entry {
	e := c.firstOf(&c.retry)
	for ; e != nil && c.suspect(e); e = c.firstOf(&c.retry) {
		c.aside.Push(c.retry[0])
		c.retry.Pop()
	}
	if len(c.aside) > 0 && !c.opts.Shared && !c.onTrial() {
		if s := c.firstOf(&c.aside); s != nil && (e == nil || c.aside[0].Before(c.retry[0])) {
			return s
		}
	}
	return e
}

// firstOf returns the entry of the heap's first retry. Those whose messages do not wait any more, or elsewhere, are dropped on the way.
func (c *Cursor) firstOf(h *retryHeap) *entry {
	for len(*h) > 0 {
		r := (*h)[0]
		if e := c.win.get(r.seq); e != nil && e.state.waits() && e.at == r.at && (e.state == deferred) == (h == &c.late) {
			return e
		}
		h.Pop()
	}
	return nil
}

// await lets the entry at pos wait for its next attempt, which is due at its at.
func (c *Cursor) await(pos uint64) { c.awaitAs(pos, waiting) }

func (c *Cursor) awaitAs(pos uint64, s state) {
	c.set(pos, s)
	e := c.win.at(pos)
	h := &c.retry
	if s == deferred {
		h = &c.late
	}
	if h.Push(retry{e.at, e.seq}); len(c.retry)+len(c.aside)+len(c.late) >= 2*int(c.counts[waiting]+c.counts[deferred])+markPlaces {
		c.sweep(&c.retry)
		c.sweep(&c.aside)
		c.sweep(&c.late)
	}
}

// sweep drops the retries whose messages do not wait any more, and repeated ones.
func (c *Cursor) sweep(h *retryHeap) {
	slices.SortFunc(*h, func(a, b retry) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.seq, b.seq)) })
	*h = slices.DeleteFunc(slices.Compact(*h), func(r retry) bool {
		e := c.win.get(r.seq)
		return e == nil || !e.state.waits() || e.at != r.at
	})
}

// Deferrable tells whether seq, which Peek has just returned, may have to wait for its time: it was never handed out, and not deferred. What
// was deferred when that didn't reach the record may be among them, and what a restart found in flight.
func (c *Cursor) Deferrable(seq Sequence) bool {
	e := c.win.get(seq)
	return e == nil || e.failures == 0 && e.delayMs == 0 && e.delivery == 0
}

// MayDefer tells whether there is room for seq, for which Deferrable has said yes, among the deferred messages. If not, the cursor has nothing to
// offer until it is reported as ready.
func (c *Cursor) MayDefer(seq Sequence) bool {
	c.full = seq >= c.next && !c.deferOrWait()
	return !c.full
}

// Defer has seq, for which MayDefer has said yes, wait for its time, which comes after left: others go first, but in an ordered group. On
// record it is delivered, by an id that nobody gets, and deferred.
func (c *Cursor) Defer(seq Sequence, delivery DeliveryID, left, now time.Duration, wallMs uint64) {
	ms := uint32(min(max(left.Milliseconds(), 1), maxDelayMs))
	at := roundUp(now + c.book.behind + left)
	pos, ok := c.win.open(seq)
	if !ok {
		c.next++
		c.push(entry{seq: seq, state: deferred})
		pos = c.win.tail - 1
		c.events().deliver(seq, delivery, c.owner)
	}
	e := c.win.at(pos)
	e.at, e.delayMs, c.delays = at, ms, true
	c.awaitAs(pos, deferred)
	c.events().defers = append(c.events().defers, deferral{seq, ms, wallMs + uint64(ms)})
	c.rearm(now)
}

// Take delivers seq, which Peek has just returned: the message is under a lease from now on, and its DELIVER is queued.
func (c *Cursor) Take(seq Sequence, delivery DeliveryID, now time.Duration) {
	until := roundUp(now + c.opts.Lease)
	var pos uint64
	if seq == c.next {
		c.next++
		c.push(entry{seq: seq, delivery: delivery, at: until, state: leased})
		pos = c.win.tail - 1
		c.win.lease(pos)
	} else {
		pos = c.claim(seq)
		e := c.win.at(pos)
		if e.failures > 0 {
			c.retried++
		}
		if c.suspect(e) {
			c.trial = seq
		} else if c.trial == seq {
			c.trial = 0 // the group's settings have changed
		}
		e.delivery, e.at = delivery, until
		c.set(pos, leased)
		c.rearm(now)
	}
	if c.opts.Shared {
		c.win.hold(pos, c.owner.Member)
	}
	c.delivered++
	if until < c.lease {
		c.lease = until
		c.book.timers.advance(c, until)
	}
	c.events().deliver(seq, delivery, c.owner)
}

// claim takes a waiting message, which Peek has just returned, off its heap and returns its position.
func (c *Cursor) claim(seq Sequence) uint64 {
	pos, ok := c.win.open(seq)
	if !ok || !c.win.at(pos).state.waits() {
		panic("ledger: Take of a message that Peek did not return") // a bug of the host, whatever clients send
	}
	for _, h := range [3]*retryHeap{&c.retry, &c.aside, &c.late} {
		if len(*h) > 0 && (*h)[0].seq == seq {
			h.Pop()
		}
	}
	return pos
}

// Ack takes an acknowledgement. With progress it renews the lease instead; with cumulative it means every delivery to the
// present owner up to seq, of those made no later than delivery. A shared cursor takes no cumulative ones.
func (c *Cursor) Ack(seq Sequence, delivery DeliveryID, epoch uint64, progress, cumulative bool, now time.Duration) Verdict {
	if v := c.fence(epoch); v != Settling {
		return v
	}
	if cumulative && c.opts.Shared {
		return UnknownDelivery
	}
	if cumulative {
		return c.ackUpTo(seq, delivery, progress, now)
	}
	pos, ok := c.leasedAt(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	if progress {
		e := c.win.at(pos)
		e.at = max(e.at, roundUp(now+c.opts.Lease)) // the group's lease may have become shorter
		return Renewed
	}
	c.set(pos, acking)
	c.events().ack(seq)
	if c.keys != nil && mutant.Is("key-released-early") {
		c.leaveChain(seq, now)
		c.book.timers.set(c, 0)
	}
	return Settling
}

// leasedAt returns the position of seq if that delivery of it is under a lease of the owner's.
func (c *Cursor) leasedAt(seq Sequence, delivery DeliveryID) (pos uint64, ok bool) {
	if pos, ok = c.win.find(seq); ok {
		e := c.win.at(pos)
		ok = e.state == leased && e.delivery == delivery && c.holds(pos)
	}
	return pos, ok
}

func (c *Cursor) ackUpTo(seq Sequence, delivery DeliveryID, progress bool, now time.Duration) Verdict {
	end, ok := c.win.find(seq)
	if ok {
		end++
	}
	l := c.win.leases(end, delivery, never)
	pos, ok := l.next()
	if !ok {
		return UnknownDelivery
	}
	if progress {
		// Those that were renewed within the same quantum already are passed over.
		until := roundUp(now + c.opts.Lease)
		l = c.win.leases(end, delivery, until-1)
		for pos, ok = l.next(); ok; pos, ok = l.next() {
			c.win.at(pos).at = until
		}
		return Renewed
	}
	for ; ok; pos, ok = l.next() {
		c.set(pos, acking)
		c.events().ack(c.win.at(pos).seq)
	}
	return Settling
}

// Nack takes a refusal: for good with rejected, else for a retry, at once with soon or after the backoff.
func (c *Cursor) Nack(seq Sequence, delivery DeliveryID, epoch uint64, rejected, soon bool, now time.Duration) Verdict {
	if v := c.fence(epoch); v != Settling {
		return v
	}
	pos, ok := c.leasedAt(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	switch {
	case rejected:
		c.fail(pos, ReasonRejected, 0, now)
	case soon:
		c.fail(pos, ReasonNack, 0, now)
	default:
		c.fail(pos, ReasonNack, c.backoff(pos), now)
	}
	return Settling
}

// NackAfter is Nack for a retry after a delay of the consumer's choice.
func (c *Cursor) NackAfter(seq Sequence, delivery DeliveryID, epoch uint64, delay, now time.Duration) Verdict {
	if v := c.fence(epoch); v != Settling {
		return v
	}
	pos, ok := c.leasedAt(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	c.fail(pos, ReasonNack, delay, now)
	return Settling
}

// Release ends one lease without using up an attempt: the owner will not start the message.
func (c *Cursor) Release(seq Sequence, delivery DeliveryID, epoch uint64) Verdict {
	if v := c.fence(epoch); v != Settling {
		return v
	}
	pos, ok := c.leasedAt(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	c.win.at(pos).at = 0
	c.await(pos)
	return Released
}

func (c *Cursor) fence(epoch uint64) Verdict {
	switch {
	case !c.Recorded():
		return UnknownDelivery
	case c.owner == (Owner{}) || c.owner.Epoch != epoch:
		return StaleOwner
	default:
		return Settling
	}
}

// Drain keeps leases from running out before until: the owner is giving the partition back, and need not renew what it hasn't begun. That
// returns without having used up an attempt.
func (c *Cursor) Drain(until time.Duration) { c.grace = until }

// Lost ends every lease of the owner as a failed attempt: the connection was lost with the messages in flight.
func (c *Cursor) Lost(now time.Duration) {
	if c.counts[leased] == 0 || !c.Recorded() {
		return
	}
	l := c.win.allLeases()
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		if c.holds(pos) {
			c.fail(pos, ReasonConnection, c.backoff(pos), now)
		}
	}
}

// Return ends every lease of the owner without using up an attempt: the member left or gave the partition back.
func (c *Cursor) Return() {
	if c.counts[leased] == 0 {
		return
	}
	l := c.win.allLeases()
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		if c.holds(pos) {
			c.win.at(pos).at = 0
			c.await(pos)
		}
	}
}

// Park queues the EXHAUSTED of an exhausted message, with the last sequence of the dead-letter topic before its letter is
// written there. The effect Parked follows when it is on record. It reports whether the message was exhausted.
func (c *Cursor) Park(seq, letters Sequence) bool {
	pos, ok := c.openAt(seq, exhausted)
	if !ok {
		return false
	}
	c.set(pos, parking)
	c.win.at(pos).delivery = DeliveryID(letters)
	c.events().parks = append(c.events().parks, park{seq, letters})
	return true
}

// Drop queues the DROP of an exhausted or parked message: it is done without having been acknowledged. It reports whether
// the message was one.
func (c *Cursor) Drop(seq Sequence) bool {
	if pos, ok := c.openAt(seq, exhausted); ok {
		c.set(pos, dropping)
	} else if pos, ok = c.openAt(seq, parked); ok {
		c.set(pos, burying)
	} else {
		return false
	}
	c.events().drop(seq, 1)
	return true
}

// Ended tells whether seq, which was handed out, will not be delivered again by itself: it is done or out of attempts.
func (c *Cursor) Ended(seq Sequence) bool {
	e := c.win.get(seq)
	if e == nil {
		return true
	}
	switch e.state {
	case done, dropping, exhausted, parking, parked, burying:
		return true
	case leased, acking, failing, waiting, deferred, behind, scheduling:
		return false
	default:
		return false
	}
}

// Parked tells whether the EXHAUSTED of seq is on record and its DROP is not queued.
func (c *Cursor) Parked(seq Sequence) bool {
	_, ok := c.openAt(seq, parked)
	return ok
}

// Skip queues the DROP of all messages below first that were never delivered, because they are not stored any more.
// Nothing fresh is delivered until it is committed.
func (c *Cursor) Skip(first Sequence) {
	if first <= c.next || c.skip != 0 || !c.Recorded() {
		return
	}
	c.CloseSpan()
	c.skip = first
	for from := c.next; from < first; {
		n := min(uint64(first-from), 1<<32-1)
		c.events().drop(from, uint32(n))
		from += Sequence(n)
	}
}

// Discard drops an open message that retention has removed while it waits for a retry or for its key.
func (c *Cursor) Discard(seq Sequence) bool {
	pos, ok := c.win.find(seq)
	if !ok || !c.Recorded() || !c.win.at(pos).state.idle() {
		return false
	}
	c.set(pos, dropping)
	c.events().drop(seq, 1)
	c.book.timers.set(c, 0) // it may have been what the next Tick has to look at
	return true
}

// Expire drops what the group has yet to finish before first, which is not stored any more. What is with a consumer is dropped when it comes
// back.
func (c *Cursor) Expire(first Sequence) {
	for pos := c.win.head; pos != c.win.tail && c.win.at(pos).seq < first; pos++ {
		if c.win.at(pos).state.idle() {
			c.Discard(c.win.at(pos).seq)
		}
	}
	c.expireSpans(first)
	c.Skip(first)
}

// Seek queues a move of the group to floor: nothing is delivered until it is on record, everything in flight is forgotten.
func (c *Cursor) Seek(floor Sequence) {
	q := c.events()
	if !q.seek {
		c.moves++
	}
	q.reset()
	q.seek, q.floor = true, floor
}

// Truncate tells a recovered cursor, behind Restore, that the partition ends with last, before what the cursor knows: the group is moved
// there, or to its floor if that is lower. So what is left above the floor is delivered again, though some of it was acknowledged.
func (c *Cursor) Truncate(last Sequence) {
	last = min(last, c.Floor())
	c.last = last
	c.Seek(last)
}

// Postpone has a message that waits do so until a later time, because it can't be read at the moment: others go first. It returns false in an
// ordered group, where they don't, and for one whose DELIVER isn't on record, which may have to be before theirs.
func (c *Cursor) Postpone(seq Sequence, until, now time.Duration) bool {
	pos, ok := c.openAt(seq, waiting)
	if !ok {
		pos, ok = c.openAt(seq, deferred)
	}
	if !ok || c.opts.Ordered || seq >= c.known {
		return false
	}
	e := c.win.at(pos)
	if e.state == deferred {
		until += c.book.behind
	}
	e.at = roundUp(until)
	c.awaitAs(pos, e.state)
	c.rearm(now)
	return true
}

// Burying tells whether a message is in the dead-letter topic, and that isn't on record yet.
func (c *Cursor) Burying() bool { return c.counts[burying] > 0 }

// openAt returns the position of the entry of seq if it is in state s, and not while the cursor is being moved.
func (c *Cursor) openAt(seq Sequence, s state) (pos uint64, ok bool) {
	if c.Recorded() {
		pos, ok = c.win.find(seq)
	}
	return pos, ok && c.win.at(pos).state == s
}

// backoff returns the delay after the failure that the entry at pos is about to have.
func (c *Cursor) backoff(pos uint64) time.Duration {
	return c.opts.delay(int(c.win.at(pos).failures)+1, c.book.source)
}

// fail queues a failed attempt. The retry waits until it is on record.
func (c *Cursor) fail(pos uint64, reason Reason, delay, now time.Duration) {
	if c.opts.MaxAge > 0 {
		delay = min(delay, c.opts.MaxAge+time.Millisecond)
	}
	c.set(pos, failing)
	e := c.win.at(pos)
	e.at = roundUp(now + delay)
	if delay == 0 {
		e.at = 0
	}
	e.delivery = 0
	c.events().fails = append(c.events().fails, failure{
		seq: e.seq, failures: min(e.failures+1, maxFailures), reason: reason, delayMs: uint32(delay.Milliseconds()),
	})
}

// push opens a message, which is the highest one.
func (c *Cursor) push(e entry) {
	c.win.push(e)
	c.enter(e.state)
}

// set moves the entry at pos to another state. Its delivery and deadline are set before it becomes leased.
func (c *Cursor) set(pos uint64, s state) {
	c.leave(pos)
	c.win.at(pos).state = s
	c.enter(s)
	if s == leased {
		c.win.lease(pos)
	}
}

func (c *Cursor) enter(s state) {
	c.counts[s]++
	c.book.room.of(s).open++
}

func (c *Cursor) leave(pos uint64) {
	e := c.win.at(pos)
	c.counts[e.state]--
	c.book.room.of(e.state).open--
	if e.state == leased {
		c.win.unlease(pos)
		c.noteEnded(pos)
	}
}

// finish makes the entry at pos a hole.
func (c *Cursor) finish(pos uint64) {
	c.leave(pos)
	c.win.finish(pos)
}

// empty closes all messages.
func (c *Cursor) empty() {
	if c.counts[leased] > 0 {
		l := c.win.allLeases()
		for pos, ok := l.next(); ok; pos, ok = l.next() {
			c.noteEnded(pos)
		}
	}
	c.book.room.handed.open -= c.handedOut()
	c.book.room.deferred.open -= int(c.counts[deferred])
	c.forgetErrors()
	c.win.reset()
	c.keys = nil
	c.dropTimers()
	c.retry, c.aside, c.late = c.retry[:0], c.aside[:0], c.late[:0]
	c.counts = [burying + 1]int32{}
}

// spent tells whether e will not be delivered again by itself.
func (c *Cursor) spent(e *entry) bool {
	return e.reason == ReasonRejected || c.opts.MaxAttempts > 0 && int(e.failures) >= c.opts.MaxAttempts
}

// expire fails what the leases have run out for.
func (c *Cursor) expire(now time.Duration) {
	if now < max(c.lease, c.grace) {
		return
	}
	c.lease = never
	if c.counts[leased] > 0 && c.Recorded() {
		l := c.win.leases(c.win.tail, math.MaxUint64, now)
		for pos, ok := l.next(); ok; pos, ok = l.next() {
			c.fail(pos, ReasonExpired, c.backoff(pos), now)
		}
		c.lease = c.win.earliest()
	}
	if c.counts[waiting]+c.counts[deferred] == 0 {
		c.retry, c.aside, c.late = nil, nil, nil
	}
	if c.win.live == 0 {
		c.keys = nil
	}
	c.win.shrink()
}

// offerRetries reports the cursor as ready if a retry is due, and sets the timer. The retry may have become due since the
// last Tick, which would not look for it any more once the timer is set to something later.
func (c *Cursor) offerRetries(now time.Duration, fx *Effects) {
	if e := c.nextRetry(); e != nil && c.due(e) <= now || c.SuspectDue(now) {
		fx.ready(c)
	}
	c.rearm(now)
}

// rearm sets the timers to the next lease deadline or retry that is still to come, and to the next deferred message.
func (c *Cursor) rearm(now time.Duration) {
	wake, delay := max(c.lease, c.grace), never
	if c.lease == never {
		wake = never
	}
	var failed, late *entry
	switch e := c.nextRetry(); {
	case !c.opts.Ordered && e != nil:
		failed, late = c.firstFailed(), c.firstOf(&c.late)
	case e != nil && e.state == deferred:
		late = e
	default:
		failed = e
	}
	if failed != nil && failed.at > now {
		wake = min(wake, failed.at)
	}
	if e := c.firstSuspect(); e != nil && e.at > now {
		wake = min(wake, e.at)
	}
	if late != nil && c.due(late) > now {
		delay = late.at
	}
	c.book.timers.set(c, wake)
	c.book.delays.set(c, delay)
}

func (c *Cursor) events() *queue {
	if c.queue == nil {
		c.queue = c.book.takeQueue(c)
	}
	return c.queue
}
