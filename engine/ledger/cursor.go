package ledger

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Cursor is the state of one consumer group on one partition. It belongs to a Book.
type Cursor struct {
	key  Key
	book *Book
	opts *Options

	win     openSet
	retries retries
	timers  timers
	keys    *keyChains // nil unless a ByKey cursor has had open messages
	queue   *queue     // events for the next record, nil if none

	last Sequence // the partition's last committed message, as the host reported it
	skip Sequence // the fresh messages below it are being skipped; 0 if none

	total     Counts // committed since the start
	run       Counts // the part of them that this process committed
	delivered uint64 // deliveries made by this process
	retried   uint64 // of them, second and later attempts

	lease time.Duration // no lease ends before it; never if there is none
	grace time.Duration // nor before this, see Drain
	begun bool          // a START is committed
	gone  bool          // a FORGET is committed, and the book has removed the cursor
	held  bool          // a fresh message waits because too many are open
	full  bool          // a fresh message waits because too many are deferred
	moves int           // STARTs and FORGETs that are queued or proposed

	places [agendas]place
}

// Counts are numbers of messages that are done.
type Counts struct {
	Acked   uint64
	Dropped uint64 // done without having been acknowledged
	Buried  uint64 // of Dropped, those whose EXHAUSTED was committed: they have a dead letter
	Skipped uint64 // did not match the group's filter
}

func (n *Counts) add(m Counts) {
	n.Acked += m.Acked
	n.Dropped += m.Dropped
	n.Buried += m.Buried
	n.Skipped += m.Skipped
}

// Stats are a cursor's numbers. Acked + Dropped + Skipped + Unsettled = Last - Start at any moment, whatever happened
// in between: both sides are committed. A move of the cursor (Seek) resets them.
type Stats struct {
	Start, Floor, Last Sequence
	Counts                    // since Start
	Run                Counts // since this process has begun; it only grows
	Depth              uint64 // Last - Floor
	Unsettled          uint64 // Depth less what is done above the floor
	InFlight           uint64 // delivered and not committed as acknowledged, failed or dropped
	Retrying           uint64 // passed, and waiting for a consumer or a retry, or out of attempts
	Deferred           uint64 // wait for their time, and were not delivered yet
	Delivered, Retried uint64 // deliveries of this process and, of them, second and later attempts
}

// Key returns the cursor's name.
func (c *Cursor) Key() Key { return c.key }

// Owner returns the member that is served, the zero Owner if none.
func (c *Cursor) Owner() Owner { return c.win.owner }

// Floor returns the highest sequence up to which every ACK or drop is committed.
func (c *Cursor) Floor() Sequence {
	oldest := c.win.oldest()
	if c.HasSpans() {
		oldest = min(oldest, c.timers.spans[0].Oldest)
	}
	return oldest - 1
}

// Next is the lowest sequence that was never handed out.
func (c *Cursor) Next() Sequence { return c.win.next }

// Last returns the last committed sequence that the host reported.
func (c *Cursor) Last() Sequence { return c.last }

// Recorded reports whether the cursor's START is committed and no move or removal is pending. Otherwise nothing is
// delivered, and events about deliveries have no effect.
func (c *Cursor) Recorded() bool { return c.begun && c.moves == 0 }

// InFlight is the number of deliveries under a lease or with their ACK not yet committed.
func (c *Cursor) InFlight() int { return int(c.win.counts[leased] + c.win.counts[acking]) }

// Stats returns the cursor's numbers.
func (c *Cursor) Stats() Stats {
	s := Stats{
		Start: c.win.start, Floor: c.Floor(), Last: max(c.last, c.win.next-1),
		Counts: c.total, Run: c.run,
		InFlight: uint64(c.InFlight()), Delivered: c.delivered, Retried: c.retried,
	}
	s.Depth = uint64(s.Last - s.Floor)
	s.Unsettled = uint64(s.Last-c.win.next+1) + uint64(c.win.live)
	s.Deferred = uint64(c.win.counts[deferred] + c.win.counts[scheduling])
	s.Retrying = uint64(c.win.live-c.Behind()) - s.InFlight - s.Deferred
	c.timers.addTo(&s)
	return s
}

// NotDue returns how many deferred messages are still ahead of their time. Unlike Stats.Deferred it leaves out those
// that only lack a consumer. If any message is deferred, it costs a pass over the open ones.
func (c *Cursor) NotDue(now time.Duration, wallMs uint64) (n uint64) {
	present := now + c.book.behind
	if !c.book.live {
		present = time.Duration(wallMs) // until Restore, entries hold the recorded wall-clock time
	}
	for pos, left := c.win.head, c.win.counts[deferred]; left > 0; pos++ {
		if e := c.win.at(pos); e.state == deferred {
			if left--; e.at > present {
				n++
			}
		}
	}
	return n + uint64(c.win.counts[scheduling]) + c.timers.notDue(wallMs)
}

// Range is messages that follow each other.
type Range struct{ First, Last Sequence }

// Unsettled returns the messages up to last, the end of the partition, that are not committed as acknowledged or
// dropped, in order. A span counts with its whole range.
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
	case last < c.win.next: // there are no fresh ones
	case n > 0 && list[n-1].Last+1 == c.win.next:
		list[n-1].Last = last
	default:
		list = append(list, Range{c.win.next, last})
	}
	return c.timers.cover(list)
}

// Committed records that the partition's messages up to last are committed, and reports whether an idle cursor now has
// something to deliver.
func (c *Cursor) Committed(last Sequence) bool {
	if last <= c.last {
		return false
	}
	idle := c.win.next > c.last
	c.last = last
	return idle && c.win.next <= last
}

// Own makes o the partition's owner. What an earlier owner still had in flight is available at once.
func (c *Cursor) Own(o Owner) {
	if c.win.owner == o {
		return
	}
	c.Return()
	if c.win.owner = o; c.grace != 0 { // that was for the one before
		c.grace = 0
		c.book.timers.set(c, 0)
	}
}

// Disown leaves the partition without an owner if epoch is the present one's. The host calls Return or Lost before.
func (c *Cursor) Disown(epoch uint64) {
	if c.win.owner.Epoch == epoch {
		c.win.owner = Owner{}
	}
}

// Peek returns the message to deliver next and its attempt: a retry that is due, else the first fresh one. It reports
// false if there is none, or nobody to give it to.
func (c *Cursor) Peek(now time.Duration) (seq Sequence, attempt uint16, ok bool) {
	if !c.Recorded() || c.win.owner == (Owner{}) || c.timers.blocking() {
		return 0, 0, false
	}
	if c.retries.suspectsOnly {
		if e := c.retries.firstSuspect(); e != nil && e.at <= now {
			return e.seq, e.failures + 1, true
		}
		return 0, 0, false
	}
	if e := c.retries.ready(now); e != nil {
		return e.seq, e.failures + 1, true
	}
	if c.win.next > c.last || c.skip != 0 || c.opts.Ordered && c.win.live > 0 || c.keys.holdsFresh() {
		return 0, 0, false
	}
	if c.hasRoom(leased) {
		return c.win.next, 1, true
	}
	c.held = true
	return 0, 0, false
}

// release reports the cursor as ready if a fresh message was held back and need not be any more.
func (c *Cursor) release(fx *Effects) {
	if c.held && c.hasRoom(leased) || c.full && c.hasRoom(deferred) {
		c.held, c.full = false, false
		fx.ready(c)
	}
}

// hasRoom reports whether a fresh message may be opened as leased or deferred. If only other cursors prevent that, the
// cursor waits for them.
func (c *Cursor) hasRoom(s state) bool {
	q, has, most := c.book.room.of(s), c.win.handedOut(), c.opts.MaxOpen
	if s == deferred {
		has, most = int(c.win.counts[deferred]), MaxDeferred
	}
	ok := has < q.share(most)
	if !ok && has < most {
		q.wait(c, has)
	}
	return ok
}

// Deferrable reports whether seq, which Peek has just returned, may still have a delay to wait for: it was neither
// handed out nor deferred. After a restart that includes messages that were in flight, or whose DEFER was lost.
func (c *Cursor) Deferrable(seq Sequence) bool {
	e := c.win.get(seq)
	return e == nil || e.failures == 0 && e.delayMs == 0 && e.delivery == 0
}

// MayDefer reports whether there is room to defer seq, which is Deferrable. If not, the cursor has nothing to offer
// until it is reported as ready.
func (c *Cursor) MayDefer(seq Sequence) bool {
	c.full = seq >= c.win.next && !c.hasRoom(deferred)
	return !c.full
}

// Defer makes seq, which passed MayDefer, wait for left. Other messages overtake it, except in an ordered group. In the
// ledger it is delivered under an id that nobody gets, and then deferred.
func (c *Cursor) Defer(seq Sequence, delivery DeliveryID, left, now time.Duration, wallMs uint64) {
	ms := uint32(min(max(left.Milliseconds(), 1), maxDelayMs))
	at := roundUp(now + c.book.behind + left)
	pos, ok := c.win.open(seq)
	if !ok {
		c.win.addUnsent(c.events(), deferred, 1, delivery)
		pos = c.win.tail - 1
	}
	e := c.win.at(pos)
	e.at, e.delayMs, c.win.delays = at, ms, true
	c.retries.awaitAs(pos, deferred)
	c.events().defers = append(c.events().defers, deferral{seq, ms, wallMs + uint64(ms)})
	c.book.rearm(c, now)
}

// Take delivers seq, which Peek has just returned: the message is under a lease from now on, and its DELIVER is queued.
func (c *Cursor) Take(seq Sequence, delivery DeliveryID, now time.Duration) {
	until := roundUp(now + c.opts.Lease)
	var pos uint64
	if seq == c.win.next {
		c.win.next++
		c.win.add(entry{seq: seq, delivery: delivery, at: until, state: leased})
		pos = c.win.tail - 1
		c.win.lease(pos)
	} else {
		pos = c.retries.claim(seq)
		e := c.win.at(pos)
		if e.failures > 0 {
			c.retried++
		}
		if c.opts.suspect(e) {
			c.retries.trial = seq
		} else if c.retries.trial == seq {
			c.retries.trial = 0 // the group's settings have changed
		}
		e.delivery, e.at = delivery, until
		c.win.set(pos, leased)
		c.book.rearm(c, now)
	}
	if c.opts.Shared {
		c.win.hold(pos, c.win.owner.Member)
	}
	c.delivered++
	if until < c.lease {
		c.lease = until
		c.book.timers.advance(c, until)
	}
	c.events().deliver(seq, delivery, c.win.owner)
}

// Ack takes an acknowledgement. With progress it renews the lease instead; with cumulative it means every delivery to
// the present owner up to seq, of those made no later than delivery. A shared cursor takes no cumulative ones.
func (c *Cursor) Ack(
	seq Sequence, delivery DeliveryID, epoch uint64, progress, cumulative bool, now time.Duration,
) Verdict {
	if v := c.fence(epoch); v != Settling {
		return v
	}
	if cumulative && c.opts.Shared {
		return UnknownDelivery
	}
	if cumulative {
		end, found := c.win.find(seq)
		if found {
			end++
		}
		if progress {
			return c.win.renewUpTo(end, delivery, roundUp(now+c.opts.Lease))
		}
		return c.win.ackUpTo(end, delivery, c.events)
	}
	pos, ok := c.win.leasedAt(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	if progress {
		e := c.win.at(pos)
		e.at = max(e.at, roundUp(now+c.opts.Lease)) // the group's lease may have become shorter
		return Renewed
	}
	c.win.set(pos, acking)
	c.events().ack(seq)
	if c.keys != nil && mutant.Is("key-released-early") {
		c.keys.finish(seq, now)
		c.book.timers.set(c, 0)
	}
	return Settling
}

// Nack fails a delivery: permanently with rejected, otherwise for a retry, at once with soon or after the backoff.
func (c *Cursor) Nack(
	seq Sequence, delivery DeliveryID, epoch uint64, rejected, soon bool, now time.Duration,
) Verdict {
	if v := c.fence(epoch); v != Settling {
		return v
	}
	pos, ok := c.win.leasedAt(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	switch {
	case rejected:
		c.fail(pos, ReasonRejected, 0, now)
	case soon:
		c.fail(pos, ReasonNack, 0, now)
	default:
		c.fail(pos, ReasonNack, backoff, now)
	}
	return Settling
}

// NackAfter is Nack for a retry after a delay of the consumer's choice.
func (c *Cursor) NackAfter(seq Sequence, delivery DeliveryID, epoch uint64, delay, now time.Duration) Verdict {
	if v := c.fence(epoch); v != Settling {
		return v
	}
	pos, ok := c.win.leasedAt(seq, delivery)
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
	pos, ok := c.win.leasedAt(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	c.win.at(pos).at = 0
	c.retries.await(pos)
	return Released
}

func (c *Cursor) fence(epoch uint64) Verdict {
	switch {
	case !c.Recorded():
		return UnknownDelivery
	case c.win.owner == (Owner{}) || c.win.owner.Epoch != epoch:
		return StaleOwner
	default:
		return Settling
	}
}

// Drain keeps leases from expiring before until. The owner is giving the partition back and need not renew the messages
// that it has not started; they return without using an attempt.
func (c *Cursor) Drain(until time.Duration) { c.grace = until }

// Lost ends every lease of the owner as a failed attempt: the connection was lost with the messages in flight.
func (c *Cursor) Lost(now time.Duration) {
	if c.win.counts[leased] == 0 || !c.Recorded() {
		return
	}
	l := c.win.allLeases()
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		if c.win.holds(pos) {
			c.fail(pos, ReasonConnection, backoff, now)
		}
	}
}

// Return ends every lease of the owner without using up an attempt: the member left or gave the partition back.
func (c *Cursor) Return() {
	if c.win.counts[leased] == 0 {
		return
	}
	l := c.win.allLeases()
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		if c.win.holds(pos) {
			c.win.at(pos).at = 0
			c.retries.await(pos)
		}
	}
}

// Park queues the EXHAUSTED of an exhausted message, with the last sequence of the dead-letter topic before its letter
// is written there. The effect Parked follows when it is committed. It reports whether the message was exhausted.
func (c *Cursor) Park(seq, letters Sequence) bool {
	pos, ok := c.win.in(seq, exhausted)
	if !ok || !c.Recorded() {
		return false
	}
	c.win.set(pos, parking)
	c.win.at(pos).delivery = DeliveryID(letters)
	c.events().parks = append(c.events().parks, park{seq, letters})
	return true
}

// Drop queues the DROP of an exhausted or parked message: it is done without having been acknowledged. It reports
// whether the message was one.
func (c *Cursor) Drop(seq Sequence) bool {
	if pos, ok := c.win.in(seq, exhausted); ok && c.Recorded() {
		c.win.set(pos, dropping)
	} else if pos, ok = c.win.in(seq, parked); ok && c.Recorded() {
		c.win.set(pos, burying)
	} else {
		return false
	}
	c.events().drop(seq, 1)
	return true
}

// Ended reports whether seq, which was handed out, will not be delivered again by itself: it is done or out of
// attempts.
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

// Parked reports whether the EXHAUSTED of seq is committed and its DROP is not queued.
func (c *Cursor) Parked(seq Sequence) bool {
	_, ok := c.win.in(seq, parked)
	return ok && c.Recorded()
}

// Skip queues the DROP of all messages below first that were never delivered, because they are not stored any more.
// Nothing fresh is delivered until it is committed.
func (c *Cursor) Skip(first Sequence) {
	if first <= c.win.next || c.skip != 0 || !c.Recorded() {
		return
	}
	c.CloseSpan()
	c.skip = first
	for from := c.win.next; from < first; {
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
	c.win.set(pos, dropping)
	c.events().drop(seq, 1)
	c.book.timers.set(c, 0) // it may have been what the next Tick has to look at
	return true
}

// Expire drops the unfinished messages before first, which are no longer stored. One that is in flight is dropped when
// it returns.
func (c *Cursor) Expire(first Sequence) {
	for pos := c.win.head; pos != c.win.tail && c.win.at(pos).seq < first; pos++ {
		if c.win.at(pos).state.idle() {
			c.Discard(c.win.at(pos).seq)
		}
	}
	// A span that is busy or reaches further finds out what is left when it fires.
	for _, s := range c.timers.spans[:c.timers.from(first)] {
		if c.Seal(&s.Span) {
			c.Fire(&s.Span, nil, 0, 0)
		}
	}
	c.Skip(first)
}

// Seek queues a move of the group to floor: nothing is delivered until it is committed, everything in flight is
// forgotten.
func (c *Cursor) Seek(floor Sequence) {
	q := c.events()
	if !q.seek {
		c.moves++
	}
	q.reset()
	q.seek, q.floor = true, floor
}

// Truncate tells a restored cursor that the partition ends with last, earlier than the cursor knew. The group moves
// there, or to its floor if that is lower, so acknowledged messages above the floor are delivered again.
func (c *Cursor) Truncate(last Sequence) {
	last = min(last, c.Floor())
	c.last = last
	c.Seek(last)
}

// Postpone delays a waiting message that cannot be read at the moment, so that others go first. It returns false in an
// ordered group, and for a message whose DELIVER is not committed and may have to precede theirs.
func (c *Cursor) Postpone(seq Sequence, until, now time.Duration) bool {
	pos, ok := c.win.find(seq)
	if !ok || !c.win.at(pos).state.waits() || !c.Recorded() || c.opts.Ordered || seq >= c.win.known {
		return false
	}
	e := c.win.at(pos)
	if e.state == deferred {
		until += c.book.behind
	}
	e.at = roundUp(until)
	c.retries.awaitAs(pos, e.state)
	c.book.rearm(c, now)
	return true
}

// Burying reports whether a message is in the dead-letter topic, and that isn't committed yet.
func (c *Cursor) Burying() bool { return c.win.counts[burying] > 0 }

// backoff stands for the delay that the group's settings give a failure.
const backoff time.Duration = math.MinInt64

// fail queues a failed attempt. The retry waits until it is committed.
func (c *Cursor) fail(pos uint64, reason Reason, delay, now time.Duration) {
	if delay == backoff {
		delay = c.opts.delay(int(c.win.at(pos).failures)+1, c.book.source)
	}
	if c.opts.MaxAge > 0 {
		delay = min(delay, c.opts.MaxAge+time.Millisecond)
	}
	c.win.set(pos, failing)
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

// expire fails the deliveries whose leases have expired, and frees unused memory.
func (c *Cursor) expire(now time.Duration) {
	if now < max(c.lease, c.grace) {
		return
	}
	c.lease = never
	if c.win.counts[leased] > 0 && c.Recorded() {
		l := c.win.leases(c.win.tail, math.MaxUint64, now)
		for pos, ok := l.next(); ok; pos, ok = l.next() {
			if hosted := c.book.Hosted; hosted == nil || !hosted(c.key.Group, c.win.member(pos)) {
				c.fail(pos, ReasonExpired, backoff, now)
				continue
			}
			c.win.at(pos).at = 0 // a gateway renews leases for as long as it runs, so its worker is not to blame
			c.retries.await(pos)
		}
		c.lease = c.win.earliest()
	}
	if c.retries.count() == 0 {
		c.retries.reset()
	}
	if c.win.live == 0 {
		c.keys = nil
	}
	c.win.shrink()
}

// events returns the queue for the next record.
func (c *Cursor) events() *queue {
	if c.queue == nil {
		c.queue = c.book.takeQueue(c)
	}
	return c.queue
}
