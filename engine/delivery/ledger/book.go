package ledger

import (
	"fmt"
	"slices"
	"time"
)

const (
	// minFreeEventQueues is how many empty event queues are kept, whatever they were used for.
	minFreeEventQueues = 1024
	// Removed cursors are freed once they exceed 1/removedCursorsDivisor of all.
	removedCursorsDivisor = 512
)

// Book is the ledger's in-memory state for one journal: the cursors of all consumer groups on the journal's partitions,
// and a set of key-value tables.
type Book struct {
	// Hosted, if set, reports whether a member is a gateway, which consumes on behalf of other clients. When a
	// gateway's lease expires, that does not count as a failed attempt.
	Hosted func(group uint16, member uint64) bool

	onProgress progressFunc

	sharedState
	cursors               map[cursorMapKey]*Cursor
	cursorCountByGroup    map[uint32]int // by group id, widened because Go maps are faster with 32-bit keys
	cursorList            []*Cursor      // for iteration; sorted by key after compactAndSortCursors
	removedCursorsInList  int            // removed cursors that are still in cursorList
	cursorListUnsorted    bool           // cursorList is out of order
	jitterSource          Source
	cursorsByWakeTime     cursorHeap    // by when a lease or a failed message next needs attention
	cursorsByDeferralTime cursorHeap    // by the due time of the next deferred message
	pendingEventQueues    []*eventQueue // queues with events for the next record, oldest first
	freeEventQueues       []*eventQueue // empty queues, kept for reuse
	defaultOpts           Options       // used by a recovered cursor until Configure
	sharedSpanState       bookSpanState
	tables                [lastTableID]Table
	packedTables          packedTables
	// snapshotSectionSizeHint is the expected size of the next snapshot's sections.
	snapshotSectionSizeHint int
}

// sharedState is the part of a book that the components of its cursors use.
type sharedState struct {
	clock
	openLimits *Room // limits the open messages; shared with other books
	// endedLeases collects the leases that have ended since the last call of TakeEnded.
	endedLeases []EndedLeases

	// noRetries and noSpans stay empty. Most cursors never have a retry or a span, so they point to these until
	// retryQueues.ensureHeaps or Book.ensureSpans gives them their own.
	noRetries retryHeaps
	noSpans   delayedSpans
}

// clock says how to interpret the times that a book stores for its open messages.
//
// Leases and retries are timed by the "lease clock", which is the now that the delivery loop passes in. The lease clock
// can stop, for example while the process is paused. Deferred messages are timed by real time, which keeps running.
type clock struct {
	replayFinished    bool          // Book.Restore has ended replay; times are no longer wall-clock
	lagBehindRealTime time.Duration // how far the lease clock lags real time; see Book.LeftOut
}

// dueTime returns when the waiting or deferred message e may be delivered, as a value that can be compared with now. A
// deferred message stores its due time in real time, which can be ahead of now, so dueTime subtracts the difference.
func (k *clock) dueTime(e *openMessage) time.Duration {
	if e.state == deferred {
		return e.dueAt - k.lagBehindRealTime
	}
	return e.dueAt
}

// NewBook returns an empty book. Fill it with Load and Apply, and call Restore before delivering from it. room limits
// the number of open messages, and all books of one goroutine share it. If room is nil, the book gets its own Room with
// a limit of DefaultMaxOpen messages.
func NewBook(source Source, room *Room) *Book {
	if room == nil {
		room = NewRoom(DefaultMaxOpen)
	}
	return &Book{
		cursors: make(map[cursorMapKey]*Cursor), cursorCountByGroup: make(map[uint32]int),
		jitterSource: source, sharedState: sharedState{openLimits: room}, defaultOpts: DefaultOptions(),
		cursorsByDeferralTime: cursorHeap{kind: byDeferralTime}, packedTables: newPackedTables(),
	}
}

// Cursor returns the cursor of k, nil if there is none.
func (b *Book) Cursor(k Key) *Cursor { return b.cursors[k.mapKey()] }

// CursorCount returns the number of cursors.
func (b *Book) CursorCount() int { return len(b.cursors) }

// Knows reports whether the book still has any cursor of the given group, even if the group has been deleted.
func (b *Book) Knows(group uint16) bool { return b.cursorCountByGroup[uint32(group)] > 0 }

// Cursors returns all cursors, sorted by key. The caller borrows the slice until the next change.
func (b *Book) Cursors() []*Cursor {
	b.compactAndSortCursors()
	return b.cursorList
}

// compactAndSortCursors drops removed cursors from cursorList and sorts it. This is done lazily, so that adding or
// removing the cursors of a large group does not cost a pass over the list for each. Cursors are usually added in key
// order, which needs no sort.
func (b *Book) compactAndSortCursors() {
	if b.removedCursorsInList > 0 {
		b.dropRemovedCursors()
	}
	if b.cursorListUnsorted {
		slices.SortFunc(b.cursorList, func(x, y *Cursor) int {
			b.onProgress.report()
			return x.key.Compare(y.key)
		})
		b.cursorListUnsorted = false
	}
}

func (b *Book) dropRemovedCursors() {
	b.cursorList = slices.DeleteFunc(b.cursorList, func(c *Cursor) bool { return c.removed })
	b.removedCursorsInList = 0
}

// Open creates the cursor of k, which must not exist, and queues the START item that records its creation. The cursor's
// first message is floor+1. The cursor retains the pointer opts.
func (b *Book) Open(k Key, opts *Options, floor Sequence) *Cursor {
	c := b.insertCursor(k)
	c.openSet.opts = opts
	c.openSet.initialAckFloor, c.openSet.nextFresh, c.lastCommittedSeq = floor, floor+1, floor
	c.Seek(floor)
	return c
}

// Configure sets a cursor's options, and retains the pointer opts. Call it for each recovered cursor before Restore,
// and whenever the group's settings change. A new MaxAttempts takes effect for a message when that message next fails,
// or at Restore.
func (c *Cursor) Configure(opts *Options) {
	c.openSet.opts = opts
	if c.book.replayFinished {
		c.retries.applyNewOptions()
		c.book.cursorsByWakeTime.setOrRemove(c, 0) // the next Tick recomputes the cursor's timers
	}
}

// Forget queues the removal of a cursor whose group, broadcast member or topic is deleted. The cursor delivers nothing
// more.
func (b *Book) Forget(c *Cursor) {
	c.pendingStartForgetCount++
	q := c.ensureEventQueue()
	seek, floor := q.startQueued && !c.startCommitted, q.startAckFloor // keep an uncommitted START: a FORGET needs one
	q.reset()
	q.startQueued, q.startAckFloor, q.forgetQueued = seek, floor, true
}

func (b *Book) insertCursor(k Key) *Cursor {
	if b.Cursor(k) != nil {
		panic("ledger: a second cursor for " + k.String()) // a bug in the delivery loop, which must check Cursor first
	}
	c := &Cursor{key: k, book: b, delayedSpans: &b.noSpans, nextLeaseExpiry: never}
	c.openSet = openSet{nextFresh: 1, groupID: k.Group, opts: &b.defaultOpts, sharedState: &b.sharedState}
	c.retries = retryQueues{openSet: &c.openSet, retryHeaps: &b.noRetries}
	b.cursors[k.mapKey()] = c
	b.cursorCountByGroup[uint32(k.Group)]++
	if n := len(b.cursorList); n > 0 && b.cursorList[n-1].key.Compare(k) >= 0 {
		b.cursorListUnsorted = true
	}
	b.cursorList = append(b.cursorList, c)
	return c
}

func (b *Book) removeCursor(c *Cursor) {
	b.clearCursor(c)
	c.removed = true
	for _, o := range []*cursorHeap{
		&b.cursorsByWakeTime, &b.cursorsByDeferralTime,
		&b.openLimits.nonDeferredQuota.waitingCursors, &b.openLimits.deferredQuota.waitingCursors,
	} {
		o.setOrRemove(c, never)
	}
	if c.eventQueue != nil {
		c.eventQueue.reset() // AppendRecord removes it from pendingEventQueues
	}
	delete(b.cursors, c.key.mapKey())
	b.cursorCountByGroup[uint32(c.key.Group)]--
	if b.cursorCountByGroup[uint32(c.key.Group)] == 0 {
		delete(b.cursorCountByGroup, uint32(c.key.Group))
	}
	b.removedCursorsInList++
}

func (b *Book) allocEventQueue(c *Cursor) *eventQueue {
	var q *eventQueue
	if n := len(b.freeEventQueues); n > 0 {
		q, b.freeEventQueues = b.freeEventQueues[n-1], b.freeEventQueues[:n-1]
	} else {
		q = new(eventQueue)
	}
	q.cursor = c
	b.pendingEventQueues = append(b.pendingEventQueues, q)
	return q
}

// Pending reports whether any queued events have yet to be written to a record.
func (b *Book) Pending() bool { return len(b.pendingEventQueues) > 0 }

// OnlyDelivers reports whether the next ledger record can be postponed until more events are queued. Two conditions
// must hold. First, nothing waits for the commit of the queued events, which is true of deliveries, deferrals, and most
// FILTER and SCHEDULE items. Second, the number of queued ranges of delivered messages is less than limit.
func (b *Book) OnlyDelivers(limit int) bool {
	runs := 0
	for _, q := range b.pendingEventQueues {
		if len(q.ackedRanges) > 0 || q.cursor.needsPromptCommit(q) {
			return false
		}
		if runs += len(q.deliveredRanges); runs >= limit {
			return false
		}
	}
	return true
}

// Deferrable reports whether the queued events can be committed later without holding up anything but the responses to
// ACKs. It returns false if a delivery, a retry, a dead letter or a reset waits for their commit.
func (b *Book) Deferrable() bool {
	return b.openLimits.nonDeferredQuota.waitingCursors.minKey() == never &&
		!slices.ContainsFunc(b.pendingEventQueues, func(q *eventQueue) bool { return q.cursor.needsPromptCommit(q) })
}

// AppendRecord appends to dst one record with as many of the queued events as fit into MaxRecord bytes, or nothing if
// there are none. The delivery loop proposes the record, and passes it to Apply once it is committed. Call AppendRecord
// until Pending is false.
func (b *Book) AppendRecord(dst []byte, wallMs uint64) []byte {
	w := recordWriter{
		buf: append(dst, recordVersion1), recordOffset: len(dst), maxBufBytes: len(dst) + MaxRecord, nowUnixMs: wallMs,
	}
	taken := 0
	for _, q := range b.pendingEventQueues {
		// Creating or deleting groups takes a queue for every cursor, far more than their traffic may ever need.
		reusable := !(q.startQueued || q.forgetQueued) || len(b.freeEventQueues) < minFreeEventQueues
		if !w.drainQueue(q) {
			break
		}
		taken++
		q.cursor.eventQueue, q.cursor = nil, nil
		if reusable {
			q.reset()
			b.freeEventQueues = append(b.freeEventQueues, q)
		}
	}
	b.pendingEventQueues = slices.Delete(b.pendingEventQueues, 0, taken)
	if len(w.buf) == len(dst)+1 {
		return dst
	}
	return w.buf
}

// Apply applies a committed record. Before Restore, now is ignored and the effects need no action. If the record is
// malformed, Apply returns an error and applies none of it. If an item contradicts earlier records (an ACK of a message
// that was never delivered, a cursor without a START), the items before it stay applied.
func (b *Book) Apply(value []byte, now time.Duration, fx *Effects) error {
	// Decode the whole record first, so that a malformed one changes nothing.
	var it Item
	d := NewDecoder(value)
	for d.Next(&it) {
	}
	if d.Err() != nil {
		return d.Err()
	}
	d = NewDecoder(value)
	for d.Next(&it) {
		if err := b.applyItem(&it, now, fx); err != nil {
			return fmt.Errorf("%w: %s item of %s: %w", ErrRecord, it.Kind, it.Key, err)
		}
	}
	if b.removedCursorsInList > len(b.cursorList)/removedCursorsDivisor {
		b.dropRemovedCursors()
	}
	if b.replayFinished {
		b.openLimits.wakeWaiters(fx)
	}
	return nil
}

func (b *Book) applyItem(it *Item, now time.Duration, fx *Effects) error {
	if it.Kind == KindPut && it.Row.Table == ErrorTable {
		b.errorTexts().add(it.Row.Key, it.Row.Value)
		return nil
	}
	if it.Kind == KindPut && it.Row.Table == LeaseTable {
		b.savedLeaseRows().add(it.Row.Key, it.Row.Value)
		return nil
	}
	if it.Kind.OfTable() {
		if t := b.Packed(it.Row.Table); t != nil {
			return t.apply(it.Kind, &it.Row)
		}
		b.Table(it.Row.Table).apply(it.Kind, &it.Row)
		return nil
	}
	c := b.Cursor(it.Key)
	if it.Kind == KindStart {
		if c == nil {
			c = b.insertCursor(it.Key)
		}
		c.applyStart(it.Floor, fx)
		return nil
	}
	switch {
	case c != nil:
	case it.Kind == KindForget:
		return nil // already removed; a repeated FORGET must not fail the whole book
	default:
		return errMissingStartItem
	}
	b.savedLeaseRows().deleteSuperseded(it, c.openSet.firstUncommittedDeliver())
	onExhausted := func(e *openMessage) { fx.reportExhausted(c, e) }
	switch it.Kind {
	case KindDeliver:
		for i := range it.Len {
			if err := c.retries.applyDeliver(it.Run(i)); err != nil {
				return err
			}
		}
	case KindAck, KindDrop, KindFilter:
		wasSkipping := c.pendingSkipEnd != 0
		for i := range it.Len {
			if err := c.applyFinished(it, i, now); err != nil {
				return err
			}
		}
		c.openSet.removeFinishedEntries()
		if it.Kind == KindDrop || wasSkipping || c.openSet.opts.Ordered || c.openSet.opts.ByKey || c.keyOrder != nil ||
			len(c.retries.suspectOrSetAsideHeap) > 0 {
			fx.markReady(c)
			if b.replayFinished {
				b.rearmTimers(c, now) // the next message to retry may have changed
			}
		}
		c.markReadyIfUnblocked(fx)
	case KindFail:
		for i := range it.Len {
			if err := c.retries.applyFailure(it.Failure(i), now, onExhausted); err != nil {
				return err
			}
		}
		if b.replayFinished {
			b.markReadyIfRetryDue(c, now, fx)
		}
	case KindExhausted:
		return c.openSet.applyExhausted(it.Seq, it.Letters, onExhausted)
	case KindDefer:
		for i := range it.Len {
			if err := c.openSet.applyDefer(it.Deferral(i)); err != nil {
				return err
			}
		}
	case KindSchedule, KindFire, KindAdopt:
		return c.applySpanItem(it, now, fx)
	case KindForget:
		b.removeCursor(c)
		fx.Forgotten = append(fx.Forgotten, it.Key)
	case KindStart, KindPut, KindDelete, KindTrim: // handled at the top of this function
	}
	return nil
}

// Tick expires leases, and reports the cursors that have a retry or a deferred message due. It returns the time of the
// next deadline, or a negative value if there is none.
func (b *Book) Tick(now time.Duration, fx *Effects) time.Duration {
	for b.cursorsByWakeTime.minKey() <= now {
		b.onProgress.report()
		c := b.cursorsByWakeTime.items[0].cursor
		c.expireLeases(now)
		b.markReadyIfRetryDue(c, now, fx)
	}
	for b.nextDeferralTime() <= now {
		b.markReadyIfRetryDue(b.cursorsByDeferralTime.items[0].cursor, now, fx)
	}
	// A cursor that was woken earlier may not have used the free capacity, for example because it has no consumer. Wake
	// the next ones.
	b.openLimits.wakeWaiters(fx)
	next := b.cursorsByWakeTime.minKey()
	if at, ok := b.NextReal(now); ok {
		next = min(next, at)
	}
	if next == never {
		return -1
	}
	return next
}

// expiryUsesAttempt reports whether a lease that expires counts as a failed attempt. holder is the member that held the
// lease. The expiry does not count if no member held the lease (see NoMember). It does not count if holder is a gateway
// either: a gateway renews its leases for as long as it runs, so an expiry says nothing about the message.
func (b *Book) expiryUsesAttempt(c *Cursor, holder uint64) bool {
	if c.openSet.opts.Shared && holder == NoMember {
		return false
	}
	return b.Hosted == nil || !b.Hosted(c.key.Group, holder)
}

// clearCursor discards a cursor's open messages, their error texts and saved leases, and its spans.
func (b *Book) clearCursor(c *Cursor) {
	b.errorTexts().deleteCursorTexts(c.key, &c.openSet.window)
	b.savedLeaseRows().deleteRange(c.key, c.openSet.oldestUnfinishedSeq(), c.openSet.nextFresh)
	c.openSet.removeAll()
	c.retries.reset()
	b.dropSpans(c)
	c.keyOrder = nil
}

// markReadyIfRetryDue adds c to fx.Ready if one of its waiting messages is due, either for delivery or for a review
// (see Options.Review). It then rearms the cursor's timers. The timers cover only future times, so without this check a
// retry that is already due would never be reported.
func (b *Book) markReadyIfRetryDue(c *Cursor, now time.Duration, fx *Effects) {
	if c.retries.nextDueMessage(now) != nil || c.SuspectDue(now) || c.retries.firstRetryReview().dueAt <= now {
		fx.markReady(c)
	}
	b.rearmTimers(c, now)
}

// rearmTimers recomputes a cursor's two timers. One fires at the next lease expiry, retry or review of a failed message
// (see Options.Review). The other fires when the next deferred message is due.
func (b *Book) rearmTimers(c *Cursor, now time.Duration) {
	wake, delay := c.retries.nextDeadlines(now)
	b.cursorsByWakeTime.setOrRemove(c, min(wake, max(c.nextLeaseExpiry, c.noLeaseExpiryBefore)))
	b.cursorsByDeferralTime.setOrRemove(c, delay)
}

// NextTimer returns when Tick next has to check a lease, a retry or a retry review (see Options.Review). The time may
// differ from the one that the last Tick returned.
func (b *Book) NextTimer() (at time.Duration, ok bool) {
	at = b.cursorsByWakeTime.minKey()
	return at, at != never
}

// LeftOut tells the book that some real time has passed which the now arguments do not include, for example while the
// process was paused. missed is the length of that time. Leases and retries are unaffected. Deferred messages wait by
// real time, so missed is subtracted from their remaining wait.
func (b *Book) LeftOut(missed time.Duration) { b.lagBehindRealTime += missed }

// NextReal returns the next deadline for Tick that runs on real time, and so applies even while lease timing is paused
// (see LeftOut). It is the due time of the next deferred message. If a cursor waits for capacity that is already free,
// the deadline is instead just after now.
func (b *Book) NextReal(now time.Duration) (at time.Duration, ok bool) {
	at = b.nextDeferralTime()
	if b.openLimits.canWakeWaiter() {
		at = min(at, now+deadlineQuantum)
	}
	return at, at != never
}

// nextDeferralTime returns when the next deferred message is due, as a value that can be compared with Tick's now.
func (b *Book) nextDeferralTime() time.Duration {
	if at := b.cursorsByDeferralTime.minKey(); at != never {
		return at - b.lagBehindRealTime
	}
	return never
}

// Restore ends the replay of the log, after which the book can deliver. Messages that were in flight become available
// again, unless their leases were saved. Retries wait for the rest of their recorded delay, measured by the wall clock
// but never longer than the whole delay. Restore reports in fx the messages that are out of attempts, and the saved
// leases that are still valid.
func (b *Book) Restore(now time.Duration, wallMs uint64, fx *Effects) {
	b.lagBehindRealTime = 0
	for _, c := range b.Cursors() {
		b.onProgress.report()
		c.retries.restoreAfterReplay(now, wallMs, func(e *openMessage) { fx.reportExhausted(c, e) })
		c.keyOrder = blockUntilKeysKnown(&c.openSet, &c.retries)
		b.markReadyIfRetryDue(c, now, fx)
	}
	b.replayFinished = true
	b.restoreLeases(now, wallMs, fx)
}
