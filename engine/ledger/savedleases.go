package ledger

import (
	"crypto/subtle"
	"time"
)

// Leases are volatile, but the host of a ByKey cursor saves them before a planned change, so that running jobs keep
// their keys. Restore turns each saved lease into a "detached" one, which no member holds. A member can also detach a
// lease before it leaves. A detached lease lasts until one of these happens:
//
//   - The member that held it resumes it, or is back without it.
//   - Somebody who has its token acknowledges or fails the message.
//   - It expires. That uses no attempt, since the worker may have had no way to respond.

// NoMember is the holder of a detached lease.
const NoMember = 0

// DetachedOwner is the owner that SavedLeases.Claim selects.
var DetachedOwner = Owner{Member: NoMember, Epoch: 1}

// LeaseToken is the secret with which a detached lease is claimed. The zero value claims nothing.
type LeaseToken = [16]byte

// SavedLeases saves and detaches the leases of a ByKey cursor in a restored book.
type SavedLeases struct {
	cursor *Cursor
	now    time.Duration
	wallMs uint64
}

// SavedLeasesOf returns the saved leases of c at the given time.
func SavedLeasesOf(c *Cursor, now time.Duration, wallMs uint64) SavedLeases {
	return SavedLeases{c, now, wallMs}
}

// SaveAll queues a row for each lease that a member holds, and returns their number.
func (s SavedLeases) SaveAll() (n int) {
	w := &s.cursor.openSet
	if w.countByState[leased] == 0 || !s.cursor.Recorded() {
		return 0
	}
	l := w.iterAllLeases()
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		if w.leaseHolder(pos) != NoMember { // a detached lease has its row already
			s.queueRow(pos, LeaseToken{})
			n++
		}
	}
	return n
}

// Save queues a row for a lease that a member has just renewed or resumed.
func (s SavedLeases) Save(seq Sequence) {
	pos, _ := s.cursor.openSet.find(seq)
	s.queueRow(pos, LeaseToken{})
}

// Detach takes a lease from the selected owner, makes it expire after left, and queues its row.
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
	s.startDetached(pos, left)
	s.queueRow(pos, token)
	return Settling
}

// Claim selects DetachedOwner if seq has a detached lease with this token, and returns its delivery id.
func (s SavedLeases) Claim(seq Sequence, token LeaseToken) (_ DeliveryID, ok bool) {
	pos, row, ok := findDetached(s.cursor, seq)
	if !ok || token == (LeaseToken{}) || subtle.ConstantTimeCompare(token[:], row.token[:]) == 0 {
		return 0, false
	}
	s.cursor.Select(DetachedOwner)
	return s.cursor.openSet.at(pos).delivery, true
}

// Release ends the lease of seq without using an attempt, if it still waits for this member to resume it.
func (s SavedLeases) Release(seq Sequence, member uint64) bool {
	pos, ok := findResumable(s.cursor, seq, member)
	if ok {
		s.cursor.openSet.at(pos).dueAt = 0
		s.cursor.retries.enqueue(pos)
	}
	return ok
}

func (s SavedLeases) queueRow(pos uint64, token LeaseToken) {
	w, q := &s.cursor.openSet, s.cursor.pendingEvents()
	e := w.at(pos)
	leftMs := uint32(min(max((e.dueAt-s.now).Milliseconds(), 0), maxDelayMs))
	row := leaseRow{member: w.leaseHolder(pos), untilMs: s.wallMs + uint64(leftMs), leftMs: leftMs, token: token}
	q.savedLeases = append(q.savedLeases, savedLease{e.seq, e.delivery, row})
}

// startDetached puts the entry at pos under a detached lease, in place of any lease that it has.
func (s SavedLeases) startDetached(pos uint64, left time.Duration) {
	c, until := s.cursor, roundUpDeadline(s.now+left)
	c.openSet.at(pos).dueAt = until
	c.openSet.setState(pos, leased)
	c.openSet.setLeaseHolder(pos, NoMember)
	c.nextLeaseExpiry = min(c.nextLeaseExpiry, until)
	c.book.cursorsByWakeTime.lowerKey(c, until)
}

// findDetached returns the position and the committed row of seq, if it has a detached lease.
func findDetached(c *Cursor, seq Sequence) (pos uint64, row leaseRow, ok bool) {
	pos, ok = c.openSet.findInState(seq, leased)
	if !ok || c.openSet.leaseHolder(pos) != NoMember {
		return 0, row, false
	}
	row, ok = c.book.leaseRows().find(c.key, seq)
	return pos, row, ok
}

// findResumable returns the position of seq, if it has a detached lease that was saved for the member.
func findResumable(c *Cursor, seq Sequence, member uint64) (pos uint64, ok bool) {
	pos, row, ok := findDetached(c, seq)
	return pos, ok && row.member == member
}

// RestoredLease is a saved lease that Restore has found running. Member may resume it, unless that is NoMember.
type RestoredLease struct {
	Key      Key
	Sequence Sequence
	Member   uint64
}

// restoreLeases gives the saved leases the rest of their time.
func (b *Book) restoreLeases(now time.Duration, wallMs uint64, fx *Effects) {
	for key, value := range b.leaseRows().All() {
		k, seq := parseMessageKey(key)
		row, ok := decodeLeaseRow(value)
		c := b.Cursor(k)
		if !ok || c == nil || !c.opts.ByKey || row.untilMs <= wallMs {
			continue
		}
		// Its key is not known yet. Having been delivered, it is the oldest of that key.
		if pos, ok := c.openSet.findInState(seq, keyBlocked); ok {
			leftMs := min(row.untilMs-wallMs, uint64(row.leftMs)) // the wall clock may have been stepped back
			SavedLeasesOf(c, now, wallMs).startDetached(pos, time.Duration(leftMs)*time.Millisecond)
			fx.RestoredLeases = append(fx.RestoredLeases, RestoredLease{k, seq, row.member})
		}
	}
}
