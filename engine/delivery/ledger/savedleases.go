package ledger

import (
	"crypto/subtle"
	"math"
	"time"
)

// Leases normally exist only in memory. Before a planned stop or change of leader, the delivery loop saves the leases
// of some work queues in the ledger, so that messages which are still being processed keep blocking their keys, and keep
// counting toward the queue's limit. Restore turns each saved lease into a "detached" one, which no member holds. A
// member can also detach a lease before it leaves. A detached lease lasts until one of these happens:
//
//   - The member that held it resumes it, or returns and does not resume it.
//   - Somebody who has its token acknowledges or fails the message.
//   - It expires. That uses no attempt, since the worker may have had no way to respond.

// NoMember is the member id of a "detached" lease, which stays in force although no member holds it.
const NoMember = 0

// DetachedOwner stands in for the owner when a client acknowledges or fails a message whose lease no member holds.
// SavedLeases.Claim makes it the cursor's owner.
var DetachedOwner = Owner{Member: NoMember, Epoch: 1}

// LeaseToken is the secret that a client presents to finish a message whose lease no member holds; see
// SavedLeases.Claim. The zero value matches no lease.
type LeaseToken = [16]byte

// SavedLeases writes a cursor's leases to the ledger, so that they survive a restart or a change of leader. It can also
// detach a lease, so that the lease outlives its member. It is for work queues, and may be used only after
// Book.Restore.
type SavedLeases struct {
	cursor *Cursor
	now    time.Duration
	wallMs uint64
}

// SavedLeasesOf returns the saved leases of c at the given time.
func SavedLeasesOf(c *Cursor, now time.Duration, wallMs uint64) SavedLeases {
	return SavedLeases{c, now, wallMs}
}

// WholeLease is the grace period that lets a saved lease last until it expires.
const WholeLease time.Duration = math.MaxInt64

// SaveAll queues a LeaseTable row for each lease that a member holds, and returns the number of rows. A member's grace
// period is how long its leases may last after Restore unless it resumes them. With 0 they are not saved.
func (s SavedLeases) SaveAll(graceOf func(member uint64) time.Duration) (n int) {
	w := &s.cursor.openSet
	if w.countByState[leased] == 0 || !s.cursor.Recorded() {
		return 0
	}
	l := w.iterAllLeases()
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		member := w.leaseHolder(pos)
		if member == NoMember { // it has its row already
			continue
		}
		if grace := graceOf(member); grace > 0 {
			s.queueLeaseRow(pos, LeaseToken{}, grace)
			n++
		}
	}
	return n
}

// Save queues a LeaseTable row for a lease that a member has just renewed or resumed. grace is as in SaveAll.
func (s SavedLeases) Save(seq Sequence, grace time.Duration) {
	pos, _ := s.cursor.openSet.find(seq)
	s.queueLeaseRow(pos, LeaseToken{}, grace)
}

// Detach takes a lease away from the member that Cursor.Select named, and keeps it in force without any member. left is
// how long the lease then lasts. Detach queues a LeaseTable row with token, which a client must present to Claim the
// lease.
func (s SavedLeases) Detach(
	seq Sequence, delivery DeliveryID, epoch uint64, left time.Duration, token LeaseToken,
) Verdict {
	if v := s.cursor.checkOwnerEpoch(epoch); v != Settling {
		return v
	}
	pos, ok := s.cursor.openSet.findOwnedLease(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	s.startDetachedLease(pos, left)
	s.queueLeaseRow(pos, token, WholeLease)
	return Settling
}

// Claim checks that seq has a lease that no member holds, and that token matches that lease. If so, Claim makes
// DetachedOwner the cursor's owner and returns the lease's delivery id, so that the caller can call Cursor.Ack or
// Cursor.Nack.
func (s SavedLeases) Claim(seq Sequence, token LeaseToken) (_ DeliveryID, ok bool) {
	pos, row, ok := findDetachedLease(s.cursor, seq)
	if !ok || token == (LeaseToken{}) || subtle.ConstantTimeCompare(token[:], row.token[:]) == 0 {
		return 0, false
	}
	s.cursor.Select(DetachedOwner)
	return s.cursor.openSet.entryAt(pos).deliveryID, true
}

// Release ends the saved lease of seq without counting a failed attempt. It does so only if the lease was saved for the
// given member and has not been resumed, and it reports whether it did.
func (s SavedLeases) Release(seq Sequence, member uint64) bool {
	pos, ok := findResumableLease(s.cursor, seq, member)
	if ok {
		s.cursor.openSet.entryAt(pos).dueAt = 0
		s.cursor.retries.enqueue(pos)
	}
	return ok
}

// ReleaseBefore ends the detached leases of the messages before first, without counting failed attempts.
func (s SavedLeases) ReleaseBefore(first Sequence) {
	w := &s.cursor.openSet
	for pos := w.head; pos != w.tail && w.entryAt(pos).seq < first; pos++ {
		if e := w.entryAt(pos); e.state == leased && w.leaseHolder(pos) == NoMember {
			e.dueAt = 0
			s.cursor.retries.enqueue(pos)
		}
	}
}

func (s SavedLeases) queueLeaseRow(pos uint64, token LeaseToken, grace time.Duration) {
	w, q := &s.cursor.openSet, s.cursor.ensureEventQueue()
	e := w.entryAt(pos)
	leftMs := uint32(min(max((e.dueAt-s.now).Milliseconds(), 0), maxDelayMs))
	row := leaseRow{
		member: w.leaseHolder(pos), deadlineUnixMs: s.wallMs + uint64(leftMs),
		remainingMs: uint32(min(int64(leftMs), grace.Milliseconds())), token: token,
	}
	q.leaseRowsToSave = append(q.leaseRowsToSave, queuedLeaseRow{e.seq, e.deliveryID, row})
}

// startDetachedLease gives the message at pos a lease that no member holds, replacing any other lease. left is how long
// the new lease lasts.
func (s SavedLeases) startDetachedLease(pos uint64, left time.Duration) {
	c, until := s.cursor, roundUpDeadline(s.now+left)
	c.openSet.entryAt(pos).dueAt = until
	c.openSet.setState(pos, leased)
	c.openSet.setLeaseHolder(pos, NoMember)
	c.nextLeaseExpiry = min(c.nextLeaseExpiry, until)
	c.book.cursorsByWakeTime.lowerKey(c, until)
}

// findDetachedLease returns the window position and the committed LeaseTable row of seq. ok is false unless seq has a
// lease that no member holds.
func findDetachedLease(c *Cursor, seq Sequence) (pos uint64, row leaseRow, ok bool) {
	pos, ok = c.openSet.findInState(seq, leased)
	if !ok || c.openSet.leaseHolder(pos) != NoMember {
		return 0, row, false
	}
	row, ok = c.book.savedLeaseRows().find(c.key, seq)
	return pos, row, ok
}

// findResumableLease returns the window position of seq. ok is false unless the lease of seq was saved for the given
// member, and no member holds it now.
func findResumableLease(c *Cursor, seq Sequence, member uint64) (pos uint64, ok bool) {
	pos, row, ok := findDetachedLease(c, seq)
	return pos, ok && row.member == member
}

// RestoredLease is a saved lease that had not expired at Restore. Member is the member that may resume it, or NoMember
// if no member may.
type RestoredLease struct {
	Key      Key
	Sequence Sequence
	Member   uint64
}

// restoreLeases puts each saved lease that has not expired back in force for its remaining time. No member holds such a
// lease until its former holder resumes it.
func (b *Book) restoreLeases(now time.Duration, wallMs uint64, fx *Effects) {
	for key, value := range b.savedLeaseRows().All() {
		k, seq := parseMessageKey(key)
		row, ok := decodeLeaseRow(value)
		c := b.Cursor(k)
		if !ok || c == nil || !c.openSet.opts.Shared || row.isAdvisory() || row.deadlineUnixMs <= wallMs {
			continue
		}
		state := waiting
		if c.openSet.opts.ByKey {
			// The message is keyBlocked only because Restore does not know its key yet. It may be leased all the same:
			// it has been delivered before, so it is the oldest open message of its key.
			state = keyBlocked
		}
		if pos, ok := c.openSet.findInState(seq, state); ok {
			// remainingMs also bounds the lease if the wall clock has been stepped back.
			leftMs := min(row.deadlineUnixMs-wallMs, uint64(row.remainingMs))
			SavedLeasesOf(c, now, wallMs).startDetachedLease(pos, time.Duration(leftMs)*time.Millisecond)
			fx.RestoredLeases = append(fx.RestoredLeases, RestoredLease{k, seq, row.member})
		}
	}
}
