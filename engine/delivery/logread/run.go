package logread

import (
	"sort"

	"github.com/valyala/bytebufferpool"

	"github.com/mortarmq/mortarmq/wal"
)

// MemoryOwner is the reference-counted holder of the memory of records: a round or a chunk.
type MemoryOwner interface {
	Retain()
	Release()
}

// Hit is a record that was looked up. It is valid until its MemoryOwner is released.
type Hit struct {
	// Record covers the sequence that was asked for. A batch may begin before it.
	Record wal.Record
	// Data is the encoded record followed by the records that come after it in the same buffer.
	Data []byte
	// Size is the length of the encoded record.
	Size        int
	MemoryOwner MemoryOwner

	position *recordPosition // the reader's cached position, which Advance updates
}

// Advance moves to the next record in Data and reports whether there is one.
func (h *Hit) Advance() bool {
	if len(h.Data) == h.Size {
		return false
	}
	*h.position = recordPosition{h.position.offset + h.Size, h.Record.Last() + 1}
	h.Data = h.Data[h.Size:]
	h.Size = wal.PeekRecord(h.Data, &h.Record)
	return true
}

// takeRecords advances over at most limit bytes of whole records, and returns them and the sequence that follows.
func (h *Hit) takeRecords(limit int) (records []byte, next wal.Sequence) {
	records, next = h.Data[:0], h.Record.Sequence
	for more := true; more && len(records)+h.Size <= limit; more = h.Advance() {
		records, next = records[:len(records)+h.Size], h.Record.Last()+1
	}
	return records, next
}

// recordRun is a series of consecutive encoded records of one partition.
type recordRun struct {
	owner       MemoryOwner
	data        []byte
	first, last wal.Sequence
	// sampledPositions has the position of one record in every recordsPerIndexEntry. Each lookup extends it up to the
	// record that it looks for. Sequential reads do not need it, but retries do.
	sampledPositions []recordPosition
}

const recordsPerIndexEntry = 64

// recordPosition is the byte offset at which a record begins in a recordRun, and the sequence that it begins with.
type recordPosition struct {
	offset int
	seq    wal.Sequence
}

func (r *recordRun) has(seq wal.Sequence) bool {
	return r.owner != nil && r.first <= seq && seq <= r.last
}

// find looks up seq, which must be in the run. The parameter `at` is the reader's last position. find tries the record
// there and the next one first, and then sets `at` to the record that it found.
func (r *recordRun) find(at *recordPosition, seq wal.Sequence, hit *Hit) {
	if at.seq != 0 && at.seq <= seq {
		r.decodeAt(at, hit)
		if hit.Record.Last() >= seq || (hit.Advance() && hit.Record.Last() >= seq) {
			return
		}
	}
	*at = r.positionBefore(seq)
	for r.decodeAt(at, hit); hit.Record.Last() < seq; {
		if !hit.Advance() {
			panic("logread: a run ends before its last sequence")
		}
	}
}

func (r *recordRun) decodeAt(at *recordPosition, hit *Hit) {
	hit.Data, hit.MemoryOwner, hit.position = r.data[at.offset:], r.owner, at
	hit.Size = wal.PeekRecord(hit.Data, &hit.Record)
}

// positionBefore returns a position from which to scan for seq. It is fewer than recordsPerIndexEntry records before
// the record that holds seq.
func (r *recordRun) positionBefore(seq wal.Sequence) recordPosition {
	m := recordPosition{0, r.first}
	i := sort.Search(len(r.sampledPositions), func(i int) bool { return r.sampledPositions[i].seq > seq })
	if i > 0 {
		m = r.sampledPositions[i-1]
	}
	if i < len(r.sampledPositions) {
		return m
	}
	var rec wal.Record
	for walked := 1; m.seq < seq; walked++ {
		n := wal.PeekRecord(r.data[m.offset:], &rec)
		if rec.Last() >= seq {
			break
		}
		if m = (recordPosition{m.offset + n, rec.Last() + 1}); walked%recordsPerIndexEntry == 0 {
			r.sampledPositions = append(r.sampledPositions, m)
		}
	}
	return m
}

// recordBuffer holds the records that an iterator retains, and the iterator's position in them. The zero value is
// empty.
type recordBuffer struct {
	chunk *wal.Chunk // nil unless the records were read from disk
	recordRun
	position   recordPosition
	memoryRef  interface{ Release() }
	fromParcel bool
}

// holdChunk replaces the contents with the chunk of a read.
func (b *recordBuffer) holdChunk(o *Outcome) {
	c := o.Chunk
	b.replaceWithRecords(&recordRun{owner: c, data: c.Bytes(), first: c.First, last: c.Last()})
	b.chunk, b.fromParcel = c, o.fromParcel
	if o.gapIsCompacted {
		b.first = min(o.From, c.First)
	}
}

// replaceWithRecords replaces the contents with r, and takes a reference to its memory.
func (b *recordBuffer) replaceWithRecords(r *recordRun) {
	r.owner.Retain()
	b.release()
	b.recordRun, b.memoryRef = recordRun{owner: r.owner, data: r.data, first: r.first, last: r.last}, r.owner
}

// needsFiltering reports whether the buffer may hold hidden records that p.Transactions does not know of. There are
// three kinds: gap records, which stand for missing sequences, control records that remain in the segments of a node
// that has lost its journal, and group copies.
func (b *recordBuffer) needsFiltering(p *Partition) bool {
	if b.chunk != nil {
		return b.chunk.NeedsFiltering()
	}
	return b.first <= max(p.LastGapSequence, p.LastGroupCopySequence)
}

func (b *recordBuffer) release() {
	if b.memoryRef != nil {
		b.memoryRef.Release()
		*b = recordBuffer{}
	}
}

// find reports whether the buffer covers seq, and sets hit to its record if so. If the buffer holds a parcel that lacks
// seq, hit is the next record.
func (b *recordBuffer) find(seq wal.Sequence, hit *Hit) bool {
	if !b.has(seq) {
		return false
	}
	b.recordRun.find(&b.position, seq, hit)
	return true
}

// pooledRecords is a pooled copy of records.
type pooledRecords bytebufferpool.ByteBuffer

var recordCopyPool bytebufferpool.Pool

func (g *pooledRecords) Release() { recordCopyPool.Put((*bytebufferpool.ByteBuffer)(g)) }
