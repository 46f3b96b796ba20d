package jobs

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
)

const (
	// DefaultMaxIDs is the default of Config.MaxIDs. A topic with fewer than SmallTopicIDLimit ids may exceed that limit
	// by up to SmallTopicExtraIDs, so that one busy topic cannot block the others.
	DefaultMaxIDs      = 1 << 18
	SmallTopicExtraIDs = 1 << 16
	SmallTopicIDLimit  = 1 << 14
	// These bound Config.MaxIDs. The largest table takes less than half of wal.MaxSnapshotBytes.
	LowestMaxIDs  = 1 << 16
	HighestMaxIDs = 1 << 23
	// minCancelledWindowMs is the minimum time for which the row of a cancelled id is kept. During that time, a
	// repeated CANCEL by id succeeds.
	minCancelledWindowMs = 5 * 60 * 1000
	// maxClockSkewMs is how far the clock of an earlier leader may have been ahead.
	maxClockSkewMs = 5000
)

// idRow is a value of ledger.DedupTable. It expires windowMs after dueMs.
//
//	sequence u64 | due_ms u64 | window_ms u32 | flags u8
type idRow struct {
	sequence, dueMs uint64
	windowMs        uint32
	// cancelled means that the message was cancelled, so its id may be published again. The row stays so that a
	// repeated CANCEL succeeds. dueMs is then the time of the cancellation.
	cancelled bool
	// keyless means that the message has no key, so a repeat finds the row even after partitions are added. It is
	// never set below the level of feature.KeylessIDs.
	keyless bool
}

const idRowDueOffset = 8

// The flags of an idRow.
const (
	cancelledFlag = 1 << iota
	keylessFlag
)

func decodeIDRow(b []byte) idRow {
	be := binary.BigEndian
	return idRow{
		sequence: be.Uint64(b), dueMs: be.Uint64(b[idRowDueOffset:]), windowMs: be.Uint32(b[16:]),
		cancelled: b[20]&cancelledFlag != 0, keyless: b[20]&keylessFlag != 0,
	}
}

func (r idRow) encode() (b [ledger.DedupValueBytes]byte) {
	binary.BigEndian.PutUint64(b[:], r.sequence)
	binary.BigEndian.PutUint64(b[idRowDueOffset:], r.dueMs)
	binary.BigEndian.PutUint32(b[16:], r.windowMs)
	if r.cancelled {
		b[20] |= cancelledFlag
	}
	if r.keyless {
		b[20] |= keylessFlag
	}
	return b
}

// idKey returns the table key for a message id. The key contains the first 16 bytes of the id's SHA-256 hash.
func idKey(t *port.Topic, partition uint16, id []byte) ledger.PackedKey {
	sum := sha256.Sum256(id)
	return ledger.NewPackedKey(t.ID, t.Incarnation, partition, [16]byte(sum[:]))
}

// resendKey returns the table key for a message with protocol.OnceDropResend. It equals no idKey, because an id is
// UTF-8 and so cannot begin with the byte 0xff.
func resendKey(t *port.Topic, partition uint16, m *batch.Message, dueMs uint64) ledger.PackedKey {
	id, hash := m.Headers.Get(batch.IDHeader), sha256.New()
	hash.Write(binary.BigEndian.AppendUint64([]byte{0xff, byte(len(id))}, dueMs))
	hash.Write(id)
	hash.Write(m.Value)
	return ledger.NewPackedKey(t.ID, t.Incarnation, partition, [16]byte(hash.Sum(nil)))
}

// idTable is the table of message ids with which PUB_ONCE detects duplicates in the partitions of one journal.
type idTable struct {
	rowLockingTable
	clock Clock
	// lostRows are the rows whose messages recovery did not find. They count as expired.
	lostRows map[ledger.PackedKey]idRow
}

// find returns the row of an id, unless there is none or it has expired.
func (x *idTable) find(key ledger.PackedKey) (idRow, bool) {
	value := x.Get(key)
	if value == nil || x.rowExpired(&key, value) {
		return idRow{}, false
	}
	return decodeIDRow(value), true
}

// mayFreeUnread reports whether an id belongs to the message with the given sequence, and that message cannot run:
// either it is cancelled already, or it is due so far in the future that no leader can have delivered it.
func (x *idTable) mayFreeUnread(key ledger.PackedKey, sequence uint64) bool {
	row, ok := x.find(key)
	return ok && row.sequence == sequence && (row.cancelled || row.dueMs > x.clock.WallMs()+maxClockSkewMs)
}

func (x *idTable) rowExpired(key *ledger.PackedKey, value []byte) bool {
	row := decodeIDRow(value)
	if lost, ok := x.lostRows[*key]; ok && lost == row {
		return true
	}
	end := row.dueMs + uint64(row.windowMs)
	// Comparing with WallMs first avoids the call of AgeReferenceMs for most rows.
	return end < x.clock.WallMs() && end < x.clock.AgeReferenceMs(uint64(row.windowMs))
}

// freeID adds a change to w that marks an id as cancelled, so that it can be published again. It does nothing unless
// the id currently belongs to the message with the given sequence.
func (x *idTable) freeID(w *rowWrite, key ledger.PackedKey, sequence uint64) {
	if row, ok := x.find(key); ok && row.sequence == sequence {
		row.dueMs, row.windowMs, row.cancelled = x.clock.WallMs(), max(row.windowMs, minCancelledWindowMs), true
		value := row.encode()
		w.set(&x.rowLockingTable, key, value[:])
	}
}

// expireLostIDs frees the ids of messages beyond the ends of their partitions, after the recovery of a standalone
// broker. Those messages were lost with their files, so publishing them again must store them.
func (x *idTable) expireLostIDs(parts Partitions) {
	x.lostRows = make(map[ledger.PackedKey]idRow)
	for i := range x.Len() {
		key, value := x.At(i)
		topic, _ := key.Topic()
		row, p := decodeIDRow(value), parts.Get(topic, key.Partition())
		if p == nil || (!parts.IsQuarantined(p) && row.sequence > uint64(p.Last)) {
			x.lostRows[*key] = row
		}
	}
}
