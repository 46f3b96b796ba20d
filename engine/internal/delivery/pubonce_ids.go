package delivery

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
)

const (
	// maxDedupIDs is how many ids a journal holds. Topics with fewer than smallTopicIDs may use reservedDedupIDs more,
	// so that one busy topic does not stop the others.
	maxDedupIDs      = 1 << 18
	reservedDedupIDs = 1 << 16
	smallTopicIDs    = 1 << 14
	// minCancelledWindowMs is the least time for which a CANCEL by id can be repeated.
	minCancelledWindowMs = 5 * 60 * 1000
)

// idRow is a value of ledger.DedupTable. It expires windowMs after dueMs.
//
//	sequence u64 | due_ms u64 | window_ms u32 | cancelled u8
type idRow struct {
	sequence, dueMs uint64
	windowMs        uint32
	// cancelled frees the id. The row stays so that a repeated CANCEL succeeds, and dueMs is the time of the first.
	cancelled bool
}

const idRowDueOffset = 8

func decodeIDRow(b []byte) idRow {
	be := binary.BigEndian
	return idRow{be.Uint64(b), be.Uint64(b[idRowDueOffset:]), be.Uint32(b[16:]), b[20] != 0}
}

func (r idRow) encode() (b [ledger.DedupValueBytes]byte) {
	binary.BigEndian.PutUint64(b[:], r.sequence)
	binary.BigEndian.PutUint64(b[idRowDueOffset:], r.dueMs)
	binary.BigEndian.PutUint32(b[16:], r.windowMs)
	if r.cancelled {
		b[20] = 1
	}
	return b
}

// idKey returns the key of a message id, whose name is the first half of the id's SHA-256.
func idKey(t *port.Topic, partition uint16, id []byte) ledger.PackedKey {
	sum := sha256.Sum256(id)
	return ledger.NewPackedKey(t.ID, t.Incarnation, partition, [16]byte(sum[:]))
}

// dedupIDs are the message ids that the partitions of one journal hold.
type dedupIDs struct {
	lockedTable
	clock *turnTime
	aging *Clock
	// lost has the rows whose messages recovery did not find. They count as expired.
	lost map[ledger.PackedKey]idRow
}

// find returns the row of an id, unless there is none or it has expired.
func (x *dedupIDs) find(key ledger.PackedKey) (idRow, bool) {
	value := x.Get(key)
	if value == nil || x.rowExpired(&key, value) {
		return idRow{}, false
	}
	return decodeIDRow(value), true
}

func (x *dedupIDs) rowExpired(key *ledger.PackedKey, value []byte) bool {
	row := decodeIDRow(value)
	if lost, ok := x.lost[*key]; ok && lost == row {
		return true
	}
	end := row.dueMs + uint64(row.windowMs)
	// Comparing with wallMs first avoids the call of AgingMs for most rows.
	return end < x.clock.wallMs && end < x.aging.AgingMs(x.clock.wallMs, uint64(row.windowMs))
}

// free adds to w the change that frees an id, if it is held for the given message.
func (x *dedupIDs) free(w *rowWrite, key ledger.PackedKey, sequence uint64) {
	if row, ok := x.find(key); ok && row.sequence == sequence {
		value := idRow{sequence, x.clock.wallMs, max(row.windowMs, minCancelledWindowMs), true}.encode()
		w.set(&x.lockedTable, key, value[:])
	}
}

// expireLost frees the ids of messages beyond the ends of their partitions, after the recovery of a standalone broker.
// Those messages were lost with their files, so publishing them again must store them.
func (x *dedupIDs) expireLost(parts *partitionTable) {
	x.lost = make(map[ledger.PackedKey]idRow)
	for i := range x.Len() {
		key, value := x.At(i)
		topic, _ := key.Topic()
		row, p := decodeIDRow(value), parts.get(topic, key.Partition())
		if p == nil || (!p.damaged && row.sequence > uint64(p.Last)) {
			x.lost[*key] = row
		}
	}
}
