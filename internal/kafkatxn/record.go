package kafkatxn

import (
	"encoding/binary"
	"fmt"
	"time"
)

// idRecord is the stored state of a transactional id. It is the value of the row whose key is that id. Integers are
// big-endian:
//
//	version u8 | producer i64 | epoch i16 | previous producer i64 | previous epoch i16 | timeout_ms u32
//	| active_ms u64 | decided u64 | outcome u8 | flags u8 | owner | (key | value | order u64) of each staged offset
//
// owner, key and value each begin with their length as a u32. Version 1 has neither order nor flagEpochRaised.
type idRecord struct {
	producer Producer
	// previousProducer is the producer id and epoch that the client had before the current ones. It is kept so that a
	// client that still uses it can be told the current ones. It is set if the client requested a new epoch itself, or
	// if the epoch was raised when its transaction ended. Otherwise it is NoProducer.
	previousProducer Producer
	// epochRaisedByEnd is set if EndV2 replaced the producer. The last transaction then belongs to previousProducer.
	epochRaisedByEnd bool
	txnTimeout       time.Duration
	// txnStartOrChangeMs is when the open transaction began, or else the time of the last change.
	txnStartOrChangeMs uint64
	// lastEndedTxnNumber is the number of the last transaction that has ended, and lastOutcome is its result. For a new
	// producer lastOutcome is Empty, which counts as aborted.
	lastEndedTxnNumber uint64
	lastOutcome        State
	// txnOpen is set while a transaction is open. The stored flag may be unset for a transaction that has ranges,
	// because New infers it from them.
	txnOpen   bool
	ownerUser string
	// stagedOffsets holds the group offsets that the open transaction will commit, sorted by key. The slice is
	// replaced, never modified.
	stagedOffsets []stagedOffset
}

const (
	recordHeaderLen   = 1 + 10 + 10 + 4 + 8 + 8 + 1 + 1
	lengthPrefixBytes = 4
	stageOrderBytes   = 8

	flagTxnOpen     = 1
	flagEpochRaised = 2
)

var bigEndian = binary.BigEndian

// currentTxn returns the open transaction, or the next one if none is open.
func (r *idRecord) currentTxn() Txn {
	return Txn{r.producer.ID, r.producer.Epoch, r.lastEndedTxnNumber + 1}
}

// lastTxnAndOutcome returns the last transaction that has ended, and whether it committed. The result is valid for as
// long as that transaction has open ranges, because the record does not change until they are closed.
func (r *idRecord) lastTxnAndOutcome() (Txn, bool) {
	p := r.producer
	if r.epochRaisedByEnd {
		p = r.previousProducer
	}
	return Txn{p.ID, p.Epoch, r.lastEndedTxnNumber}, r.lastOutcome == CompleteCommit
}

// wasReplacedAtTxnEnd reports whether p was replaced when the last transaction ended, by EndV2 or by a timeout.
func (r *idRecord) wasReplacedAtTxnEnd(p Producer) bool {
	return p == r.previousProducer && p != NoProducer && (r.epochRaisedByEnd || r.lastOutcome == CompleteAbort)
}

// withOutcome returns a copy of the record in which the current transaction has ended.
func (r idRecord) withOutcome(outcome State, nowMs uint64) idRecord {
	r.lastEndedTxnNumber, r.lastOutcome, r.txnOpen, r.stagedOffsets, r.txnStartOrChangeMs =
		r.lastEndedTxnNumber+1, outcome, false, nil, nowMs
	r.epochRaisedByEnd = false
	return r
}

func stagedBytes(rows []stagedOffset) (n int) {
	for _, row := range rows {
		n += 2*lengthPrefixBytes + len(row.Key) + len(row.Value)
	}
	return n
}

func (r *idRecord) encode() []byte {
	size := recordHeaderLen + lengthPrefixBytes + len(r.ownerUser) + stagedBytes(r.stagedOffsets) +
		stageOrderBytes*len(r.stagedOffsets)
	b := append(make([]byte, 0, size), 2)
	for _, p := range [...]Producer{r.producer, r.previousProducer} {
		b = bigEndian.AppendUint16(bigEndian.AppendUint64(b, uint64(p.ID)), uint16(p.Epoch))
	}
	b = bigEndian.AppendUint32(b, uint32(r.txnTimeout.Milliseconds()))
	b = append(bigEndian.AppendUint64(bigEndian.AppendUint64(b, r.txnStartOrChangeMs), r.lastEndedTxnNumber),
		byte(r.lastOutcome), 0)
	if r.txnOpen {
		b[len(b)-1] |= flagTxnOpen
	}
	if r.epochRaisedByEnd {
		b[len(b)-1] |= flagEpochRaised
	}
	b = appendLengthPrefixed(b, r.ownerUser)
	for _, row := range r.stagedOffsets {
		b = appendLengthPrefixed(appendLengthPrefixed(b, row.Key), row.Value)
		b = bigEndian.AppendUint64(b, row.stageOrder)
	}
	return b
}

func appendLengthPrefixed[T string | []byte](b []byte, field T) []byte {
	return append(bigEndian.AppendUint32(b, uint32(len(field))), field...)
}

func cutLengthPrefixed(b []byte) (field, rest []byte, ok bool) {
	if len(b) < lengthPrefixBytes || uint64(bigEndian.Uint32(b)) > uint64(len(b)-lengthPrefixBytes) {
		return nil, nil, false
	}
	end := lengthPrefixBytes + int(bigEndian.Uint32(b))
	return b[lengthPrefixBytes:end:end], b[end:], true
}

func hasValidHeader(value []byte) bool {
	if len(value) < recordHeaderLen || State(value[41]) > CompleteAbort {
		return false
	}
	version, flags := value[0], value[42]
	return (version == 1 && flags <= flagTxnOpen) || (version == 2 && flags <= flagTxnOpen|flagEpochRaised)
}

// decodeRecord decodes a row. The values of the staged offsets alias value.
func decodeRecord(value []byte) (idRecord, error) {
	if !hasValidHeader(value) {
		return idRecord{}, fmt.Errorf("a value of %d bytes has no valid header", len(value))
	}
	producer := func(b []byte) Producer { return Producer{int64(bigEndian.Uint64(b)), int16(bigEndian.Uint16(b[8:]))} }
	r := idRecord{
		producer: producer(value[1:]), previousProducer: producer(value[11:]),
		txnTimeout:         time.Duration(bigEndian.Uint32(value[21:])) * time.Millisecond,
		txnStartOrChangeMs: bigEndian.Uint64(value[25:]), lastEndedTxnNumber: bigEndian.Uint64(value[33:]),
		lastOutcome: State(value[41]), txnOpen: value[42]&flagTxnOpen != 0,
		epochRaisedByEnd: value[42]&flagEpochRaised != 0,
	}
	owner, rest, ok := cutLengthPrefixed(value[recordHeaderLen:])
	for r.ownerUser = string(owner); ok && len(rest) > 0; {
		var key, offset []byte
		key, rest, _ = cutLengthPrefixed(rest)
		offset, rest, ok = cutLengthPrefixed(rest)
		o := stagedOffset{Row: Row{string(key), offset}}
		if hasOrder := value[0] == 2; hasOrder {
			if ok = len(rest) >= stageOrderBytes; ok {
				o.stageOrder, rest = bigEndian.Uint64(rest), rest[stageOrderBytes:]
			}
		}
		r.stagedOffsets = append(r.stagedOffsets, o)
	}
	if !ok {
		return idRecord{}, fmt.Errorf("a value of %d bytes is truncated", len(value))
	}
	return r, nil
}

// FenceRestoredID converts the stored value of a transactional id for a restore from a backup, after which the original
// broker may have kept running. In the new value any open transaction is aborted, and every producer is fenced, even
// one that got a higher epoch after the backup. committed is the id's last transaction if it committed, and otherwise
// nil. Its open ranges must be closed as committed, and all other ranges of the id as aborted.
func FenceRestoredID(value []byte) (fenced []byte, committed *Txn, err error) {
	r, err := decodeRecord(value)
	if err != nil {
		return nil, nil, fmt.Errorf("restoring a transactional id: %w", err)
	}
	if t, ok := r.lastTxnAndOutcome(); ok {
		committed = &t
	}
	used := r.txnOpen || r.lastEndedTxnNumber > 0
	if r = r.withOutcome(Empty, r.txnStartOrChangeMs); !used {
		r.lastEndedTxnNumber = 0 // stay unused; otherwise an administrator who only fenced the id would own it
	}
	r.producer.Epoch, r.previousProducer = fencingEpoch, NoProducer
	return r.encode(), committed, nil
}
