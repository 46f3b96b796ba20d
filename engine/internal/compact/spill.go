package compact

import (
	"errors"
	"math/bits"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// scratchKey is the key of the records of Topic that a spill writes. No row names them.
	scratchKey = "scratch"
	entryLen   = len(digest{}) + 4
	// maxBuckets leaves each bucket of the longest range two thirds of maxKeys. Their buffers take about 16 MiB.
	maxBuckets = 128
)

var errSkew = errors.New("too many keys have fallen into one hash bucket; the next pass distributes them differently")

// spill matches keys that do not fit in memory, as a partitioned hash join does. It distributes the entries of the
// range, and then those of the parcels, over buckets on disk, and reads back one bucket at a time.
type spill struct {
	store     *Store
	survivors *survivors
	// guarded wraps the callbacks of reads and writes; see pass.guarded.
	guarded func(then func()) func(error)
	salt    uint64
	buckets []bucket
	// needsFlush is set while a bucket's buffer is full.
	needsFlush bool
	// parcelMessages counts the messages of parcels that were added. replaced has the positions of those that the range
	// supersedes.
	parcelMessages uint32
	replaced       bitmap
}

// bucket is a list of encoded entries: those in blocks, then those in buffer.
type bucket struct {
	blocks []*parcel
	buffer []byte
	// fromRange is how many of the first entries belong to the range.
	fromRange int
}

func newSpill(s *Store, found *survivors, guarded func(func()) func(error)) *spill {
	s.scratchFrom = s.log.Last + 1
	salt := digestOf(be.AppendUint64(nil, uint64(s.cfg.Now())))
	return &spill{
		store: s, survivors: found, guarded: guarded, salt: be.Uint64(salt[:]) | 1,
		buckets: make([]bucket, s.limits.buckets),
	}
}

func (sp *spill) continueLater(then func()) { sp.store.continueLater(func() { sp.guarded(then)(nil) }) }

func (sp *spill) add(e *keyEntry) *bucket {
	i, _ := bits.Mul64(be.Uint64(e.key[8:])*sp.salt, uint64(len(sp.buckets)))
	b := &sp.buckets[i]
	b.buffer = be.AppendUint32(append(b.buffer, e.key[:]...), e.position)
	sp.needsFlush = sp.needsFlush || sp.isFull(b)
	return b
}

func (sp *spill) isFull(b *bucket) bool { return len(b.buffer) >= sp.store.limits.parcelBytes/2 }

// addTable adds the entries of the key table from index i on, and empties it.
func (sp *spill) addTable(i int, then func()) {
	t := &sp.survivors.newest
	if i == len(t.entries) {
		t.reset(i)
		then()
		return
	}
	for end := min(i+sp.store.limits.parcelBytes/entryLen, len(t.entries)); i < end; i++ {
		sp.add(&t.entries[i]).fromRange++
	}
	sp.flushFull(func() { sp.addTable(i, then) })
}

// addFromRange adds the range's next message while the key table is empty.
func (sp *spill) addFromRange(m *message) {
	position := uint32(m.seq - sp.survivors.first)
	sp.survivors.alive.set(position)
	if m.Key != nil {
		sp.add(&keyEntry{digestOf(m.Key), position}).fromRange++
	}
}

// addFromParcel adds the next message of a parcel. Call it only after the last addTable.
func (sp *spill) addFromParcel(m *message) {
	if m.Key != nil {
		sp.add(&keyEntry{digestOf(m.Key), sp.parcelMessages})
	}
	sp.parcelMessages++
}

// flushFull writes the buffers that are full.
func (sp *spill) flushFull(then func()) {
	for i := range sp.buckets {
		if b := &sp.buckets[i]; sp.isFull(b) {
			sp.writeBuffer(b, sp.guarded(func() { sp.flushFull(then) }))
			return
		}
	}
	sp.needsFlush = false
	sp.continueLater(then)
}

// writeBuffer stores a buffer like a parcel with one message, but without a row.
func (sp *spill) writeBuffer(b *bucket, then func(error)) {
	seq := wal.Sequence(len(b.blocks) + 1)
	record := make([]byte, wal.RecordSize(0, len(b.buffer)))
	wal.PutRecord(record, &wal.Record{Sequence: seq, Value: b.buffer})
	block := &parcel{first: seq, last: seq, bytes: len(record), weight: len(record)}
	b.blocks, b.buffer = append(b.blocks, block), b.buffer[:0]

	w := new(port.Write)
	w.Changes.Delete(parcelTable, make([]byte, 8)) // no row has such a key; it receives the record's sequence
	sp.store.appendRecord(w, block, &wal.Record{Key: []byte(scratchKey), Value: record}, then)
}

// resolve completes the bitmaps of the survivors and of the replaced messages, from bucket i on.
func (sp *spill) resolve(i int, then func()) {
	if i == len(sp.buckets) {
		sp.store.scratchFrom, sp.buckets = 0, nil
		then()
		return
	}
	b := &sp.buckets[i]
	sp.survivors.newest.reset(min(b.fromRange, sp.store.limits.keys))
	sp.readBack(b, func() { sp.continueLater(func() { sp.resolve(i+1, then) }) })
}

func (sp *spill) readBack(b *bucket, then func()) {
	if len(b.blocks) == 0 {
		sp.guarded(then)(sp.matchEntries(b, b.buffer))
		return
	}
	sp.store.readWhole(b.blocks[0], func(record []byte, err error) {
		b.blocks = b.blocks[1:]
		if err == nil {
			var rec wal.Record
			wal.PeekRecord(record, &rec)
			err = sp.matchEntries(b, rec.Value)
		}
		sp.guarded(func() { sp.readBack(b, then) })(err)
	})
}

// matchEntries processes the next entries of a bucket. Those of the range update the key table. Those of parcels are
// marked as replaced if the table has their key.
func (sp *spill) matchEntries(b *bucket, entries []byte) error {
	t := &sp.survivors.newest
	for ; len(entries) > 0; entries = entries[entryLen:] {
		e := keyEntry{digest(entries), be.Uint32(entries[len(digest{}):])}
		if b.fromRange > 0 {
			b.fromRange--
			sp.survivors.update(e)
		} else if _, newer := t.find(&e.key); newer != nil {
			sp.replaced.set(e.position)
		}
	}
	if len(t.entries) > maxKeys {
		return errSkew
	}
	return nil
}
