package compact

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// splitCost is the most that a message adds when it becomes a batch of its own.
	splitCost = 128
	// maxWeight bounds the work of rewriting a parcel, and keeps the result far below wal.MaxValueLen. Only a parcel
	// with a single message may be heavier.
	maxWeight = 2 << 20
	// minCompressed is the smallest run of survivors that is compressed again below feature level 6.
	minCompressed = 512
)

// unpackedSize returns the size in bytes of a record if all its messages were stored singly and uncompressed.
func unpackedSize(rec *wal.Record) int {
	h := logread.Describe(rec)
	return h.RawLen + h.Count*splitCost
}

// message is a message of a record, which it borrows.
type message struct {
	batch.Message
	seq       wal.Sequence
	tombstone bool
}

// decoder reads the messages of one record after another.
type decoder struct {
	header   batch.Header
	body     []byte
	inflated []byte
	message  message
}

// openRecord parses and decompresses a record for forEachMessage. An error matches wal.ErrCorrupt.
func (d *decoder) openRecord(rec *wal.Record) (err error) {
	if rec.Flags&wal.FlagBatch == 0 {
		return nil
	}
	d.header, err = batch.ParseHeader(rec.Value)
	if err == nil {
		d.body, err = batch.Inflate(rec.Value, &d.inflated)
	}
	if err != nil {
		return fmt.Errorf("%w: batch at sequence %d: %w", wal.ErrCorrupt, rec.Sequence, err)
	}
	return nil
}

// forEachMessage visits the messages of the record that was opened last.
func (d *decoder) forEachMessage(rec *wal.Record, visit func(*message)) error {
	m := &d.message
	if rec.Flags&wal.FlagBatch == 0 {
		if *m = (message{Message: batch.Message{Value: rec.Value}, seq: rec.Sequence}); len(rec.Key) > 0 {
			m.Key, m.tombstone = rec.Key, rec.Flags&wal.FlagTombstone != 0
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
		m.seq, m.tombstone = rec.Sequence+wal.Sequence(index), m.Value == nil && m.Key != nil
		visit(m)
	}
	return nil
}

// forEachInRecords visits the messages of encoded records.
func (d *decoder) forEachInRecords(records []byte, visit func(*message)) (err error) {
	var rec wal.Record
	for it := wal.Records(records); err == nil && it.Next(&rec); {
		if err = d.openRecord(&rec); err == nil {
			err = d.forEachMessage(&rec, visit)
		}
	}
	return err
}

// packer collects survivors in drafts. A batch that loses nothing is copied as it is. The survivors of another
// become a batch with the original's timestamp, epoch and producer.
type packer struct {
	decoder
	// sparse lets that batch have holes. Otherwise each hole begins a new one.
	sparse bool
	// parcelBytes ends a draft, as does maxWeight. If it is 0, there is only one draft.
	parcelBytes int
	// tombstonesSinceMs is what a draft with a tombstone gets as parcel.tombstonesSinceMs.
	tombstonesSinceMs uint64
	drafts            []*draft // the last one is open

	kept []bool // by sequence of the current record
	// run has the survivors for the next batch, which begins at runFirst.
	run          batch.Builder
	runFirst     wal.Sequence
	runTombstone bool
	value        []byte
}

// addSurvivors packs the messages of rec for which keep is true.
func (k *packer) addSurvivors(rec *wal.Record, keep func(*message) bool) error {
	if err := k.openRecord(rec); err != nil {
		return err
	}
	tombstone, intact := false, true
	k.kept = append(k.kept[:0], make([]bool, rec.Count())...)
	err := k.forEachMessage(rec, func(m *message) {
		kept := keep(m)
		k.kept[m.seq-rec.Sequence] = kept
		tombstone, intact = tombstone || m.tombstone, intact && kept
	})
	switch {
	case err != nil || !slices.Contains(k.kept, true):
		return err
	case len(k.kept) == 1 || (intact && k.kept[0] && unpackedSize(rec) <= maxWeight): // no parcel may begin with a hole
		k.appendRecord(rec, tombstone)
		return nil
	}
	err = k.forEachMessage(rec, func(m *message) {
		if !k.kept[m.seq-rec.Sequence] {
			return
		}
		if !k.continuesRun(m) || !k.run.AddAt(&m.Message, int(m.seq-k.runFirst)) {
			k.endRun(rec)
			k.runFirst = m.seq
			if !k.run.Add(&m.Message) {
				panic("compact: a part of a batch does not fit a batch")
			}
		}
		k.runTombstone = k.runTombstone || m.tombstone
	})
	k.endRun(rec)
	return err
}

// continuesRun reports whether m may share a batch with the survivors before it.
func (k *packer) continuesRun(m *message) bool {
	n := k.run.Count()
	adjacent := m.seq == k.runFirst+wal.Sequence(n)
	return n > 0 && (adjacent || k.sparse) && k.run.Len()+m.Size+(n+1)*splitCost <= maxWeight
}

// runCodec returns the compression for the run.
func (k *packer) runCodec() batch.Codec {
	switch {
	case k.sparse:
	case k.run.Len() < minCompressed:
		return batch.None
	case !k.header.Codec.Valid(): // gzip and LZ4 cost too much for many short runs; every Kafka client has Snappy
		return batch.Snappy
	}
	return k.header.Codec
}

// endRun makes a record of the run, which comes from source.
func (k *packer) endRun(source *wal.Record) {
	if k.run.Count() == 0 {
		return
	}
	k.value = k.run.Finish(k.value[:0], k.runCodec())
	rec := logread.PartOf(source, k.runFirst, k.value)
	k.appendRecord(&rec, k.runTombstone)
	k.run.Reset()
	k.runTombstone = false
}

func (k *packer) appendRecord(rec *wal.Record, tombstone bool) {
	size, weight := wal.RecordSize(len(rec.Key), len(rec.Value)), unpackedSize(rec)
	if n := len(k.drafts); n == 0 || (k.parcelBytes > 0 && !k.drafts[n-1].hasSpaceFor(size, weight, k.parcelBytes)) {
		k.drafts = append(k.drafts, &draft{parcel: parcel{first: rec.Sequence}})
	}
	d := k.drafts[len(k.drafts)-1]
	d.records = slices.Grow(d.records, size)[:d.bytes+size]
	wal.PutRecord(d.records[d.bytes:], rec)
	d.last, d.newestMs = rec.Last(), rec.TimestampMs
	d.messages, d.bytes, d.weight = d.messages+logread.Describe(rec).Count, d.bytes+size, d.weight+weight
	if tombstone {
		d.tombstonesSinceMs = k.tombstonesSinceMs
	}
}

// hasSpaceFor reports whether the parcel has space for more.
func (pc *parcel) hasSpaceFor(bytes, weight, parcelBytes int) bool {
	return pc.bytes+bytes <= parcelBytes && pc.weight+weight <= maxWeight
}
