package ledger

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"
)

// NewestSnapshotVersion is the format version of a book's snapshot:
//
//	version u8, cursors u32, then by key
//	  group u16 | topic u16 | partition u16 | member u64 | start u64 | next u64 |
//	  acked u64 | dropped u64 | dead_lettered u64 | open u32, then by sequence
//	    seq u64 | failures u16 | reason u8 | parked u8 | delay_ms u32 | due_ms u64 | letters_last u64
//	then one or more sections by tag: tag u8 | length u32 | body
//
// dead_lettered counts the dropped messages with a dead letter. Every message below next that is not listed or in a
// span is finished. An open message without a failure has reason 0. If it has a delay_ms it was deferred, and its
// due_ms is 0 if it was delivered since.
//
// A snapshot is written in the lowest version, from 2, that can hold it. Version 4 has no sections. Version 3 also has
// no deferred messages, so delay_ms and due_ms are 0 for a message without a failure. Version 2 also lacks member,
// which is 0. Version 1 also lacks dead_lettered, and is only read.
const NewestSnapshotVersion = 5

const (
	snapshotVersion4          = 4 // the first version with deferred messages
	snapshotCursorHeaderBytes = 6 + 6*8 + 4
	snapshotEntryBytes        = 8 + 2 + 1 + 1 + 4 + 8 + 8
)

// SnapshotCursorCount returns how many cursors a snapshot says that it has, or 0 if it is too short.
func SnapshotCursorCount(data []byte) int {
	if len(data) < 5 {
		return 0
	}
	return int(binary.BigEndian.Uint32(data[1:]))
}

// AppendSnapshot appends the state that results from the records committed so far. A message whose DELIVER is not
// committed yet counts as fresh in the snapshot. If the snapshot listed the message and its DELIVER were then lost, the
// log would have a gap before the next DELIVER.
func (b *Book) AppendSnapshot(dst []byte, now time.Duration, wallMs uint64) []byte {
	dst, shared := b.SplitSnapshot(dst, now, wallMs)
	size := 0
	for _, part := range shared {
		size += len(part)
	}
	dst = slices.Grow(dst, size)
	for _, part := range shared {
		dst = append(dst, part...)
	}
	return dst
}

// SplitSnapshot is like AppendSnapshot, but avoids copying the packed tables. The snapshot is the concatenation of the
// two results: head, then each slice in shared. Those slices never change, so any goroutine may read them.
func (b *Book) SplitSnapshot(dst []byte, now time.Duration, wallMs uint64) (head []byte, shared [][]byte) {
	shared = b.packedTables.zeroCopySnapshotSection()
	all := b.Cursors()
	version := byte(2)
	if slices.ContainsFunc(all, func(c *Cursor) bool { return c.key.Member != 0 }) {
		version = 3
	}
	if slices.ContainsFunc(all, func(c *Cursor) bool { return c.startCommitted && c.openSet.anyMessageWasDeferred() }) {
		version = snapshotVersion4
	}
	sectionData := b.appendSections(make([]byte, 0, b.snapshotSectionSizeHint))
	b.snapshotSectionSizeHint = len(sectionData) + len(sectionData)/8
	if len(sectionData) > 0 || len(shared) > 0 {
		version = NewestSnapshotVersion
	}
	dst = append(dst, version)
	countOffset := len(dst)
	dst = binary.BigEndian.AppendUint32(dst, 0)
	n := uint32(0)
	for _, c := range all {
		b.onProgress.report()
		if !b.replayFinished {
			c.openSet.shrink() // free unused memory; after Restore, expireLeases does this
		}
		if !c.startCommitted {
			continue
		}
		n++
		dst = binary.BigEndian.AppendUint16(dst, c.key.Group)
		dst = binary.BigEndian.AppendUint16(dst, c.key.Topic)
		dst = binary.BigEndian.AppendUint16(dst, c.key.Partition)
		if version > 2 {
			dst = binary.BigEndian.AppendUint64(dst, c.key.Member)
		}
		dst = binary.BigEndian.AppendUint64(dst, uint64(c.openSet.initialAckFloor))
		next := c.openSet.firstUncommittedDeliver()
		dst = binary.BigEndian.AppendUint64(dst, uint64(next))
		dst = binary.BigEndian.AppendUint64(dst, c.finishedSinceStart.Acked)
		dst = binary.BigEndian.AppendUint64(dst, c.finishedSinceStart.Dropped)
		dst = binary.BigEndian.AppendUint64(dst, c.finishedSinceStart.DeadLettered)
		openCountOffset := len(dst)
		dst = binary.BigEndian.AppendUint32(dst, 0)
		for p := c.openSet.head; p != c.openSet.tail && c.openSet.entryAt(p).seq < next; p++ {
			if e := c.openSet.entryAt(p); e.state != done {
				dst = e.appendToSnapshot(dst, &b.clock, now, wallMs)
			}
		}
		binary.BigEndian.PutUint32(dst[openCountOffset:], uint32((len(dst)-openCountOffset-4)/snapshotEntryBytes))
	}
	binary.BigEndian.PutUint32(dst[countOffset:], n)
	return append(dst, sectionData...), shared
}

// firstUncommittedDeliver returns the lowest sequence whose DELIVER is not committed.
func (w *openSet) firstUncommittedDeliver() Sequence {
	if w.clock.replayFinished {
		return w.firstUncommittedDeliverSeq
	}
	return w.nextFresh
}

// anyMessageWasDeferred reports whether any open message with a committed DELIVER was deferred, even if it is due by
// now. As a side effect, it clears mayHaveDeferred if the window is empty.
func (w *openSet) anyMessageWasDeferred() bool {
	w.mayHaveDeferred = w.mayHaveDeferred && w.openCount > 0
	if !w.mayHaveDeferred {
		return false
	}
	next := w.firstUncommittedDeliver()
	for p := w.head; p != w.tail && w.entryAt(p).seq < next; p++ {
		if w.entryAt(p).wasDeferred() {
			return true
		}
	}
	return false
}

// appendToSnapshot appends the entry in the snapshot format, with its due time converted to the wall clock.
func (e *openMessage) appendToSnapshot(dst []byte, k *clock, now time.Duration, wallMs uint64) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.seq))
	dst = binary.BigEndian.AppendUint16(dst, e.failedAttempts)
	var (
		reason, isParked   byte
		delayMs            uint32
		due, deadLetterEnd uint64
	)
	switch {
	case e.state != deferred && e.wasDeferred():
		delayMs = e.delayMs
	case e.state == deferred || (e.state.awaitsDelivery() && e.failedAttempts > 0) || e.awaitsRejection():
		delayMs, due = e.delayMs, wallMs
		if !k.replayFinished {
			due = uint64(e.dueAt)
		} else if at := k.dueTime(e); at > now {
			due += uint64((at - now).Milliseconds())
		}
	}
	if e.failedAttempts > 0 {
		reason = byte(e.failureReason)
		if e.state == awaitingDeadLetter || e.state == droppingDeadLettered {
			isParked, deadLetterEnd = 1, uint64(e.deliveryID)
		}
	}
	dst = append(dst, reason, isParked)
	dst = binary.BigEndian.AppendUint32(dst, delayMs)
	dst = binary.BigEndian.AppendUint64(dst, due)
	return binary.BigEndian.AppendUint64(dst, deadLetterEnd)
}

// Load fills an empty book from a snapshot, which it borrows. After an error the book is unusable.
func (b *Book) Load(data []byte) error {
	if len(data) < 5 {
		return fmt.Errorf("%w: snapshot of %d bytes", ErrRecord, len(data))
	}
	version := data[0]
	size := snapshotCursorHeaderBytes
	switch version {
	case 1:
		size -= 16
	case 2:
		size -= 8
	case 3, snapshotVersion4, NewestSnapshotVersion:
	default:
		return fmt.Errorf("%w: snapshot of format version %d, but this program supports up to %d", ErrRecord, version,
			NewestSnapshotVersion)
	}
	n := binary.BigEndian.Uint32(data[1:])
	data = data[5:]
	prev := Key{}
	for i := range n {
		if len(data) < size {
			return fmt.Errorf("%w: snapshot ends within cursor %d of %d", ErrRecord, i+1, n)
		}
		k := Key{Group: binary.BigEndian.Uint16(data), Topic: binary.BigEndian.Uint16(data[2:]),
			Partition: binary.BigEndian.Uint16(data[4:])}
		data = data[6:]
		if version > 2 {
			k.Member = binary.BigEndian.Uint64(data)
			data = data[8:]
		}
		if i > 0 && prev.Compare(k) >= 0 {
			return fmt.Errorf("%w: snapshot has %s out of order", ErrRecord, k)
		}
		prev = k
		if b.Cursor(k) != nil {
			return fmt.Errorf("%w: snapshot has a duplicate cursor for %s", ErrRecord, k)
		}
		c := b.insertCursor(k)
		var err error
		if data, err = c.openSet.loadFromSnapshot(data, version, &c.finishedSinceStart); err != nil {
			return fmt.Errorf("%w: snapshot of %s: %w", ErrRecord, k, err)
		}
		c.startCommitted, c.lastCommittedSeq = true, c.openSet.nextFresh-1
	}
	if version == NewestSnapshotVersion {
		var err error
		if data, err = b.loadSections(data); err != nil {
			return err
		}
		if err = b.checkCursorTotals(); err != nil {
			return err
		}
	}
	if len(data) > 0 {
		return fmt.Errorf("%w: %d trailing bytes after the snapshot", ErrRecord, len(data))
	}
	return nil
}

// loadFromSnapshot reads one cursor's positions and open messages from data into w. It stores the cursor's counts of
// finished messages in n, and returns the rest of data.
func (w *openSet) loadFromSnapshot(data []byte, version byte, n *Counts) ([]byte, error) {
	w.initialAckFloor = Sequence(binary.BigEndian.Uint64(data))
	w.nextFresh = Sequence(binary.BigEndian.Uint64(data[8:]))
	n.Acked = binary.BigEndian.Uint64(data[16:])
	n.Dropped = binary.BigEndian.Uint64(data[24:])
	data = data[32:]
	if version > 1 {
		n.DeadLettered = binary.BigEndian.Uint64(data)
		data = data[8:]
	}
	open := binary.BigEndian.Uint32(data)
	data = data[4:]
	w.mayHaveDeferred = version >= snapshotVersion4
	switch {
	case w.nextFresh == 0 || w.nextFresh > maxSequence || w.initialAckFloor >= w.nextFresh:
		return nil, fmt.Errorf("positions %d and %d out of range", w.initialAckFloor, w.nextFresh)
	case open > maxOpenPerCursor || uint64(open) > uint64(len(data))/snapshotEntryBytes:
		return nil, fmt.Errorf("%d open messages do not fit", open)
	case n.Acked > uint64(w.nextFresh) || n.Dropped > uint64(w.nextFresh) ||
		(version < NewestSnapshotVersion && n.Acked+n.Dropped+uint64(open) != uint64(w.nextFresh-w.initialAckFloor-1)):
		// In the newest version, later sections add to these counts, so checkCursorTotals verifies the sum instead.
		return nil, fmt.Errorf("%d acknowledged, %d dropped and %d unacknowledged do not add up to %d",
			n.Acked, n.Dropped, open, w.nextFresh-w.initialAckFloor-1)
	case n.DeadLettered > n.Dropped:
		return nil, fmt.Errorf("%d dead letters of %d dropped messages", n.DeadLettered, n.Dropped)
	}
	prev := w.initialAckFloor
	for range open {
		e, deadLetterEnd, err := decodeSnapshotEntry(data, version)
		if err != nil {
			return nil, err
		}
		if e.seq <= prev || e.seq >= w.nextFresh {
			return nil, fmt.Errorf("sequence %d out of order", e.seq)
		}
		prev = e.seq
		if e.state == awaitingDeadLetter {
			e.deliveryID = DeliveryID(deadLetterEnd)
		}
		w.appendMessage(e)
		data = data[snapshotEntryBytes:]
	}
	return data, nil
}

func decodeSnapshotEntry(b []byte, version byte) (e openMessage, deadLetterEnd uint64, err error) {
	e = openMessage{
		seq:            Sequence(binary.BigEndian.Uint64(b)),
		failedAttempts: binary.BigEndian.Uint16(b[8:]),
		failureReason:  Reason(b[10]),
		delayMs:        binary.BigEndian.Uint32(b[12:]),
		state:          waiting,
	}
	due := binary.BigEndian.Uint64(b[16:])
	deadLetterEnd = binary.BigEndian.Uint64(b[24:])
	switch {
	case b[11] > 1 || e.failedAttempts > maxFailedAttempts || due > maxSequence:
		return e, 0, fmt.Errorf("sequence %d: field out of range", e.seq)
	case e.failedAttempts == 0 && (e.failureReason != 0 || b[11] != 0 ||
		((e.delayMs != 0 || due != 0) && (version < snapshotVersion4 || e.delayMs == 0))):
		return e, 0, fmt.Errorf("sequence %d: details of a failure that did not happen", e.seq)
	case e.failedAttempts > 0 && (e.failureReason < ReasonNack || e.failureReason > ReasonRejected):
		return e, 0, fmt.Errorf("sequence %d: unknown reason", e.seq)
	case deadLetterEnd != 0 && b[11] == 0:
		return e, 0, fmt.Errorf("sequence %d: has a dead-letter position but is not parked", e.seq)
	}
	if b[11] == 1 {
		e.state = awaitingDeadLetter
		if e.delayMs != 0 || due != 0 {
			return e, 0, fmt.Errorf("sequence %d: parked, but waiting for a retry", e.seq)
		}
	}
	e.dueAt = time.Duration(due)
	if e.failedAttempts == 0 && e.delayMs > 0 {
		e.state = deferred
	}
	return e, deadLetterEnd, nil
}

// wasDeferred reports whether an open message without a failure was deferred, whether or not its delay has ended.
func (e *openMessage) wasDeferred() bool {
	return e.state != done && e.failedAttempts == 0 && e.delayMs > 0
}

// appendCursorKey writes a cursor's key in the format of a snapshot's sections:
//
//	group u16 | topic u16 | partition u16 | member u64
func appendCursorKey(dst []byte, k Key) []byte {
	for _, id := range [...]uint16{k.Group, k.Topic, k.Partition} {
		dst = binary.BigEndian.AppendUint16(dst, id)
	}
	return binary.BigEndian.AppendUint64(dst, k.Member)
}

// decodeCursorKey is the reverse of appendCursorKey. The caller has checked the length of b.
func decodeCursorKey(b []byte) Key {
	be := binary.BigEndian
	return Key{Group: be.Uint16(b), Topic: be.Uint16(b[2:]), Partition: be.Uint16(b[4:]), Member: be.Uint64(b[6:])}
}
