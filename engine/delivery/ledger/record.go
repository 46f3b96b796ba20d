package ledger

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// NewestRecordVersion is the newest format version of a ledger record's value. A record is written in the lowest
// version that has all its items.
const (
	NewestRecordVersion = recordVersion4
	recordVersion4      = 4
	recordVersion3      = 3
	recordVersion2      = 2
	recordVersion1      = 1
)

// MaxRecord is the largest value that AppendRecord makes, in bytes.
const MaxRecord = 256 << 10

// ErrRecord is matched by every error about a malformed or inconsistent ledger record or snapshot.
var ErrRecord = errors.New("damaged ledger record")

// broadcastMemberFlag is set in the kind of an item whose cursor belongs to a member of a broadcast group.
const broadcastMemberFlag = 0x80

// Kind is the kind of a record's item.
type Kind uint8

// The item kinds. Their values are persisted and must never change.
const (
	KindStart Kind = iota + 1
	KindDeliver
	KindAck
	KindFail
	KindExhausted
	KindDrop
	KindForget
	KindDefer
	KindFilter
)

func (k Kind) String() string {
	if int(k) < len(kindNames) && kindNames[k] != "" {
		return kindNames[k]
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

var kindNames = [...]string{
	KindStart: "START", KindDeliver: "DELIVER", KindAck: "ACK", KindFail: "FAIL",
	KindExhausted: "EXHAUSTED", KindDrop: "DROP", KindForget: "FORGET", KindDefer: "DEFER", KindFilter: "FILTER",
	KindPut: "PUT", KindDelete: "DELETE", KindTrim: "TRIM", KindSchedule: "SCHEDULE", KindFire: "FIRE",
	KindAdopt: "ADOPT",
}

const (
	itemHeaderBytes      = 1 + 3*2 // without the member
	maxItemHeaderBytes   = itemHeaderBytes + 8
	deliverElementBytes  = 8 + 4 + 8
	encodedSeqRangeBytes = 8 + 4
	failElementBytes     = 8 + 2 + 1 + 4 + 8
	deferElementBytes    = 8 + 4 + 8
)

// Item is one decoded item of a ledger record. Most fields are used by only some kinds of items, which the field's
// comment lists. The methods Run, Delivery, Failure and Deferral read the item's elements directly from the record's
// bytes.
type Item struct {
	Kind  Kind
	Key   Key
	Floor Sequence // START
	Owner Owner    // DELIVER
	// LeaseUntilMs is the deadline of a DELIVER's leases, in Unix milliseconds.
	LeaseUntilMs uint64
	Seq, Letters Sequence    // EXHAUSTED
	Row          RowChange   // PUT, DELETE and TRIM, which have no Key
	Timers       TimerChange // SCHEDULE, FIRE and ADOPT
	// Len is the number of elements of DELIVER, ACK, DROP, FILTER, FAIL and DEFER.
	Len             int
	encodedElements []byte
}

// Run returns the range of consecutive messages in element i of an ACK, DROP, FILTER or DELIVER item.
func (it *Item) Run(i int) (first Sequence, count uint32) {
	size := encodedSeqRangeBytes
	if it.Kind == KindDeliver {
		size = deliverElementBytes
	}
	b := it.encodedElements[i*size:]
	return Sequence(binary.BigEndian.Uint64(b)), binary.BigEndian.Uint32(b[8:])
}

// Delivery returns the first delivery id of element i of a DELIVER.
func (it *Item) Delivery(i int) DeliveryID {
	return DeliveryID(binary.BigEndian.Uint64(it.encodedElements[i*deliverElementBytes+12:]))
}

// Failure is an element of a FAIL.
type Failure struct {
	Sequence Sequence
	Failures uint16 // the message's total number of failures, including this one
	Reason   Reason
	DelayMs  uint32 // the delay before the next attempt
	DueMs    uint64 // when the next attempt is due, in Unix milliseconds
}

// Failure returns element i of a FAIL.
func (it *Item) Failure(i int) Failure {
	b := it.encodedElements[i*failElementBytes:]
	return Failure{
		Sequence: Sequence(binary.BigEndian.Uint64(b)),
		Failures: binary.BigEndian.Uint16(b[8:]),
		Reason:   Reason(b[10]),
		DelayMs:  binary.BigEndian.Uint32(b[11:]),
		DueMs:    binary.BigEndian.Uint64(b[15:]),
	}
}

// Deferral is an element of a DEFER.
type Deferral struct {
	Sequence Sequence
	DelayMs  uint32 // the remaining delay when the cursor reached the message
	DueMs    uint64 // when the delay ends, in Unix milliseconds
}

// Deferral returns element i of a DEFER.
func (it *Item) Deferral(i int) Deferral {
	b := it.encodedElements[i*deferElementBytes:]
	return Deferral{Sequence(binary.BigEndian.Uint64(b)), binary.BigEndian.Uint32(b[8:]),
		binary.BigEndian.Uint64(b[12:])}
}

// Decoder reads the items of one record. It allocates nothing.
type Decoder struct {
	unread  []byte
	err     error
	version byte
}

// NewDecoder starts to read value, which it borrows.
func NewDecoder(value []byte) Decoder {
	switch {
	case len(value) == 0:
		return Decoder{err: fmt.Errorf("%w: empty", ErrRecord)}
	case value[0] < recordVersion1 || value[0] > NewestRecordVersion:
		return Decoder{err: fmt.Errorf("%w: format version %d, but this program supports up to %d", ErrRecord, value[0],
			NewestRecordVersion)}
	case len(value) == 1:
		return Decoder{err: fmt.Errorf("%w: no items", ErrRecord)}
	}
	return Decoder{unread: value[1:], version: value[0]}
}

// Err returns the decoding error, or nil if there was none.
func (d *Decoder) Err() error { return d.err }

func (d *Decoder) setItemError(it *Item, what string) bool {
	d.err = fmt.Errorf("%w: %s item of %s: %s", ErrRecord, it.Kind, it.Key, what)
	return false
}

// Next reads the next item and checks all of it. It returns false at the end and at an error.
func (d *Decoder) Next(it *Item) bool {
	if d.err != nil || len(d.unread) == 0 {
		return false
	}
	if d.version >= recordVersion4 && Kind(d.unread[0]).OfTable() {
		return d.readRowChange(it)
	}
	if len(d.unread) < itemHeaderBytes {
		d.err = fmt.Errorf("%w: ends within an item's header", ErrRecord)
		return false
	}
	b := d.unread
	*it = Item{Kind: Kind(b[0]), Key: Key{
		Group: binary.BigEndian.Uint16(b[1:]), Topic: binary.BigEndian.Uint16(b[3:]),
		Partition: binary.BigEndian.Uint16(b[5:]),
	}}
	b = b[itemHeaderBytes:]
	if d.version >= recordVersion2 && it.Kind&broadcastMemberFlag != 0 {
		it.Kind &^= broadcastMemberFlag
		if len(b) < 8 {
			return d.setItemError(it, "ends within its header")
		}
		it.Key.Member = binary.BigEndian.Uint64(b)
		if it.Key.Member == 0 {
			return d.setItemError(it, "is of member 0")
		}
		b = b[8:]
	}
	return d.readBody(it, b)
}

// readBody reads what follows an item's header.
func (d *Decoder) readBody(it *Item, b []byte) bool {
	switch it.Kind {
	case KindStart:
		if len(b) < 8 {
			return d.setItemError(it, "ends early")
		}
		it.Floor = Sequence(binary.BigEndian.Uint64(b))
		if it.Floor > maxSequence {
			return d.setItemError(it, "floor out of range")
		}
		d.unread = b[8:]
		return true
	case KindDeliver:
		if len(b) < 24 {
			return d.setItemError(it, "ends early")
		}
		it.Owner = Owner{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
		it.LeaseUntilMs = binary.BigEndian.Uint64(b[16:])
		return d.readElements(it, b[24:], deliverElementBytes)
	case KindAck, KindDrop:
		return d.readElements(it, b, encodedSeqRangeBytes)
	case KindSchedule, KindFire, KindAdopt:
		return d.readSpanItem(it, b)
	case KindFilter:
		if d.version < recordVersion4 {
			return d.setItemError(it, "is of a newer format version than its record")
		}
		return d.readElements(it, b, encodedSeqRangeBytes)
	case KindFail:
		return d.readElements(it, b, failElementBytes)
	case KindExhausted:
		if len(b) < 16 {
			return d.setItemError(it, "ends early")
		}
		it.Seq = Sequence(binary.BigEndian.Uint64(b))
		it.Letters = Sequence(binary.BigEndian.Uint64(b[8:]))
		d.unread = b[16:]
		return true
	case KindForget:
		d.unread = b
		return true
	case KindDefer:
		if d.version < recordVersion3 {
			return d.setItemError(it, "is of a newer format version than its record")
		}
		return d.readElements(it, b, deferElementBytes)
	default:
		return d.setItemError(it, "unknown kind")
	}
}

// maxSequence is the largest valid sequence. It is low enough that arithmetic on sequences cannot overflow.
const maxSequence = 1<<63 - 1

// readElements reads an item's list of elements from b, and validates them. The list is a 32-bit count followed by the
// elements. size is the length of each element in bytes.
func (d *Decoder) readElements(it *Item, b []byte, size int) bool {
	if len(b) < 4 {
		return d.setItemError(it, "ends early")
	}
	n := uint64(binary.BigEndian.Uint32(b))
	b = b[4:]
	if n == 0 {
		return d.setItemError(it, "has no elements")
	}
	if n*uint64(size) > uint64(len(b)) {
		return d.setItemError(it, "ends early")
	}
	it.Len = int(n)
	it.encodedElements, d.unread = b[:it.Len*size], b[it.Len*size:]
	switch it.Kind {
	case KindFail:
		return d.checkFailures(it)
	case KindDefer:
		return d.checkDeferrals(it)
	default:
	}
	prev := Sequence(0)
	for i := range it.Len {
		first, count := it.Run(i)
		if first == 0 || count == 0 || first > maxSequence {
			return d.setItemError(it, "run out of range")
		}
		if it.Kind != KindDeliver {
			if first <= prev {
				return d.setItemError(it, "runs out of order")
			}
			prev = first + Sequence(count) - 1
		}
	}
	return true
}

func (d *Decoder) checkFailures(it *Item) bool {
	prev := Sequence(0)
	for i := range it.Len {
		f := it.Failure(i)
		switch {
		case f.Sequence <= prev || f.Sequence > maxSequence:
			return d.setItemError(it, "sequences out of order")
		case f.Failures == 0 || f.Failures > maxFailedAttempts:
			return d.setItemError(it, "failures out of range")
		case f.Reason < ReasonNack || f.Reason > ReasonRejected:
			return d.setItemError(it, "unknown reason")
		}
		prev = f.Sequence
	}
	return true
}

func (d *Decoder) checkDeferrals(it *Item) bool {
	prev := Sequence(0)
	for i := range it.Len {
		f := it.Deferral(i)
		if f.Sequence <= prev || f.Sequence > maxSequence {
			return d.setItemError(it, "sequences out of order")
		}
		if f.DelayMs == 0 || f.DueMs > maxSequence {
			return d.setItemError(it, "delay out of range")
		}
		prev = f.Sequence
	}
	return true
}

// recordWriter appends items to a record until buf has maxBufBytes bytes. The record begins with its version byte, at
// buf[recordOffset]. The writer raises that version when an item needs a newer format.
type recordWriter struct {
	buf          []byte
	recordOffset int
	maxBufBytes  int
	nowUnixMs    uint64
}

// elementsThatFit returns how many elements of an item still fit into the record. fixed is the length of the item's
// header and size is the length of one element, both in bytes. If size is 0, the result is 1 if the header fits, and
// otherwise 0.
func (w *recordWriter) elementsThatFit(fixed, size int) int {
	left := w.maxBufBytes - len(w.buf) - fixed
	if left < 0 {
		return 0
	}
	if size == 0 {
		return 1
	}
	return left / size
}

func (w *recordWriter) putHeader(kind Kind, k Key) {
	if k.Member != 0 {
		kind |= broadcastMemberFlag
		w.buf[w.recordOffset] = max(w.buf[w.recordOffset], recordVersion2)
	}
	w.buf = append(w.buf, byte(kind))
	w.buf = binary.BigEndian.AppendUint16(w.buf, k.Group)
	w.buf = binary.BigEndian.AppendUint16(w.buf, k.Topic)
	w.buf = binary.BigEndian.AppendUint16(w.buf, k.Partition)
	if k.Member != 0 {
		w.putUint64(k.Member)
	}
}

func (w *recordWriter) putUint64(v uint64) { w.buf = binary.BigEndian.AppendUint64(w.buf, v) }
func (w *recordWriter) putUint32(v uint32) { w.buf = binary.BigEndian.AppendUint32(w.buf, v) }

// drainQueue moves the events of q into the record, in the order in which they must be applied, and reports whether all
// of them fit. The rest stay queued for the next record.
func (w *recordWriter) drainQueue(q *eventQueue) bool {
	k, opts := q.cursor.key, q.cursor.openSet.opts
	if q.startQueued {
		if w.elementsThatFit(maxItemHeaderBytes+8+len(q.encodedSeekKeepingItems), 0) == 0 {
			return false
		}
		w.putHeader(KindStart, k)
		w.putUint64(uint64(q.startAckFloor))
		w.buf = append(w.buf, q.encodedSeekKeepingItems...)
		w.buf[w.recordOffset] = max(w.buf[w.recordOffset], q.seekKeepingRecordVersion)
		q.startQueued = false
	}
	if !w.putDeliversAndGaps(k, q, w.nowUnixMs+uint64(opts.Lease.Milliseconds())) {
		return false
	}
	if !w.putDeferrals(q.cursor, &q.deferrals) || !w.putSpanEvents(k, &q.spanEvents) {
		return false
	}
	q.ackedRanges = sortAndMergeRanges(q.ackedRanges)
	if !w.putRangesItem(KindAck, k, &q.ackedRanges) {
		return false
	}
	q.filteredRanges = sortAndMergeRanges(q.filteredRanges)
	if !w.putRangesItem(KindFilter, k, &q.filteredRanges) {
		return false
	}
	if !w.putFailures(k, &q.failures) || !w.putFailuresWithText(k, &q.failuresWithText) {
		return false
	}
	for len(q.exhaustedEvents) > 0 {
		if w.elementsThatFit(maxItemHeaderBytes+16, 0) == 0 {
			return false
		}
		w.putHeader(KindExhausted, k)
		w.putUint64(uint64(q.exhaustedEvents[0].seq))
		w.putUint64(uint64(q.exhaustedEvents[0].deadLetterTopicEnd))
		q.exhaustedEvents = dropFront(q.exhaustedEvents, 1)
	}
	q.droppedRanges = sortAndMergeRanges(q.droppedRanges)
	if !w.putRangesItem(KindDrop, k, &q.droppedRanges) || !w.putSavedLeases(q.cursor, &q.leaseRowsToSave) {
		return false
	}
	if q.forgetQueued {
		if w.elementsThatFit(maxItemHeaderBytes, 0) == 0 {
			return false
		}
		w.putHeader(KindForget, k)
		q.forgetQueued = false
	}
	return true
}

// putDelivers writes ranges from the front of list as one DELIVER item, and returns their number. It stops when the
// record is full, and at the first range with another owner.
func (w *recordWriter) putDelivers(k Key, list []deliveredRange, until uint64) (n int) {
	limit := min(len(list), w.elementsThatFit(maxItemHeaderBytes+28, deliverElementBytes))
	owner := list[0].owner
	for n < limit && list[n].owner == owner {
		n++
	}
	if n == 0 {
		return 0
	}
	w.putHeader(KindDeliver, k)
	w.putUint64(owner.Member)
	w.putUint64(owner.Epoch)
	w.putUint64(until)
	w.putUint32(uint32(n))
	for _, d := range list[:n] {
		w.putUint64(uint64(d.first))
		w.putUint32(d.count)
		w.putUint64(uint64(d.delivery))
	}
	return n
}

// putRangesItem moves as many ranges of messages as fit from list into one item, and reports whether list is now empty.
// putFailures and putDeferrals work in the same way.
func (w *recordWriter) putRangesItem(kind Kind, k Key, list *[]seqRange) bool {
	if len(*list) > 0 {
		*list = dropFront(*list, w.putRanges(kind, k, *list))
	}
	return len(*list) == 0
}

// putRanges writes as many ranges as fit from the front of list as one item, and returns their number.
func (w *recordWriter) putRanges(kind Kind, k Key, list []seqRange) int {
	n := min(len(list), w.elementsThatFit(maxItemHeaderBytes+4, encodedSeqRangeBytes))
	if n == 0 {
		return 0
	}
	w.putHeader(kind, k)
	if kind == KindFilter {
		w.buf[w.recordOffset] = max(w.buf[w.recordOffset], recordVersion4)
	}
	w.putUint32(uint32(n))
	for _, r := range list[:n] {
		w.putUint64(uint64(r.first))
		w.putUint32(r.count)
	}
	return n
}

func (w *recordWriter) putFailures(k Key, list *[]queuedFailure) bool {
	if len(*list) == 0 {
		return true
	}
	n := min(len(*list), w.elementsThatFit(maxItemHeaderBytes+4, failElementBytes))
	if n == 0 {
		return false
	}
	slices.SortFunc(*list, func(a, b queuedFailure) int { return cmp.Compare(a.seq, b.seq) })
	w.putHeader(KindFail, k)
	w.putUint32(uint32(n))
	for _, f := range (*list)[:n] {
		w.putUint64(uint64(f.seq))
		w.buf = binary.BigEndian.AppendUint16(w.buf, f.failedAttempts)
		w.buf = append(w.buf, byte(f.reason))
		w.putUint32(f.delayMs)
		w.putUint64(w.nowUnixMs + uint64(f.delayMs))
	}
	*list = dropFront(*list, n)
	return len(*list) == 0
}

func (w *recordWriter) putDeferrals(c *Cursor, list *[]queuedDeferral) bool {
	if len(*list) == 0 {
		return true
	}
	n := min(len(*list), w.elementsThatFit(maxItemHeaderBytes+4, deferElementBytes))
	if n == 0 {
		return false
	}
	slices.SortFunc(*list, func(a, b queuedDeferral) int { return cmp.Compare(a.seq, b.seq) })
	w.putHeader(KindDefer, c.key)
	w.buf[w.recordOffset] = max(w.buf[w.recordOffset], recordVersion3)
	w.putUint32(uint32(n))
	for _, f := range (*list)[:n] {
		w.putUint64(uint64(f.seq))
		w.putUint32(f.delayMs)
		if e := c.openSet.openEntry(f.seq); e != nil && e.state != deferred {
			// The message was delivered after it was deferred. That DELIVER precedes this DEFER in the ledger, so
			// record the message as due, or a replay would defer it again.
			f.dueMs = 0
		}
		w.putUint64(f.dueMs)
	}
	*list = dropFront(*list, n)
	return len(*list) == 0
}

// dropFront removes the first n elements and keeps the slice's memory.
func dropFront[T any](s []T, n int) []T { return s[:copy(s, s[n:])] }
