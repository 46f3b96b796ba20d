package delivery

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/mortarmq/mortarmq/engine/ledger"
)

const (
	// sequencesPerCancelRow is how many consecutive sequences one row of the cancel table covers, at one bit each.
	sequencesPerCancelRow = 8 * ledger.CancelValueBytes
	// maxCancelRows is the most rows that the cancel table of one journal may have.
	maxCancelRows = 1 << 16
)

// cancelBitmap is the value of a row in ledger.CancelTable. It has a bit, or mark, for each of sequencesPerCancelRow
// sequences. Bit seq%8 of byte seq%sequencesPerCancelRow/8 is set if seq is cancelled. The row's key contains its first
// sequence; see cancelledMessages.rowKeyOf. A nil bitmap has no marks.
type cancelBitmap []byte

func (b cancelBitmap) has(seq ledger.Sequence) bool {
	return b != nil && b[seq%sequencesPerCancelRow/8]&(1<<(seq%8)) != 0
}

func (b cancelBitmap) set(seq ledger.Sequence)   { b[seq%sequencesPerCancelRow/8] |= 1 << (seq % 8) }
func (b cancelBitmap) clear(seq ledger.Sequence) { b[seq%sequencesPerCancelRow/8] &^= 1 << (seq % 8) }

// countUncancelled returns the distance from seq to the next cancelled sequence, or to the end of the row.
func (b cancelBitmap) countUncancelled(seq ledger.Sequence) int {
	from := int(seq % sequencesPerCancelRow)
	for i := from; i < 8*len(b); i = (i | 7) + 1 {
		if rest := b[i/8] >> (i % 8); rest != 0 {
			return i + bits.TrailingZeros8(rest) - from
		}
	}
	return sequencesPerCancelRow - from
}

// lastCancelledSeq returns the highest cancelled sequence of a row, or 0.
func lastCancelledSeq(key *ledger.PackedKey, b cancelBitmap) ledger.Sequence {
	for i, marks := range slices.Backward(b) {
		if marks != 0 {
			return firstSeqOfRow(key) + ledger.Sequence(8*i+bits.Len8(marks)-1)
		}
	}
	return 0
}

func firstSeqOfRow(key *ledger.PackedKey) ledger.Sequence {
	return ledger.Sequence(binary.BigEndian.Uint64(key.Name()))
}

// cancelState says whether a message is cancelled.
type cancelState uint8

const (
	notCancelled cancelState = iota
	// cancelInDoubt means that a write in flight is changing the mark. The message is neither sent nor skipped until
	// that write has committed or was refused.
	cancelInDoubt
	cancelCommitted
)

// cancelledMessageTable is the table that records which messages of one journal's partitions are cancelled.
type cancelledMessageTable struct {
	rowLockingTable
	// incarnationOf returns the incarnation of a topic id, even while the topic is being deleted.
	incarnationOf func(topic uint16) uint64
	parts         *partitionTable
	// proposedRows holds the new values of the rows that the canceller is writing.
	proposedRows map[ledger.PackedKey]cancelBitmap
}

// hasCancellations reports whether any message is cancelled, or is being cancelled by a write in flight.
func (x *cancelledMessageTable) hasCancellations() bool { return x.Len() > 0 || x.proposedRows != nil }

// rowKeyOf returns the key of the row that covers a message.
func (x *cancelledMessageTable) rowKeyOf(p *partition, seq ledger.Sequence) ledger.PackedKey {
	var name [16]byte
	binary.BigEndian.PutUint64(name[:], uint64(seq-seq%sequencesPerCancelRow))
	return ledger.NewPackedKey(p.topic, x.incarnationOf(p.topic), p.id, name)
}

// beginRowChange puts a copy of a row's committed bitmap into proposedRows, and returns the copy for the caller to
// modify.
func (x *cancelledMessageTable) beginRowChange(key ledger.PackedKey) cancelBitmap {
	if x.proposedRows == nil {
		x.proposedRows = make(map[ledger.PackedKey]cancelBitmap)
	}
	bitmap := make(cancelBitmap, ledger.CancelValueBytes)
	copy(bitmap, x.Get(key))
	x.proposedRows[key] = bitmap
	return bitmap
}

// partitionOf returns the partition of a row, or nil.
func (x *cancelledMessageTable) partitionOf(key *ledger.PackedKey) *partition {
	topic, _ := key.Topic()
	return x.parts.get(topic, key.Partition())
}

func (x *cancelledMessageTable) stateOf(p *partition, seq ledger.Sequence) cancelState {
	if !x.hasCancellations() {
		return notCancelled
	}
	key := x.rowKeyOf(p, seq)
	committed := cancelBitmap(x.Get(key)).has(seq)
	switch next := x.proposedRows[key]; {
	case next != nil && next.has(seq) != committed:
		return cancelInDoubt
	case committed:
		return cancelCommitted
	default:
		return notCancelled
	}
}

// countUncancelled returns how many consecutive messages from seq on are neither cancelled nor being cancelled, up to
// limit.
func (x *cancelledMessageTable) countUncancelled(p *partition, seq ledger.Sequence, limit uint32) uint32 {
	if x.proposedRows == nil && x.TopicLen(x.rowKeyOf(p, seq)) == 0 {
		return limit
	}
	for n := uint32(0); n < limit; {
		at := seq + ledger.Sequence(n)
		key := x.rowKeyOf(p, at)
		run := min(cancelBitmap(x.Get(key)).countUncancelled(at), x.proposedRows[key].countUncancelled(at))
		if run == 0 {
			return n
		}
		n += uint32(run)
	}
	return limit
}

// rowExpired reports whether every node has removed the cancelled messages of a row, so that the row can be deleted. It
// relies on the committed trim position, TrimmedBefore, because segments that are missing on this node may still exist
// on others.
func (x *cancelledMessageTable) rowExpired(key *ledger.PackedKey, value []byte) bool {
	p := x.partitionOf(key)
	return p != nil && firstSeqOfRow(key) < ledgerSeq(p.TrimmedBefore) &&
		lastCancelledSeq(key, value) < ledgerSeq(min(p.TrimmedBefore, p.RetainedFrom()))
}
