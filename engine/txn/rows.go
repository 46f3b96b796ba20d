package txn

import (
	"encoding/binary"
	"errors"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Transactions are rows in the ledger of their partition's journal. Integers are big-endian.
//
//	key       token [12] | topic u16 | incarnation u64 | partition u16 | producer group
//	pending   id [20] | prepared_ms u64 | delay_ms u32 | check_after_ms u32 | check_interval_ms u32 |
//	          max_checks u16 | timeout_ms u32 | batch
//	outcome   id [20] | outcome u8 | sequence u64
//
// The key holds everything that a request names, so a request for another topic or group finds nothing. deadletters.go
// describes the third table.
const (
	pendingTable    ledger.TableID = 1
	outcomeTable    ledger.TableID = 2
	deadLetterTable ledger.TableID = 11

	keyHeaderLen     = 12 + 2 + 8 + 2
	pendingHeaderLen = 20 + 8 + 4 + 4 + 4 + 2 + 4
	outcomeLen       = 20 + 1 + 8
)

var (
	be              = binary.BigEndian
	errMalformedRow = errors.New("a row of the transaction tables is malformed")
)

// outcome is how a transaction ended. The values are stored in the ledger, so they must not change.
type outcome uint8

const (
	committed    = outcome(protocol.TxCommit)
	rolledBack   = outcome(protocol.TxRollback)
	deadLettered = outcome(3)
)

// producerScope identifies a topic and one of its producer groups.
type producerScope struct {
	topic             uint16
	incarnation       uint64
	producerGroupName string
}

// pendingRow is a decoded row of the pending table.
type pendingRow struct {
	key string
	producerScope
	partition uint16

	value         []byte
	id            protocol.TxID
	preparedMs    uint64
	delayMs       uint32
	checkSchedule protocol.TxSchedule
}

func appendKey(dst []byte, token protocol.TxToken, topic port.Topic, partition uint16, group []byte) []byte {
	dst = be.AppendUint64(be.AppendUint16(append(dst, token[:]...), topic.ID), topic.Incarnation)
	return append(be.AppendUint16(dst, partition), group...)
}

func encodePendingValue(id protocol.TxID, preparedMs uint64, m *protocol.TxPrepare) []byte {
	b := append(make([]byte, 0, pendingHeaderLen+len(m.Batch)), id[:]...)
	b = be.AppendUint32(be.AppendUint64(b, preparedMs), m.DelayMs)
	b = be.AppendUint32(be.AppendUint32(b, m.Schedule.CheckAfterMs), m.Schedule.CheckIntervalMs)
	b = be.AppendUint32(be.AppendUint16(b, m.Schedule.MaxChecks), m.Schedule.TimeoutMs)
	return append(b, m.Batch...)
}

// decodeRow returns a row that aliases key and value. They must have at least keyHeaderLen and pendingHeaderLen bytes.
func decodeRow(key string, value []byte) pendingRow {
	k := []byte(key[:keyHeaderLen])
	return pendingRow{
		key: key, producerScope: producerScope{be.Uint16(k[12:]), be.Uint64(k[14:]), key[keyHeaderLen:]},
		partition: be.Uint16(k[22:]), value: value, id: protocol.TxID(value),
		preparedMs: be.Uint64(value[20:]), delayMs: be.Uint32(value[28:]),
		checkSchedule: protocol.TxSchedule{
			CheckAfterMs: be.Uint32(value[32:]), CheckIntervalMs: be.Uint32(value[36:]),
			MaxChecks: be.Uint16(value[40:]), TimeoutMs: be.Uint32(value[42:]),
		},
	}
}

// isValidPendingRow reports whether a stored row of the pending table is well formed, so that decodeRow may be called.
func isValidPendingRow(key string, value []byte) bool {
	return len(key) > keyHeaderLen && len(value) > pendingHeaderLen && validateBatch(value[pendingHeaderLen:]) == nil
}

// validateBatch checks that b is a valid, uncompressed batch of one message.
func validateBatch(b []byte) error {
	h, err := batch.ParseHeader(b)
	switch {
	case err != nil:
		return err
	case h.Count != 1 || h.Codec != batch.None:
		return &batch.Error{Code: protocol.CodeBadBatch, Reason: "a transaction holds one uncompressed message"}
	}
	_, err = batch.Validate(b, nil)
	return err
}

func (r *pendingRow) sizeBytes() int       { return len(r.key) + len(r.value) }
func (r *pendingRow) messageBatch() []byte { return r.value[pendingHeaderLen:] }

func (r *pendingRow) ageMs(wallMs uint64) uint64 { return wallMs - min(r.preparedMs, wallMs) }

// message decodes the prepared message. It aliases the row.
func (r *pendingRow) message() (m batch.Message) {
	h, _ := batch.ParseHeader(r.messageBatch()) // checked by validateBatch
	batch.NextMessage(r.messageBatch()[batch.HeaderLen+h.TagsLen:], &h, &m)
	return m
}

// putOutcome adds to c the changes that replace the pending row with an outcome row. It returns the offset in c of the
// outcome's sequence field, for the journal to fill in.
func (r *pendingRow) putOutcome(c *ledger.Changes, result outcome) (sequenceAt int) {
	var value [outcomeLen]byte
	value[copy(value[:], r.id[:])] = byte(result)
	c.Delete(pendingTable, []byte(r.key))
	c.Put(outcomeTable, []byte(r.key), value[:])
	return c.Len() - 8
}

// storedOutcome looks up how the transaction with a key ended.
func (t *Manager) storedOutcome(key []byte) (id protocol.TxID, result outcome, sequence uint64, ok bool) {
	value, _ := t.Ledger.Table(outcomeTable).Get(key)
	if len(value) != outcomeLen {
		return id, 0, 0, false
	}
	return protocol.TxID(value), outcome(value[20]), be.Uint64(value[21:]), true
}
