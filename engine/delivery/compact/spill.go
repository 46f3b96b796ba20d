package compact

import (
	"errors"
	"math/bits"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// spillRecordKey is the key of the temporary records that a keySpill writes to ParcelTopic. No ledger row refers to
	// them.
	spillRecordKey = "scratch"
	spillEntryLen  = len(keyDigest{}) + 4
	// maxSpillBuckets is the number of buckets in a keySpill. Even in the longest pass, an average bucket has only two
	// thirds of maxKeys entries. The buffers of all buckets take about 16 MiB.
	maxSpillBuckets = 128
)

var errBucketOverflow = errors.New(
	"too many keys have fallen into one hash bucket; the next pass distributes them differently")

// keySpill finds superseded messages when the keys of a pass do not fit in memory. It works like a partitioned hash
// join. It distributes the keys of the scanned messages over buckets on disk, followed by the keys of the parcels that
// may need rewriting. It then reads back one bucket at a time.
type keySpill struct {
	store     *Store
	survivors *survivorSet
	// guardedContinuation wraps the callbacks of reads and writes; see pass.guardedContinuation.
	guardedContinuation func(then func()) func(error)
	salt                uint64
	buckets             []spillBucket
	// hasFullBuffer is set while a bucket's buffer is full.
	hasFullBuffer bool
	// parcelMessageCount counts the messages that were added from parcels; each gets the current count as its position.
	// supersededPositions has the positions of those whose key also occurs in the newer, scanned messages.
	parcelMessageCount  uint32
	supersededPositions bitmap
}

// spillBucket is a list of encoded keyEntry values. The older ones are on disk in blocks, and the rest are in buffer.
type spillBucket struct {
	blocks []*parcel
	buffer []byte
	// rangeEntryCount is how many entries at the front of the bucket come from the pass's scanned range. The others
	// come from parcels.
	rangeEntryCount int
}

func newKeySpill(s *Store, found *survivorSet, continueOrFinish func(func()) func(error)) *keySpill {
	s.firstSpillRecordSeq = s.parcelLog.Last + 1
	salt := digestOf(bigEndian.AppendUint64(nil, uint64(s.cfg.Now())))
	return &keySpill{
		store: s, survivors: found, guardedContinuation: continueOrFinish, salt: bigEndian.Uint64(salt[:]) | 1,
		buckets: make([]spillBucket, s.limits.spillBucketCount),
	}
}

func (sp *keySpill) continueLater(then func()) {
	sp.store.continueLater(func() { sp.guardedContinuation(then)(nil) })
}

func (sp *keySpill) add(e *keyEntry) *spillBucket {
	i, _ := bits.Mul64(bigEndian.Uint64(e.digest[8:])*sp.salt, uint64(len(sp.buckets)))
	b := &sp.buckets[i]
	b.buffer = bigEndian.AppendUint32(append(b.buffer, e.digest[:]...), e.messageIndex)
	sp.hasFullBuffer = sp.hasFullBuffer || sp.isFull(b)
	return b
}

func (sp *keySpill) isFull(b *spillBucket) bool {
	return len(b.buffer) >= sp.store.limits.targetParcelBytes/2
}

// drainKeyTable moves the entries of the key table, from index i on, into the buckets. It then empties the table.
func (sp *keySpill) drainKeyTable(i int, then func()) {
	t := &sp.survivors.newestByKey
	if i == len(t.entries) {
		t.reset(i)
		then()
		return
	}
	for end := min(i+sp.store.limits.targetParcelBytes/spillEntryLen, len(t.entries)); i < end; i++ {
		sp.add(&t.entries[i]).rangeEntryCount++
	}
	sp.writeFullBuffers(func() { sp.drainKeyTable(i, then) })
}

// addFromRange adds the next scanned message directly to a bucket. The key table must be empty, so that each bucket
// gets its entries in sequence order.
func (sp *keySpill) addFromRange(m *message) {
	position := uint32(m.seq - sp.survivors.first)
	sp.survivors.survivingPositions.set(position)
	if m.Key != nil {
		sp.add(&keyEntry{digestOf(m.Key), position}).rangeEntryCount++
	}
}

// addFromParcel adds the next message of a parcel. Call it only after the last drainKeyTable.
func (sp *keySpill) addFromParcel(m *message) {
	if m.Key != nil {
		sp.add(&keyEntry{digestOf(m.Key), sp.parcelMessageCount})
	}
	sp.parcelMessageCount++
}

// writeFullBuffers writes the buffers that are full.
func (sp *keySpill) writeFullBuffers(then func()) {
	for i := range sp.buckets {
		if b := &sp.buckets[i]; sp.isFull(b) {
			sp.writeBuffer(b, sp.guardedContinuation(func() { sp.writeFullBuffers(then) }))
			return
		}
	}
	sp.hasFullBuffer = false
	sp.continueLater(then)
}

// writeBuffer writes a bucket's buffer to ParcelTopic. It has the format of a parcel with one message, but no ledger
// row.
func (sp *keySpill) writeBuffer(b *spillBucket, then func(error)) {
	seq := wal.Sequence(len(b.blocks) + 1)
	record := make([]byte, wal.RecordSize(0, len(b.buffer)))
	wal.PutRecord(record, &wal.Record{Sequence: seq, Value: b.buffer})
	block := &parcel{first: seq, last: seq, storedBytes: len(record), unpackedBytes: len(record)}
	b.blocks, b.buffer = append(b.blocks, block), b.buffer[:0]

	w := new(port.Write)
	// commitWithRecord needs a change whose last 8 bytes can receive the record's sequence. This deletion provides them,
	// and has no effect because no row has an 8-byte key.
	w.Changes.Delete(parcelTable, make([]byte, 8))
	sp.store.commitWithRecord(w, block, &wal.Record{Key: []byte(spillRecordKey), Value: record}, then)
}

// matchBuckets reads back the buckets from index i on. Afterwards it is known which of the scanned messages survive,
// and which messages in parcels are superseded.
func (sp *keySpill) matchBuckets(i int, then func()) {
	if i == len(sp.buckets) {
		sp.store.firstSpillRecordSeq, sp.buckets = 0, nil
		then()
		return
	}
	b := &sp.buckets[i]
	sp.survivors.newestByKey.reset(min(b.rangeEntryCount, sp.store.limits.maxKeys))
	sp.matchBucket(b, func() { sp.continueLater(func() { sp.matchBuckets(i+1, then) }) })
}

func (sp *keySpill) matchBucket(b *spillBucket, then func()) {
	if len(b.blocks) == 0 {
		sp.guardedContinuation(then)(sp.matchEntries(b, b.buffer))
		return
	}
	sp.store.readParcelRecords(b.blocks[0], func(record []byte, err error) {
		b.blocks = b.blocks[1:]
		if err == nil {
			var rec wal.Record
			wal.PeekRecord(record, &rec)
			err = sp.matchEntries(b, rec.Value)
		}
		sp.guardedContinuation(func() { sp.matchBucket(b, then) })(err)
	})
}

// matchEntries processes the next entries of a bucket. An entry of a scanned message updates the key table. An entry of
// a parcel's message is marked as superseded if the table has its key.
func (sp *keySpill) matchEntries(b *spillBucket, entries []byte) error {
	t := &sp.survivors.newestByKey
	for ; len(entries) > 0; entries = entries[spillEntryLen:] {
		e := keyEntry{keyDigest(entries), bigEndian.Uint32(entries[len(keyDigest{}):])}
		if b.rangeEntryCount > 0 {
			b.rangeEntryCount--
			sp.survivors.markNewest(e)
		} else if _, newer := t.find(&e.digest); newer != nil {
			sp.supersededPositions.set(e.messageIndex)
		}
	}
	if len(t.entries) > maxKeys {
		return errBucketOverflow
	}
	return nil
}
