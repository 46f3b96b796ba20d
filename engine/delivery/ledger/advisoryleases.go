package ledger

import (
	"iter"
	"time"
)

// AdvisoryLeases records which messages of a cursor may still be running after a planned stop or change of leader.
// Unlike a saved lease, an advisory one does not keep its message from being delivered again, which ends it.
//
// It is a LeaseTable row with a deadline but no remaining time.
type AdvisoryLeases struct {
	cursor *Cursor
	now    time.Duration
	wallMs uint64
}

// AdvisoryLeasesOf returns the advisory leases of c at the given time. Use it only after Book.Restore.
func AdvisoryLeasesOf(c *Cursor, now time.Duration, wallMs uint64) AdvisoryLeases {
	return AdvisoryLeases{c, now, wallMs}
}

// SaveAll queues a row for each lease of the wanted members, oldest message first, up to limit rows. It returns their
// number.
func (a AdvisoryLeases) SaveAll(limit int, wanted func(member uint64) bool) (n int) {
	w := &a.cursor.openSet
	if w.countByState[leased] == 0 || !a.cursor.Recorded() {
		return 0
	}
	l := w.iterAllLeases()
	for pos, ok := l.next(); ok && n < limit; pos, ok = l.next() {
		e, member := w.entryAt(pos), w.leaseHolder(pos)
		if member != NoMember && wanted(member) && a.Save(e.seq, member, e.dueAt-a.now) {
			n++
		}
	}
	return n
}

// Save queues a row for the latest delivery of seq, which must be open. left is how long its worker may still run it.
// Save reports false if half of the table is in use, so that advisory leases do not push out saved ones.
func (a AdvisoryLeases) Save(seq Sequence, member uint64, left time.Duration) bool {
	c := a.cursor
	if c.book.savedLeaseRows().Len() >= maxLeaseRows/2 {
		return false
	}
	row := leaseRow{member: member, deadlineUnixMs: a.wallMs + uint64(max(left.Milliseconds(), 0))}
	q := c.ensureEventQueue()
	q.leaseRowsToSave = append(q.leaseRowsToSave, queuedLeaseRow{seq, c.openSet.openEntry(seq).deliveryID, row})
	return true
}

// Holder returns the member for which seq has a committed advisory lease. ok is false if it has none or it has expired.
func (a AdvisoryLeases) Holder(seq Sequence) (member uint64, ok bool) {
	row, ok := a.cursor.book.savedLeaseRows().find(a.cursor.key, seq)
	return row.member, ok && row.isAdvisory() && a.wallMs < row.deadlineUnixMs
}

// AllAdvisoryLeases yields the advisory leases of b that have not expired, each with the time that it has left.
func AllAdvisoryLeases(b *Book, wallMs uint64) iter.Seq2[RestoredLease, time.Duration] {
	return func(yield func(RestoredLease, time.Duration) bool) {
		for key, value := range b.savedLeaseRows().All() {
			row, ok := decodeLeaseRow(value)
			if !ok || !row.isAdvisory() || row.deadlineUnixMs <= wallMs {
				continue
			}
			k, seq := parseMessageKey(key)
			left := time.Duration(min(row.deadlineUnixMs-wallMs, maxDelayMs)) * time.Millisecond
			if !yield(RestoredLease{k, seq, row.member}, left) {
				return
			}
		}
	}
}
