package ledger

import "encoding/binary"

// Each saved lease is a row of LeaseTable:
//
//	key    group u16 | topic u16 | partition u16 | seq u64
//	value  member u64 | until_ms u64 | left_ms u32 | token [16]
//
// The row's PUT follows the message's DELIVER. No DELETE item is ever written. Instead, Apply removes the row when the
// message is delivered again, fails or is finished, when its cursor is reset or removed, and when newer rows fill the
// table.

// LeaseTable holds the saved leases, from feature level 6 on. Only the ledger changes it.
const LeaseTable TableID = 16

const (
	// maxLeaseRows bounds a book's LeaseTable.
	maxLeaseRows  = 1 << 18
	leaseRowBytes = 8 + 8 + 4 + len(LeaseToken{})
)

type leaseRow struct {
	member         uint64 // who may resume the lease, or NoMember
	deadlineUnixMs uint64 // when the lease expires
	remainingMs    uint32 // the most time that Restore grants; no more than the lease had left when it was saved
	token          LeaseToken
}

// isAdvisory reports whether the row belongs to AdvisoryLeases.
func (r *leaseRow) isAdvisory() bool { return r.remainingMs == 0 }

func (r *leaseRow) appendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, r.member)
	dst = binary.BigEndian.AppendUint64(dst, r.deadlineUnixMs)
	return append(binary.BigEndian.AppendUint32(dst, r.remainingMs), r.token[:]...)
}

func decodeLeaseRow(b []byte) (_ leaseRow, ok bool) {
	if len(b) != leaseRowBytes {
		return leaseRow{}, false
	}
	be := binary.BigEndian
	return leaseRow{be.Uint64(b), be.Uint64(b[8:]), be.Uint32(b[16:]), LeaseToken(b[20:])}, true
}

// queuedLeaseRow is a LeaseTable row that waits to be written to a record.
type queuedLeaseRow struct {
	seq      Sequence
	delivery DeliveryID
	row      leaseRow
}

// appliesTo reports whether the row still describes e. An advisory lease outlasts the release of its message.
func (s *queuedLeaseRow) appliesTo(e *openMessage) bool {
	return e.deliveryID == s.delivery && (e.state == leased || (e.state == waiting && s.row.isAdvisory()))
}

// putSavedLeases writes the rows of the leases that have not ended meanwhile, and reports whether all of them fit.
func (w *recordWriter) putSavedLeases(c *Cursor, list *[]queuedLeaseRow) bool {
	for i, s := range *list {
		if w.elementsThatFit(messageRowHeaderBytes+leaseRowBytes, 0) == 0 {
			*list = dropFront(*list, i)
			return false
		}
		if e := c.openSet.openEntry(s.seq); e != nil && s.appliesTo(e) {
			w.putMessageRowHeader(LeaseTable, messageKeyOf(c.key, s.seq), leaseRowBytes)
			w.buf = s.row.appendTo(w.buf)
		}
	}
	*list = nil // rare, so the slice is not kept for reuse
	return true
}

// savedLeaseRows is a book's LeaseTable.
type savedLeaseRows struct{ *Table }

func (b *Book) savedLeaseRows() savedLeaseRows { return savedLeaseRows{b.Table(LeaseTable)} }

func (t savedLeaseRows) find(k Key, seq Sequence) (_ leaseRow, ok bool) {
	key := messageKeyOf(k, seq)
	value, _ := t.Get(key[:])
	return decodeLeaseRow(value)
}

// add stores a row. If the table then exceeds maxLeaseRows, it removes the oldest row.
func (t savedLeaseRows) add(key, value []byte) {
	t.put(key, value)
	if t.Len() > maxLeaseRows {
		t.remove(t.oldest)
	}
}

// deleteSuperseded removes the rows of the messages that an item delivers, fails or finishes. fresh is the first
// sequence that earlier items have not reached. No row exists from there on, so a gap costs no lookups.
func (t savedLeaseRows) deleteSuperseded(it *Item, fresh Sequence) {
	for i := 0; i < it.Len && t.Len() > 0; i++ {
		switch it.Kind {
		case KindDeliver, KindAck, KindDrop, KindFilter:
			if first, count := it.Run(i); first < fresh {
				t.deleteRange(it.Key, first, min(first+Sequence(count), fresh))
			}
		case KindFail:
			seq := it.Failure(i).Sequence
			t.deleteRange(it.Key, seq, seq+1)
		default:
			return
		}
	}
}

// deleteRange removes the rows of cursor k whose sequences are at least first and less than end. It either looks up
// each of those sequences or scans the whole table, whichever takes fewer steps.
func (t savedLeaseRows) deleteRange(k Key, first, end Sequence) {
	if end-first <= Sequence(t.Len()) {
		for seq := first; seq < end; seq++ {
			key := messageKeyOf(k, seq)
			t.delete(key[:])
		}
		return
	}
	for r := t.oldest; r != nil; r = r.newer {
		if of, seq := parseMessageKey(r.key); of == k && first <= seq && seq < end {
			t.remove(r)
		}
	}
}
