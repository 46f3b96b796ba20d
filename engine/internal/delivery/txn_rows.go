package delivery

import (
	"encoding/binary"
	"errors"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Transactions are rows in the ledger of their partition's journal. Integers are big-endian.
//
//	key       token [12] | topic u16 | incarnation u64 | partition u16 | producer group
//	pending   id [20] | prepared_ms u64 | delay_ms u32 | check_after_ms u32 | check_interval_ms u32 | max_checks u16 | timeout_ms u32 | batch
//	outcome   id [20] | outcome u8 | sequence u64
//
// The key holds everything that a request names, so a request for another topic or group finds nothing. txn_letters.go describes the third
// table.
const (
	txPendingTable ledger.TableID = 1
	txOutcomeTable ledger.TableID = 2
	txLetterTable  ledger.TableID = 11

	txKeyLen     = 12 + 2 + 8 + 2
	txPendingLen = 20 + 8 + 4 + 4 + 4 + 2 + 4
	txOutcomeLen = 20 + 1 + 8
)

var (
	be       = binary.BigEndian
	errTxRow = errors.New("a row of the transaction tables is malformed")
)

// txOutcome is how a transaction ended. The values are stored.
type txOutcome uint8

const (
	txCommitted    = txOutcome(protocol.TxCommit)
	txRolledBack   = txOutcome(protocol.TxRollback)
	txDeadLettered = txOutcome(3)
)

// txScope is a topic and one of its producer groups.
type txScope struct {
	topic       uint16
	incarnation uint64
	group       string
}

// txRow is a decoded row of the pending table.
type txRow struct {
	key string
	txScope
	partition uint16

	value      []byte
	id         protocol.TxID
	preparedMs uint64
	delayMs    uint32
	schedule   protocol.TxSchedule
}

func appendTxKey(dst []byte, token protocol.TxToken, topic Topic, partition uint16, group []byte) []byte {
	dst = be.AppendUint64(be.AppendUint16(append(dst, token[:]...), topic.ID), topic.Incarnation)
	return append(be.AppendUint16(dst, partition), group...)
}

func newTxValue(id protocol.TxID, preparedMs uint64, m *protocol.TxPrepare) []byte {
	b := append(make([]byte, 0, txPendingLen+len(m.Batch)), id[:]...)
	b = be.AppendUint32(be.AppendUint64(b, preparedMs), m.DelayMs)
	b = be.AppendUint32(be.AppendUint32(b, m.Schedule.CheckAfterMs), m.Schedule.CheckIntervalMs)
	b = be.AppendUint32(be.AppendUint16(b, m.Schedule.MaxChecks), m.Schedule.TimeoutMs)
	return append(b, m.Batch...)
}

// decodeTxRow keeps key and value, which are at least txKeyLen and txPendingLen bytes long.
func decodeTxRow(key string, value []byte) txRow {
	k := []byte(key[:txKeyLen])
	return txRow{
		key: key, txScope: txScope{be.Uint16(k[12:]), be.Uint64(k[14:]), key[txKeyLen:]}, partition: be.Uint16(k[22:]),
		value: value, id: protocol.TxID(value), preparedMs: be.Uint64(value[20:]), delayMs: be.Uint32(value[28:]),
		schedule: protocol.TxSchedule{
			CheckAfterMs: be.Uint32(value[32:]), CheckIntervalMs: be.Uint32(value[36:]), MaxChecks: be.Uint16(value[40:]), TimeoutMs: be.Uint32(value[42:]),
		},
	}
}

// validTxRow checks a stored row before decodeTxRow.
func validTxRow(key string, value []byte) bool {
	return len(key) > txKeyLen && len(value) > txPendingLen && checkTxBatch(value[txPendingLen:]) == nil
}

// checkTxBatch checks that b is a valid, uncompressed batch of one message.
func checkTxBatch(b []byte) error {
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

func (r *txRow) size() int     { return len(r.key) + len(r.value) }
func (r *txRow) batch() []byte { return r.value[txPendingLen:] }

// message decodes the prepared message. It aliases the row.
func (r *txRow) message() (m batch.Message) {
	h, _ := batch.ParseHeader(r.batch()) // checked by checkTxBatch
	batch.NextMessage(r.batch()[batch.HeaderLen+h.TagsLen:], &h, &m)
	return m
}

// putOutcome replaces the pending row by an outcome, and returns the offset of its sequence in c.
func (r *txRow) putOutcome(c *ledger.Changes, outcome txOutcome) (sequenceAt int) {
	var value [txOutcomeLen]byte
	value[copy(value[:], r.id[:])] = byte(outcome)
	c.Delete(txPendingTable, []byte(r.key))
	c.Put(txOutcomeTable, []byte(r.key), value[:])
	return c.Len() - 8
}

// storedOutcome looks up how the transaction with a key ended.
func (d *Loop) storedOutcome(key []byte) (id protocol.TxID, outcome txOutcome, sequence uint64, ok bool) {
	value, _ := d.Table(txOutcomeTable).Get(key)
	if len(value) != txOutcomeLen {
		return id, 0, 0, false
	}
	return protocol.TxID(value), txOutcome(value[20]), be.Uint64(value[21:]), true
}
