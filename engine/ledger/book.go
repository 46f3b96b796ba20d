package ledger

import (
	"fmt"
	"slices"
	"time"
)

// Book holds the cursors of the partitions of one journal, and its keyed tables.
type Book struct {
	// Hosted, if set, reports whether a member is a gateway, whose expired leases use no attempt.
	Hosted func(group uint16, member uint64) bool

	clock
	cursors map[packedKey]*Cursor
	groups  map[uint32]int // cursors per group; maps have no fast path for 16-bit keys
	list    []*Cursor      // what is walked is walked in the order of the keys: see tidy
	gone    int            // of list, those that were removed
	mixed   bool           // list is out of order
	source  Source
	room    *Room
	timers  order    // of the cursors, byWake
	delays  order    // byDelay
	dirty   []*queue // with events for the next record, in the order in which they became so
	spare   []*queue
	def     Options
	spans   spanTotals
	tables  [MaxTableID]Table
	// sectionBytes is the expected size of the next snapshot's sections.
	sectionBytes int

	ended []EndedLeases // see TakeEnded
}

// clock says how to read the times in a book's entries.
type clock struct {
	live   bool          // Restore has run, so they are monotonic
	behind time.Duration // how far the time of leases and retries lags real time
}

// due returns when a waiting message is offered. Deferred ones wait by real time.
func (k *clock) due(e *entry) time.Duration {
	if e.state == deferred {
		return e.at - k.behind
	}
	return e.at
}

// NewBook makes an empty book, to be filled by Load and Apply and brought to life by Restore. The books of one
// goroutine share room; nil gives the book room for DefaultMaxOpen messages of its own.
func NewBook(source Source, room *Room) *Book {
	if room == nil {
		room = NewRoom(DefaultMaxOpen)
	}
	return &Book{
		cursors: make(map[packedKey]*Cursor), groups: make(map[uint32]int),
		source: source, room: room, def: DefaultOptions(),
		delays: order{of: byDelay},
	}
}

// Cursor returns the cursor of k, nil if there is none.
func (b *Book) Cursor(k Key) *Cursor { return b.cursors[k.packed()] }

// Knows tells whether there are cursors of a group, deleted or not.
func (b *Book) Knows(group uint16) bool { return b.groups[uint32(group)] > 0 }

// Cursors returns all cursors in the order of their keys. The slice is the book's own: borrowed, until the next change.
func (b *Book) Cursors() []*Cursor {
	b.tidy()
	return b.list
}

// tidy puts the list of cursors in order. It is left to those who walk all of it anyway: cursors come in the order of
// their keys as a rule, and a group of many partitions goes as quickly as it has come.
func (b *Book) tidy() {
	if b.gone > 0 {
		b.list = slices.DeleteFunc(b.list, func(c *Cursor) bool { return c.gone })
		b.gone = 0
	}
	if b.mixed {
		slices.SortFunc(b.list, func(x, y *Cursor) int { return x.key.Compare(y.key) })
		b.mixed = false
	}
}

// Open makes the cursor of k, which must not exist, with the group starting after floor; its START is queued. opts is
// kept.
func (b *Book) Open(k Key, opts *Options, floor Sequence) *Cursor {
	c := b.insert(k)
	c.opts, c.win.opts = opts, opts
	c.win.start, c.win.next, c.last = floor, floor+1, floor
	c.Seek(floor)
	return c
}

// Configure gives a cursor its group's options, which are kept: before Restore to one that recovery has made, later
// where the group's settings have changed. Failures so far count towards another maximum of attempts from the next one
// on.
func (c *Cursor) Configure(opts *Options) {
	if c.opts, c.win.opts = opts, opts; c.book.live {
		c.retries.reconsider()
		c.book.timers.set(c, 0) // the next Tick finds out what it has to wait for now
	}
}

// Forget queues the end of a cursor: its group or topic is deleted. Nothing is delivered from it any more.
func (b *Book) Forget(c *Cursor) {
	c.moves++
	q := c.events()
	seek, floor := q.seek && !c.begun, q.floor // a FORGET needs a START before it
	q.reset()
	q.seek, q.floor, q.forget = seek, floor, true
}

func (b *Book) insert(k Key) *Cursor {
	if b.Cursor(k) != nil {
		panic("ledger: a second cursor for " + k.String()) // a bug of the host: it asks Cursor first
	}
	c := &Cursor{key: k, book: b, opts: &b.def, lease: never}
	c.win = openSet{next: 1, group: k.Group, opts: c.opts, clock: &b.clock, room: b.room, ended: &b.ended}
	c.retries, c.timers = retries{win: &c.win}, timers{win: &c.win, totals: &b.spans}
	b.cursors[k.packed()] = c
	b.groups[uint32(k.Group)]++
	if n := len(b.list); n > 0 && b.list[n-1].key.Compare(k) >= 0 {
		b.mixed = true
	}
	b.list = append(b.list, c)
	return c
}

func (b *Book) remove(c *Cursor) {
	b.empty(c)
	c.gone = true
	for _, o := range []*order{&b.timers, &b.delays, &b.room.handed.waiting, &b.room.deferred.waiting} {
		o.set(c, never)
	}
	if c.queue != nil {
		c.queue.reset() // AppendRecord takes it from the list
	}
	delete(b.cursors, c.key.packed())
	if b.groups[uint32(c.key.Group)]--; b.groups[uint32(c.key.Group)] == 0 {
		delete(b.groups, uint32(c.key.Group))
	}
	if b.gone++; b.gone > len(b.list)/2 {
		b.tidy()
	}
}

func (b *Book) takeQueue(c *Cursor) *queue {
	var q *queue
	if n := len(b.spare); n > 0 {
		q, b.spare = b.spare[n-1], b.spare[:n-1]
	} else {
		q = new(queue)
	}
	q.cursor = c
	b.dirty = append(b.dirty, q)
	return q
}

// Pending tells whether events are queued that no record has taken yet.
func (b *Book) Pending() bool { return len(b.dirty) > 0 }

// OnlyDelivers tells whether nothing but deliveries and skips is queued, in fewer than limit runs: nobody waits for
// their record, so it may be put off until something else is queued.
func (b *Book) OnlyDelivers(limit int) bool {
	runs := 0
	for _, q := range b.dirty {
		if len(q.acks) > 0 || q.cursor.awaits(q) {
			return false
		}
		if runs += len(q.delivers); runs >= limit {
			return false
		}
	}
	return true
}

// Deferrable reports whether only the responses to ACKs wait for the queued events: no delivery, retry, dead letter or
// reset does.
func (b *Book) Deferrable() bool {
	return b.room.handed.waiting.first() == never &&
		!slices.ContainsFunc(b.dirty, func(q *queue) bool { return q.cursor.awaits(q) })
}

// AppendRecord appends to dst one record with as many of the queued events as fit into MaxRecord bytes; it appends
// nothing if there are none. The host proposes it, and hands it to Apply when it has committed. Call it until Pending
// is false.
func (b *Book) AppendRecord(dst []byte, wallMs uint64) []byte {
	w := writer{buf: append(dst, recordVersion1), start: len(dst), limit: len(dst) + MaxRecord, wallMs: wallMs}
	taken := 0
	for _, q := range b.dirty {
		if !w.take(q) {
			break
		}
		taken++
		q.cursor.queue, q.cursor = nil, nil
		q.reset()
		b.spare = append(b.spare, q)
	}
	b.dirty = shift(b.dirty, taken)
	if len(w.buf) == len(dst)+1 {
		return dst
	}
	return w.buf
}

// Apply folds a committed record. While the book is being recovered, before Restore, now is ignored and there are no
// effects. An error means that the record can't be the ledger's; none of it was applied unless the error is about its
// place in the history (an ACK of what was never delivered, a cursor without a START).
func (b *Book) Apply(value []byte, now time.Duration, fx *Effects) error {
	var it Item
	d := NewDecoder(value)
	for d.Next(&it) {
	}
	if d.Err() != nil {
		return d.Err()
	}
	d = NewDecoder(value)
	for d.Next(&it) {
		if err := b.apply(&it, now, fx); err != nil {
			return fmt.Errorf("%w: %s item of %s: %w", ErrRecord, it.Kind, it.Key, err)
		}
	}
	if b.live {
		b.room.offer(fx)
	}
	return nil
}

func (b *Book) apply(it *Item, now time.Duration, fx *Effects) error {
	if it.Kind == KindPut && it.Row.Table == ErrorTable {
		b.errorTexts().add(it.Row.Key, it.Row.Value)
		return nil
	}
	if it.Kind.OfTable() {
		b.Table(it.Row.Table).apply(it.Kind, &it.Row)
		return nil
	}
	c := b.Cursor(it.Key)
	if it.Kind == KindStart {
		if c == nil {
			c = b.insert(it.Key)
		}
		c.applyStart(it.Floor, fx)
		return nil
	}
	switch {
	case c != nil:
	case it.Kind == KindForget:
		return nil // it is gone already, which is no reason to give up all the others
	default:
		return errNoStart
	}
	spent := func(e *entry) { fx.spent(c, e) }
	switch it.Kind {
	case KindDeliver:
		for i := range it.Len {
			if err := c.retries.applyDeliver(it.Run(i)); err != nil {
				return err
			}
		}
	case KindAck, KindDrop, KindFilter:
		passing := c.skip != 0
		for i := range it.Len {
			if err := c.applyDone(it, i, now); err != nil {
				return err
			}
		}
		c.win.trim()
		if it.Kind == KindDrop || passing || c.opts.Ordered || c.keys != nil || len(c.retries.aside) > 0 {
			if fx.ready(c); b.live {
				b.rearm(c, now) // another message may be the first one, or the next suspect's turn has come
			}
		}
		c.release(fx)
	case KindFail:
		for i := range it.Len {
			if err := c.retries.applyFailure(it.Failure(i), now, spent); err != nil {
				return err
			}
		}
		if b.live {
			b.offerRetries(c, now, fx)
		}
	case KindExhausted:
		return c.win.applyExhausted(it.Seq, it.Letters, spent)
	case KindDefer:
		for i := range it.Len {
			if err := c.win.applyDefer(it.Deferral(i)); err != nil {
				return err
			}
		}
	case KindSchedule, KindFire, KindAdopt:
		return c.applyTimers(it, now, fx)
	case KindForget:
		b.remove(c)
		fx.Forgotten = append(fx.Forgotten, it.Key)
	case KindStart, KindPut, KindDelete, KindTrim: // above
	}
	return nil
}

// Tick ends the leases that have run out and finds the retries that are due. It returns the time of the next deadline,
// or a negative one if there is none.
func (b *Book) Tick(now time.Duration, fx *Effects) time.Duration {
	for b.timers.first() <= now {
		c := b.timers.list[0].cursor
		c.expire(now)
		b.offerRetries(c, now, fx)
	}
	for b.nextDelay() <= now {
		b.offerRetries(b.delays.list[0].cursor, now, fx)
	}
	// Those that were offered room before may have left it: nobody reads them at present, say.
	b.room.offer(fx)
	next := b.timers.first()
	if at, ok := b.NextReal(now); ok {
		next = min(next, at)
	}
	if next == never {
		return -1
	}
	return next
}

// empty closes all messages of a cursor, and forgets their error texts.
func (b *Book) empty(c *Cursor) {
	b.errorTexts().forgetAll(c.key, &c.win.window)
	c.win.removeAll()
	c.retries.reset()
	c.timers.reset()
	c.keys = nil
}

// offerRetries reports the cursor as ready if a retry is due, and sets the timer. The retry may have become due since
// the last Tick, which would not look for it any more once the timer is set to something later.
func (b *Book) offerRetries(c *Cursor, now time.Duration, fx *Effects) {
	if c.retries.ready(now) != nil || c.SuspectDue(now) || c.retries.firstReview().at <= now {
		fx.ready(c)
	}
	b.rearm(c, now)
}

// rearm sets a cursor's timers to the next lease deadline or retry, and to the next deferred message.
func (b *Book) rearm(c *Cursor, now time.Duration) {
	wake, delay := c.retries.deadlines(now)
	b.timers.set(c, min(wake, max(c.lease, c.grace)))
	b.delays.set(c, delay)
}

// NextTimer returns when Tick has to look at a lease, a retry or a review. That may have changed since it last ran.
func (b *Book) NextTimer() (at time.Duration, ok bool) {
	at = b.timers.first()
	return at, at != never
}

// LeftOut tells that a time has passed that is missing from now. Leases and retries take no notice, but deferred
// messages, which wait by real time, become due that much earlier.
func (b *Book) LeftOut(missed time.Duration) { b.behind += missed }

// NextReal returns when Tick is to be called although the clock of leases and retries stands still: when the next
// deferred message is due, or there is room to offer.
func (b *Book) NextReal(now time.Duration) (at time.Duration, ok bool) {
	at = b.nextDelay()
	if b.room.wanted() {
		at = min(at, now+quantum)
	}
	return at, at != never
}

func (b *Book) nextDelay() time.Duration {
	if at := b.delays.first(); at != never {
		return at - b.behind
	}
	return never
}

// Restore ends recovery: deliveries that were in flight are available again, retries wait for what remains of their
// recorded delay, by the wall clock but at least 0 and at most the whole delay. Exhausted and parked messages are
// reported.
func (b *Book) Restore(now time.Duration, wallMs uint64, fx *Effects) {
	b.behind = 0
	for _, c := range b.Cursors() {
		c.retries.restore(now, wallMs, func(e *entry) { fx.spent(c, e) })
		c.keys = unreadKeys(&c.win, &c.retries)
		b.offerRetries(c, now, fx)
	}
	b.live = true
}
