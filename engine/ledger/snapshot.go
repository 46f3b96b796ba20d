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
//	  group u16 | topic u16 | partition u16 | member u64 | start u64 | next u64 | acked u64 | dropped u64 | buried u64 | open u32,
//	  then by sequence
//	    seq u64 | failures u16 | reason u8 | parked u8 | delay_ms u32 | due_ms u64 | letters_last u64
//	then one or more sections by tag: tag u8 | length u32 | body
//
// Version 4 has no sections; it is written where all of them are empty.
// A message without a failure that has a delay_ms was deferred; due_ms is 0 if it was handed out since.
// In version 3 open messages without a failure have delay_ms and due_ms 0: it is written where none is deferred. Version 2 does not have
// member, which is 0; it is written where no cursor belongs to a member either. Version 1 does not have
// buried either, the number of the dropped that have a dead letter; it is only read.
//
// Open messages without a failure have reason 0. Everything below next that is not listed is done.
const NewestSnapshotVersion = 5

const (
	snapshotDefers = 4 // the first version with deferred messages
	snapshotCursor = 6 + 6*8 + 4
	snapshotEntry  = 8 + 2 + 1 + 1 + 4 + 8 + 8
)

// AppendSnapshot appends the state that the committed records up to now have made. A message whose delivery is not on record yet is a fresh
// one in it: a delivery that is never recorded would leave a gap before the next one that is.
func (b *Book) AppendSnapshot(dst []byte, now time.Duration, wallMs uint64) []byte {
	all := b.Cursors()
	version := byte(2)
	if slices.ContainsFunc(all, func(c *Cursor) bool { return c.key.Member != 0 }) {
		version = 3
	}
	if slices.ContainsFunc(all, func(c *Cursor) bool { return c.begun && c.win.defers() }) {
		version = snapshotDefers
	}
	extra := b.appendSections(make([]byte, 0, b.sectionBytes))
	if b.sectionBytes = len(extra) + len(extra)/8; len(extra) > 0 {
		version = NewestSnapshotVersion
	}
	dst = append(dst, version)
	count := len(dst)
	dst = binary.BigEndian.AppendUint32(dst, 0)
	n := uint32(0)
	for _, c := range all {
		if !b.live {
			c.win.shrink() // a live book does so when leases end
		}
		if !c.begun {
			continue
		}
		n++
		dst = binary.BigEndian.AppendUint16(dst, c.key.Group)
		dst = binary.BigEndian.AppendUint16(dst, c.key.Topic)
		dst = binary.BigEndian.AppendUint16(dst, c.key.Partition)
		if version > 2 {
			dst = binary.BigEndian.AppendUint64(dst, c.key.Member)
		}
		dst = binary.BigEndian.AppendUint64(dst, uint64(c.win.start))
		next := c.win.recorded()
		dst = binary.BigEndian.AppendUint64(dst, uint64(next))
		dst = binary.BigEndian.AppendUint64(dst, c.total.Acked)
		dst = binary.BigEndian.AppendUint64(dst, c.total.Dropped)
		dst = binary.BigEndian.AppendUint64(dst, c.total.Buried)
		open := len(dst)
		dst = binary.BigEndian.AppendUint32(dst, 0)
		for p := c.win.head; p != c.win.tail && c.win.at(p).seq < next; p++ {
			if e := c.win.at(p); e.state != done {
				dst = e.appendTo(dst, &b.clock, now, wallMs)
			}
		}
		binary.BigEndian.PutUint32(dst[open:], uint32((len(dst)-open-4)/snapshotEntry))
	}
	binary.BigEndian.PutUint32(dst[count:], n)
	return append(dst, extra...)
}

// recorded returns the lowest sequence whose delivery is not committed.
func (w *openSet) recorded() Sequence {
	if w.clock.live {
		return w.known
	}
	return w.next
}

// defers reports whether a committed message was deferred, even if it is due by now.
func (w *openSet) defers() bool {
	w.delays = w.delays && w.live > 0
	if !w.delays {
		return false
	}
	next := w.recorded()
	for p := w.head; p != w.tail && w.at(p).seq < next; p++ {
		if w.at(p).delayed() {
			return true
		}
	}
	return false
}

func (e *entry) appendTo(dst []byte, k *clock, now time.Duration, wallMs uint64) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.seq))
	dst = binary.BigEndian.AppendUint16(dst, e.failures)
	var (
		reason, isParked byte
		delayMs          uint32
		due, letters     uint64
	)
	switch {
	case e.state != deferred && e.delayed():
		delayMs = e.delayMs
	case e.state == deferred || e.state.idle() && e.failures > 0:
		delayMs, due = e.delayMs, wallMs
		if !k.live {
			due = uint64(e.at)
		} else if at := k.due(e); at > now {
			due += uint64((at - now).Milliseconds())
		}
	}
	if e.failures > 0 {
		reason = byte(e.reason)
		if e.state == parked || e.state == burying {
			isParked, letters = 1, uint64(e.delivery)
		}
	}
	dst = append(dst, reason, isParked)
	dst = binary.BigEndian.AppendUint32(dst, delayMs)
	dst = binary.BigEndian.AppendUint64(dst, due)
	return binary.BigEndian.AppendUint64(dst, letters)
}

// Load fills an empty book from a snapshot, which it borrows. A damaged one leaves the book in no usable state.
func (b *Book) Load(data []byte) error {
	if len(data) < 5 {
		return fmt.Errorf("%w: snapshot of %d bytes", ErrRecord, len(data))
	}
	version := data[0]
	size := snapshotCursor
	switch version {
	case 1:
		size -= 16
	case 2:
		size -= 8
	case 3, snapshotDefers, NewestSnapshotVersion:
	default:
		return fmt.Errorf("%w: snapshot of format version %d, but this program supports up to %d", ErrRecord, version, NewestSnapshotVersion)
	}
	n := binary.BigEndian.Uint32(data[1:])
	data = data[5:]
	prev := Key{}
	for i := range n {
		if len(data) < size {
			return fmt.Errorf("%w: snapshot ends within cursor %d of %d", ErrRecord, i+1, n)
		}
		k := Key{Group: binary.BigEndian.Uint16(data), Topic: binary.BigEndian.Uint16(data[2:]), Partition: binary.BigEndian.Uint16(data[4:])}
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
		c := b.insert(k)
		var err error
		if data, err = c.win.load(data, version, &c.total); err != nil {
			return fmt.Errorf("%w: snapshot of %s: %w", ErrRecord, k, err)
		}
		c.begun, c.last = true, c.win.next-1
	}
	if version == NewestSnapshotVersion {
		var err error
		if data, err = b.loadSections(data); err != nil {
			return err
		}
		if err = b.checkTotals(); err != nil {
			return err
		}
	}
	if len(data) > 0 {
		return fmt.Errorf("%w: %d trailing bytes after the snapshot", ErrRecord, len(data))
	}
	return nil
}

// load reads a cursor's positions and open messages, and its totals into n. It returns the rest of data.
func (w *openSet) load(data []byte, version byte, n *Counts) ([]byte, error) {
	w.start = Sequence(binary.BigEndian.Uint64(data))
	w.next = Sequence(binary.BigEndian.Uint64(data[8:]))
	n.Acked = binary.BigEndian.Uint64(data[16:])
	n.Dropped = binary.BigEndian.Uint64(data[24:])
	data = data[32:]
	if version > 1 {
		n.Buried = binary.BigEndian.Uint64(data)
		data = data[8:]
	}
	open := binary.BigEndian.Uint32(data)
	data = data[4:]
	w.delays = version >= snapshotDefers
	switch {
	case w.next == 0 || w.next > maxSequence || w.start >= w.next:
		return nil, fmt.Errorf("positions %d and %d out of range", w.start, w.next)
	case open > maxOpen || uint64(open) > uint64(len(data))/snapshotEntry:
		return nil, fmt.Errorf("%d open messages do not fit", open)
	case n.Acked > uint64(w.next) || n.Dropped > uint64(w.next) ||
		version < NewestSnapshotVersion && n.Acked+n.Dropped+uint64(open) != uint64(w.next-w.start-1):
		// with sections, see checkTotals
		return nil, fmt.Errorf("%d acknowledged, %d dropped and %d unacknowledged do not add up to %d",
			n.Acked, n.Dropped, open, w.next-w.start-1)
	case n.Buried > n.Dropped:
		return nil, fmt.Errorf("%d dead letters of %d dropped messages", n.Buried, n.Dropped)
	}
	prev := w.start
	for range open {
		e, letters, err := decodeEntry(data, version)
		if err != nil {
			return nil, err
		}
		if e.seq <= prev || e.seq >= w.next {
			return nil, fmt.Errorf("sequence %d out of order", e.seq)
		}
		prev = e.seq
		if e.state == parked {
			e.delivery = DeliveryID(letters)
		}
		w.add(e)
		data = data[snapshotEntry:]
	}
	return data, nil
}

func decodeEntry(b []byte, version byte) (e entry, letters uint64, err error) {
	e = entry{
		seq:      Sequence(binary.BigEndian.Uint64(b)),
		failures: binary.BigEndian.Uint16(b[8:]),
		reason:   Reason(b[10]),
		delayMs:  binary.BigEndian.Uint32(b[12:]),
		state:    waiting,
	}
	due := binary.BigEndian.Uint64(b[16:])
	letters = binary.BigEndian.Uint64(b[24:])
	switch {
	case b[11] > 1 || e.failures > maxFailures || due > maxSequence:
		return e, 0, fmt.Errorf("sequence %d: field out of range", e.seq)
	case e.failures == 0 && (e.reason != 0 || b[11] != 0 || (e.delayMs != 0 || due != 0) && (version < snapshotDefers || e.delayMs == 0)):
		return e, 0, fmt.Errorf("sequence %d: details of a failure that did not happen", e.seq)
	case e.failures > 0 && (e.reason < ReasonNack || e.reason > ReasonRejected):
		return e, 0, fmt.Errorf("sequence %d: unknown reason", e.seq)
	case letters != 0 && b[11] == 0:
		return e, 0, fmt.Errorf("sequence %d: has a dead-letter position but is not parked", e.seq)
	}
	if b[11] == 1 {
		e.state = parked
		if e.delayMs != 0 || due != 0 {
			return e, 0, fmt.Errorf("sequence %d: parked, but waiting for a retry", e.seq)
		}
	}
	if e.at = time.Duration(due); e.failures == 0 && e.delayMs > 0 {
		e.state = deferred
	}
	return e, letters, nil
}

// delayed tells whether a message that has not failed was deferred, be it over or not.
func (e *entry) delayed() bool {
	return e.state != done && e.failures == 0 && e.delayMs > 0
}

// appendKey writes a cursor's key as the sections of a snapshot have it:
//
//	group u16 | topic u16 | partition u16 | member u64
func appendKey(dst []byte, k Key) []byte {
	for _, id := range [...]uint16{k.Group, k.Topic, k.Partition} {
		dst = binary.BigEndian.AppendUint16(dst, id)
	}
	return binary.BigEndian.AppendUint64(dst, k.Member)
}

// decodeKey is the reverse of appendKey. The caller has checked the length of b.
func decodeKey(b []byte) Key {
	be := binary.BigEndian
	return Key{Group: be.Uint16(b), Topic: be.Uint16(b[2:]), Partition: be.Uint16(b[4:]), Member: be.Uint64(b[6:])}
}
