package record

import (
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// timeSource says where the Kafka timestamps of a record's messages come from.
type timeSource uint8

const (
	producerTime timeSource = iota // the timestamp that the producer sent, even if it is 0 or -1
	appendTime                     // the record's timestamp, marked as LogAppendTime
	// producerTimeIfSet is the producer's timestamp or, if that is 0, the record's. A native producer sends 0 for a
	// message without a time.
	producerTimeIfSet
	// importedTime is the LogAppendTime from the broker that the batch was imported from. Every message of the batch
	// carries that same time.
	importedTime
)

// importedTimeFlags mark a batch whose timeSource is importedTime.
const importedTimeFlags = wal.FlagCreateTime | wal.FlagAppendTime

// batchHeaderOf returns the header of a batch record, or the equivalent for a single message.
func batchHeaderOf(rec *wal.Record) (batch.Header, error) {
	if rec.Flags&wal.FlagBatch == 0 {
		return batch.Header{Count: 1, RawLen: len(rec.Key) + len(rec.Value)}, nil
	}
	return batch.ParseHeader(rec.Value)
}

// maxTimestamp returns the latest Kafka timestamp of a record's messages. known is false if the header does not tell,
// which happens when only some of the messages have a producer time.
func (s timeSource) maxTimestamp(rec *wal.Record, h *batch.Header) (timeMs int64, known bool) {
	if s == producerTime || s == importedTime {
		return h.MaxTimeMs, true
	}
	return int64(rec.TimestampMs), s == appendTime || h.MaxTimeMs == 0
}

// setTimes sets the timestamps in h for a Kafka batch that reuses the stored body. latest is the result of
// maxTimestamp.
func (s timeSource) setTimes(h *batch.Header, latest int64) {
	h.MaxTimeMs = latest
	if s == producerTimeIfSet {
		h.BaseTimeMs = latest
	}
}

// decoder reads the messages of stored records and determines their Kafka timestamps.
type decoder struct {
	// TopicUsesAppendTime is set if the topic's message.timestamp.type is currently LogAppendTime. It applies only to
	// records without a timestamp flag: native records, and those stored below feature level 3.
	TopicUsesAppendTime bool
	inflateScratch      []byte
}

func (d *decoder) timeSourceOf(rec *wal.Record, h *batch.Header) timeSource {
	switch {
	case rec.Flags&importedTimeFlags == importedTimeFlags:
		return importedTime
	case rec.Flags&wal.FlagCreateTime != 0:
		return producerTime
	case rec.Flags&wal.FlagAppendTime != 0 || d.TopicUsesAppendTime:
		return appendTime
	case h.BaseTimeMs != 0:
		return producerTime
	}
	return producerTimeIfSet
}

// eachMessage visits the messages of rec, with their Kafka timestamps.
func (d *decoder) eachMessage(rec *wal.Record, h *batch.Header, visit func(wal.Sequence, batch.Message)) error {
	source := d.timeSourceOf(rec, h)
	m := batch.Message{Value: rec.Value, TimeMs: int64(rec.TimestampMs)}
	if rec.Flags&wal.FlagBatch == 0 {
		if len(rec.Key) > 0 {
			m.Key = rec.Key
		}
		if m.Value == nil {
			m.Value = []byte{} // a record that is not a batch cannot have a null value
		}
		visit(rec.Sequence, m)
		return nil
	}
	scratch := &d.inflateScratch
	if isLargeExpansion(h) {
		largeExpansions <- struct{}{}
		defer func() { <-largeExpansions }()
		scratch = nil
	}
	body, err := batch.Inflate(rec.Value, scratch)
	for i, previous := 0, -1; err == nil && i < h.Count; i++ {
		n, index := batch.NextAt(body, h, &m, previous)
		if n == 0 {
			return fmt.Errorf("%w: the batch at sequence %d has a malformed message", ErrCorrupt, rec.Sequence)
		}
		previous = index
		if body = body[n:]; source == appendTime || (source == producerTimeIfSet && m.TimeMs == 0) {
			m.TimeMs = int64(rec.TimestampMs)
		}
		visit(rec.Sequence+wal.Sequence(index), m)
	}
	return err
}

// TimeMatch is a message that was found by its timestamp. Sequence is 0 if there was none.
type TimeMatch struct {
	Sequence uint64
	TimeMs   int64
	Epoch    uint32
}

// SearchByTime examines the messages in records, starting at the sequence from. It returns the first one whose
// timestamp is at least timeMs, and the latest timestamp among all of them. It decompresses a batch only if the batch's
// header is not enough to tell.
func (d *decoder) SearchByTime(records []byte, from uint64, timeMs int64) (found TimeMatch, latest int64, err error) {
	var rec wal.Record
	for latest = math.MinInt64; len(records) > 0; {
		records = records[wal.PeekRecord(records, &rec):]
		h, err := batchHeaderOf(&rec)
		if err != nil {
			return found, latest, err
		}
		newest, known := d.timeSourceOf(&rec, &h).maxTimestamp(&rec, &h)
		if uint64(rec.Sequence) >= from && known && (newest < timeMs || found.Sequence != 0) {
			latest = max(latest, newest)
			continue
		}
		err = d.eachMessage(&rec, &h, func(seq wal.Sequence, m batch.Message) {
			if uint64(seq) >= from {
				if latest = max(latest, m.TimeMs); m.TimeMs >= timeMs && found.Sequence == 0 {
					found = TimeMatch{uint64(seq), m.TimeMs, uint32(rec.LeaderEpoch)}
				}
			}
		})
		if err != nil {
			return found, latest, err
		}
	}
	return found, latest, nil
}

// RecordFlags returns the record flags that say where the batch's timestamps come from and whether it
// has excess headers.
func (p *ProducedBatch) RecordFlags(appendTime bool) uint16 {
	flags := wal.FlagCreateTime
	if appendTime {
		flags = wal.FlagAppendTime
	}
	if p.HasExcessHeaders {
		flags |= wal.FlagExcessHeaders
	}
	return flags
}

// ImportedRecordFlags is like RecordFlags, but for an imported batch that its original broker stored at timeMs.
//
// The timestamp of the stored record may differ from timeMs, because record timestamps never decrease and are never in
// the future. The original LogAppendTime is therefore preserved exactly only if every message in the batch carries it.
// ImportedRecordFlags checks that, and then adds importedTimeFlags. See batch.Inflate for scratch.
func (p *ProducedBatch) ImportedRecordFlags(timeMs int64, scratch *[]byte) uint16 {
	flags := p.RecordFlags(p.HasAppendTime)
	if !p.HasAppendTime || timeMs <= 0 || p.MaxTimeMs != timeMs {
		return flags
	}
	body, err := batch.Inflate(p.Batch, scratch)
	if err != nil {
		return flags
	}
	var m batch.Message
	for range p.Count {
		body = body[batch.NextMessage(body, &p.Header, &m):]
		if m.TimeMs != timeMs {
			return flags
		}
	}
	return flags | importedTimeFlags
}
