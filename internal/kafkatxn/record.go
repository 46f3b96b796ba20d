package kafkatxn

import (
	"encoding/binary"
	"fmt"
	"time"
)

// idRecord is the stored state of a transactional id, which is the row's key. Integers are big-endian:
//
//	version u8 | producer i64 | epoch i16 | previous producer i64 | previous epoch i16 | timeout_ms u32
//	| active_ms u64 | decided u64 | outcome u8 | flags u8 | owner | (key | value | order u64) of each staged offset
//
// owner, key and value each begin with their length as a u32. Version 1 has neither order nor flagEpochRaised.
type idRecord struct {
	v2       bool
	producer Producer
	// previous is the producer that may still claim the current epoch: it asked for it, or its transaction ended.
	previous Producer
	// epochRaised is set if EndV2 replaced the producer. The last transaction then belongs to previous.
	epochRaised bool
	timeout     time.Duration
	// activeMs is when the open transaction began, or else the time of the last change.
	activeMs uint64
	// lastDecided is the number of the last transaction that has ended, and outcome is its result. A new producer
	// begins with Empty, which counts as aborted.
	lastDecided uint64
	outcome     State
	// open need not be stored for a transaction that has ranges.
	open  bool
	owner string
	// staged is sorted by key, and never modified.
	staged []stagedOffset
}

const (
	recordHeaderLen = 1 + 10 + 10 + 4 + 8 + 8 + 1 + 1
	lengthBytes     = 4
	orderBytes      = 8

	flagOpen        = 1
	flagEpochRaised = 2
)

var be = binary.BigEndian

// currentTxn is the open transaction, or else the next one.
func (r *idRecord) currentTxn() Txn { return Txn{r.producer.ID, r.producer.Epoch, r.lastDecided + 1} }

// lastCommitted returns the last transaction if it committed. Nothing changes the record until its ranges are closed.
func (r *idRecord) lastCommitted() (Txn, bool) {
	p := r.producer
	if r.epochRaised {
		p = r.previous
	}
	return Txn{p.ID, p.Epoch, r.lastDecided}, r.outcome == CompleteCommit
}

// replacedAtEnd reports whether p was replaced when the last transaction ended, by EndV2 or by a timeout.
func (r *idRecord) replacedAtEnd(p Producer) bool {
	return p == r.previous && p != NoProducer && (r.epochRaised || r.outcome == CompleteAbort)
}

// withOutcome returns a copy of the record in which the current transaction has ended.
func (r idRecord) withOutcome(outcome State, nowMs uint64) idRecord {
	r.lastDecided, r.outcome, r.open, r.staged, r.activeMs = r.lastDecided+1, outcome, false, nil, nowMs
	r.epochRaised = false
	return r
}

func stagedBytes(rows []stagedOffset) (n int) {
	for _, row := range rows {
		n += 2*lengthBytes + len(row.Key) + len(row.Value)
	}
	return n
}

func (r *idRecord) encode() []byte {
	size := recordHeaderLen + lengthBytes + len(r.owner) + stagedBytes(r.staged) + orderBytes*len(r.staged)
	b := append(make([]byte, 0, size), 1)
	if r.v2 {
		b[0] = 2
	}
	for _, p := range [...]Producer{r.producer, r.previous} {
		b = be.AppendUint16(be.AppendUint64(b, uint64(p.ID)), uint16(p.Epoch))
	}
	b = be.AppendUint32(b, uint32(r.timeout.Milliseconds()))
	b = append(be.AppendUint64(be.AppendUint64(b, r.activeMs), r.lastDecided), byte(r.outcome), 0)
	if r.open {
		b[len(b)-1] |= flagOpen
	}
	if r.epochRaised {
		b[len(b)-1] |= flagEpochRaised
	}
	b = appendField(b, r.owner)
	for _, row := range r.staged {
		if b = appendField(appendField(b, row.Key), row.Value); r.v2 {
			b = be.AppendUint64(b, row.order)
		}
	}
	return b
}

func appendField[T string | []byte](b []byte, field T) []byte {
	return append(be.AppendUint32(b, uint32(len(field))), field...)
}

func cutField(b []byte) (field, rest []byte, ok bool) {
	if len(b) < lengthBytes || uint64(be.Uint32(b)) > uint64(len(b)-lengthBytes) {
		return nil, nil, false
	}
	end := lengthBytes + int(be.Uint32(b))
	return b[lengthBytes:end:end], b[end:], true
}

func validHeader(value []byte) bool {
	if len(value) < recordHeaderLen || State(value[41]) > CompleteAbort {
		return false
	}
	version, flags := value[0], value[42]
	return (version == 1 && flags <= flagOpen) || (version == 2 && flags <= flagOpen|flagEpochRaised)
}

// decodeRecord decodes a row. The values of the staged offsets alias value.
func decodeRecord(value []byte) (idRecord, error) {
	if !validHeader(value) {
		return idRecord{}, fmt.Errorf("a value of %d bytes has no valid header", len(value))
	}
	producer := func(b []byte) Producer { return Producer{int64(be.Uint64(b)), int16(be.Uint16(b[8:]))} }
	r := idRecord{
		producer: producer(value[1:]), previous: producer(value[11:]),
		timeout:  time.Duration(be.Uint32(value[21:])) * time.Millisecond,
		activeMs: be.Uint64(value[25:]), lastDecided: be.Uint64(value[33:]),
		outcome: State(value[41]), open: value[42]&flagOpen != 0, epochRaised: value[42]&flagEpochRaised != 0,
		v2: value[0] == 2,
	}
	owner, rest, ok := cutField(value[recordHeaderLen:])
	for r.owner = string(owner); ok && len(rest) > 0; {
		var key, offset []byte
		key, rest, _ = cutField(rest)
		offset, rest, ok = cutField(rest)
		o := stagedOffset{Row: Row{string(key), offset}}
		if r.v2 {
			if ok = len(rest) >= orderBytes; ok {
				o.order, rest = be.Uint64(rest), rest[orderBytes:]
			}
		}
		r.staged = append(r.staged, o)
	}
	if !ok {
		return idRecord{}, fmt.Errorf("a value of %d bytes is truncated", len(value))
	}
	return r, nil
}

// Restored returns a row's value for a broker that is restored from a backup that was not final. Its open transaction
// is aborted, and every producer is fenced, whatever epoch it was given after the backup. committed is the one
// transaction of this id whose open ranges must be closed as committed, or nil.
func Restored(value []byte) (fenced []byte, committed *Txn, err error) {
	r, err := decodeRecord(value)
	if err != nil {
		return nil, nil, fmt.Errorf("restoring a transactional id: %w", err)
	}
	if t, ok := r.lastCommitted(); ok {
		committed = &t
	}
	used := r.open || r.lastDecided > 0
	if r = r.withOutcome(Empty, r.activeMs); !used {
		r.lastDecided = 0 // or an administrator who has only fenced the id would own it
	}
	r.producer.Epoch, r.previous = lastEpoch, NoProducer
	return r.encode(), committed, nil
}
