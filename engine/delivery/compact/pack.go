package compact

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// singleBatchOverheadBytes is the most that a message grows when it is stored as a batch of its own.
	singleBatchOverheadBytes = 128
	// maxUnpackedBytes limits the size that a parcel would have if each of its messages were stored singly and
	// uncompressed. This bounds the work of rewriting the parcel, and keeps the result far below wal.MaxValueLen. Only
	// a parcel with a single message may exceed it.
	maxUnpackedBytes = 2 << 20
)

// unpackedSize returns the size in bytes of a record if all its messages were stored singly and uncompressed.
func unpackedSize(rec *wal.Record) int {
	h := logread.BatchHeaderOf(rec)
	return h.RawLen + h.Count*singleBatchOverheadBytes
}

// message is one decoded message. Its key and value point into the record or into the decoder's buffer.
type message struct {
	batch.Message
	seq         wal.Sequence
	isTombstone bool
}

// recordDecoder decodes the messages of stored records, one record at a time, and reuses its buffers.
type recordDecoder struct {
	header        batch.Header
	body          []byte
	decompressBuf []byte
	message       message
}

// openRecord parses and decompresses a record for forEachMessage. An error matches wal.ErrCorrupt.
func (d *recordDecoder) openRecord(rec *wal.Record) (err error) {
	if rec.Flags&wal.FlagBatch == 0 {
		return nil
	}
	d.header, err = batch.ParseHeader(rec.Value)
	if err == nil {
		d.body, err = batch.Inflate(rec.Value, &d.decompressBuf)
	}
	if err != nil {
		return fmt.Errorf("%w: batch at sequence %d: %w", wal.ErrCorrupt, rec.Sequence, err)
	}
	return nil
}

// forEachMessage visits the messages of the record that was opened last.
func (d *recordDecoder) forEachMessage(rec *wal.Record, visit func(*message)) error {
	m := &d.message
	if rec.Flags&wal.FlagBatch == 0 {
		if *m = (message{Message: batch.Message{Value: rec.Value}, seq: rec.Sequence}); len(rec.Key) > 0 {
			m.Key, m.isTombstone = rec.Key, rec.Flags&wal.FlagTombstone != 0
		}
		visit(m)
		return nil
	}
	body, previous := d.body, -1
	for range d.header.Count {
		n, index := batch.NextAt(body, &d.header, &m.Message, previous)
		if n == 0 {
			return fmt.Errorf("%w: the batch at sequence %d has a malformed message", wal.ErrCorrupt, rec.Sequence)
		}
		body, previous = body[n:], index
		m.seq, m.isTombstone = rec.Sequence+wal.Sequence(index), m.Value == nil && m.Key != nil
		visit(m)
	}
	return nil
}

// forEachMessageInRecords visits the messages of encoded records.
func (d *recordDecoder) forEachMessageInRecords(records []byte, visit func(*message)) (err error) {
	var rec wal.Record
	for it := wal.Records(records); err == nil && it.Next(&rec); {
		if err = d.openRecord(&rec); err == nil {
			err = d.forEachMessage(&rec, visit)
		}
	}
	return err
}

// survivorPacker packs surviving messages into parcel drafts. If all messages of a batch survive, it normally copies
// the batch unchanged. Otherwise it builds sparse batches of the survivors, with the original's codec, timestamp,
// epoch and producer.
type survivorPacker struct {
	recordDecoder
	// maxParcelBytes is the size limit of a draft. A new draft is started if the next record would exceed this limit or
	// maxUnpackedBytes. If maxParcelBytes is 0, neither limit applies and all records go into one draft.
	maxParcelBytes int
	// tombstonesSinceMs is copied to parcel.tombstonesSinceMs of each draft that receives a tombstone.
	tombstonesSinceMs uint64
	drafts            []*parcelDraft // records are appended to the last one

	// messageSurvives says which messages of the current record survive. Index 0 is the record's first sequence.
	messageSurvives []bool
	// pendingBatch collects the survivors for the next new batch, whose first sequence is pendingBatchFirstSeq.
	pendingBatch             batch.Builder
	pendingBatchFirstSeq     wal.Sequence
	pendingBatchHasTombstone bool
	encodeBuf                []byte
}

// addSurvivors packs the messages of rec for which keep is true.
func (k *survivorPacker) addSurvivors(rec *wal.Record, keep func(*message) bool) error {
	if err := k.openRecord(rec); err != nil {
		return err
	}
	tombstone, intact := false, true
	k.messageSurvives = append(k.messageSurvives[:0], make([]bool, rec.Count())...)
	err := k.forEachMessage(rec, func(m *message) {
		kept := keep(m)
		k.messageSurvives[m.seq-rec.Sequence] = kept
		tombstone, intact = tombstone || m.isTombstone, intact && kept
	})
	switch {
	case err != nil || !slices.Contains(k.messageSurvives, true):
		return err
	case len(k.messageSurvives) == 1 || (intact && k.messageSurvives[0] && unpackedSize(rec) <= maxUnpackedBytes):
		// Copy the record unchanged. A sparse batch whose first sequence has no message does not get here, because a
		// parcel must begin with a message.
		k.appendRecord(rec, tombstone)
		return nil
	}
	err = k.forEachMessage(rec, func(m *message) {
		if !k.messageSurvives[m.seq-rec.Sequence] {
			return
		}
		if !k.fitsPendingBatch(m) || !k.pendingBatch.AddAt(&m.Message, int(m.seq-k.pendingBatchFirstSeq)) {
			k.finishBatch(rec)
			k.pendingBatchFirstSeq = m.seq
			if !k.pendingBatch.Add(&m.Message) {
				panic("compact: a part of a batch does not fit a batch")
			}
		}
		k.pendingBatchHasTombstone = k.pendingBatchHasTombstone || m.isTombstone
	})
	k.finishBatch(rec)
	return err
}

// fitsPendingBatch reports whether m may be added to the batch that is being built.
func (k *survivorPacker) fitsPendingBatch(m *message) bool {
	n := k.pendingBatch.Count()
	return n > 0 && k.pendingBatch.Len()+m.Size+(n+1)*singleBatchOverheadBytes <= maxUnpackedBytes
}

// finishBatch turns the open batch into a record and appends that to a draft. source is the record that its messages
// came from.
func (k *survivorPacker) finishBatch(source *wal.Record) {
	if k.pendingBatch.Count() == 0 {
		return
	}
	k.encodeBuf = k.pendingBatch.Finish(k.encodeBuf[:0], k.header.Codec)
	rec := logread.SubBatchRecord(source, k.pendingBatchFirstSeq, k.encodeBuf)
	k.appendRecord(&rec, k.pendingBatchHasTombstone)
	k.pendingBatch.Reset()
	k.pendingBatchHasTombstone = false
}

func (k *survivorPacker) appendRecord(rec *wal.Record, tombstone bool) {
	size, unpacked := wal.RecordSize(len(rec.Key), len(rec.Value)), unpackedSize(rec)
	if n := len(k.drafts); n == 0 ||
		(k.maxParcelBytes > 0 && !k.drafts[n-1].hasSpaceFor(size, unpacked, k.maxParcelBytes)) {
		k.drafts = append(k.drafts, &parcelDraft{parcel: parcel{first: rec.Sequence}})
	}
	d := k.drafts[len(k.drafts)-1]
	d.records = slices.Grow(d.records, size)[:d.storedBytes+size]
	wal.PutRecord(d.records[d.storedBytes:], rec)
	d.last, d.newestTimestampMs = rec.Last(), rec.TimestampMs
	d.messageCount, d.storedBytes, d.unpackedBytes =
		d.messageCount+logread.BatchHeaderOf(rec).Count, d.storedBytes+size, d.unpackedBytes+unpacked
	if tombstone {
		d.tombstonesSinceMs = k.tombstonesSinceMs
	}
}

// hasSpaceFor reports whether the parcel stays within parcelBytes and maxUnpackedBytes if it grows by the given stored
// and unpacked sizes.
func (pc *parcel) hasSpaceFor(bytes, unpackedBytes, parcelBytes int) bool {
	return pc.storedBytes+bytes <= parcelBytes && pc.unpackedBytes+unpackedBytes <= maxUnpackedBytes
}
