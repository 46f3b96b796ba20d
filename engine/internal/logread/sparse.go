package logread

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// Most readers never see a sparse batch. Every read of one passes through the Store, which splits it into ordinary
// batches unless the reader has asked for Options.Sparse. No file range has one, and the tail does not serve one
// directly.

const (
	// maxSplitBytes bounds the work and the memory of splitting for one read. One message may exceed it.
	maxSplitBytes = 512 << 10
	// minRecompressed is the size from which a part of a compressed batch is compressed again.
	minRecompressed = 1 << 10
)

// SparseSink is a Sink that takes sparse batches as they are stored.
type SparseSink interface{ TakesSparse() }

// splitter makes a batch of each run of consecutive messages in a sparse batch. The zero value is ready to use.
type splitter struct {
	// batches spares the next read from decompressing the batch in which this one ends.
	batches Expander
	run     batch.Builder
	value   []byte

	// The other fields belong to the current read.
	part *Partition
	out  []byte
	// next is the sequence after out.
	next wal.Sequence
	// limit bounds out, and budget is what remains of it if nothing is counted as compressed.
	limit, budget int
	// fillHoles adds gap records, because readers expect segments to be dense. untilHole ends at a hole instead.
	fillHoles, untilHole bool
}

// hasSparse reports whether c has a sparse batch.
func hasSparse(c *wal.Chunk) bool {
	var rec wal.Record
	for it := wal.Records(c.Bytes()); c.HasControl() && it.Next(&rec); {
		if rec.IsSparse() {
			return true
		}
	}
	return false
}

// split returns the beginning of c, the result of r, without sparse batches. An error matches wal.ErrCorrupt.
func (x *splitter) split(r *pendingRead, c *wal.Chunk) (*wal.Chunk, error) {
	x.part, x.out, x.next = r.part, x.out[:0], c.First
	if !r.req.ByTime {
		x.next = max(r.from, c.First)
	}
	x.limit = min(cmp.Or(r.req.MaxBytes, wal.DefaultReadBytes), maxSplitBytes)
	x.budget, x.fillHoles, x.untilHole = x.limit, c.Stream == r.part.Stream, r.opts.untilHole

	var rec wal.Record
	for it := wal.Records(c.Bytes()); x.budget > 0 && it.Next(&rec); {
		if !rec.IsSparse() {
			x.copyRecord(it.Bytes(), rec.Last())
		} else if err := x.splitBatch(&rec); err != nil {
			return nil, fmt.Errorf("%w: batch at sequence %d: %w", wal.ErrCorrupt, rec.Sequence, err)
		}
	}
	return wal.ChunkOf(c.Stream, slices.Clone(x.out)), nil
}

// checkFit reports whether size more bytes fit in the result. If not, it clears the budget, which ends the split.
func (x *splitter) checkFit(size int) bool {
	if len(x.out) > 0 && len(x.out)+size > x.limit {
		x.budget = 0
		return false
	}
	return true
}

func (x *splitter) copyRecord(encoded []byte, last wal.Sequence) {
	if x.checkFit(len(encoded)) {
		x.out, x.next = append(x.out, encoded...), last+1
		x.budget -= len(encoded)
	}
}

// splitBatch adds the messages of rec from x.next on, while the budget lasts.
func (x *splitter) splitBatch(rec *wal.Record) error {
	e, err := x.batches.expand(x.part, rec)
	if err != nil {
		return err
	}
	var m batch.Message
	body := e.bodyOf(rec)
	decode := func(i int) wal.Sequence {
		_, index := batch.NextAt(body[e.offsets[i]:], &e.header, &m, -1)
		return rec.Sequence + wal.Sequence(index)
	}
	count := len(e.offsets)
	for i := sort.Search(count, func(i int) bool { return decode(i) >= x.next }); i < count && x.budget > 0; {
		first := decode(i)
		if x.untilHole && first > x.next && len(x.out) > 0 {
			x.budget = 0
			break
		}
		x.run.Reset()
		for seq := first; x.run.Add(&m); {
			i, seq = i+1, seq+1
			if i == count || x.run.Len() >= x.budget || decode(i) != seq {
				break
			}
		}
		if x.run.Count() == 0 {
			return fmt.Errorf("the message at sequence %d does not fit a batch", first)
		}
		x.endRun(rec, first, e.header.Codec)
	}
	return nil
}

// endRun adds the run, which begins at first and comes from source, if it fits.
func (x *splitter) endRun(source *wal.Record, first wal.Sequence, stored batch.Codec) {
	codec := batch.None
	if stored != batch.None && x.run.Len() >= minRecompressed {
		codec = batch.Snappy // the fastest one
	}
	x.value = x.run.Finish(x.value[:0], codec)
	if !x.checkFit(wal.RecordSize(0, len(x.value))) {
		return
	}
	if x.fillHoles && first > x.next {
		x.appendRecord(&wal.Record{
			Flags: wal.GapFlags, Sequence: x.next, TimestampMs: source.TimestampMs, LeaderEpoch: source.LeaderEpoch,
			Value: wal.GapValue(uint32(first - x.next)),
		})
	}
	part := PartOf(source, first, x.value)
	x.appendRecord(&part)
	x.budget -= x.run.Len() - len(x.value)
}

func (x *splitter) appendRecord(rec *wal.Record) {
	at, size := len(x.out), wal.RecordSize(0, len(rec.Value))
	x.out = slices.Grow(x.out, size)[:at+size]
	wal.PutRecord(x.out[at:], rec)
	x.next = rec.Last() + 1
	x.budget -= size
}

// PartOf returns the record for value, a batch that has some messages of source from sequence first on.
func PartOf(source *wal.Record, first wal.Sequence, value []byte) wal.Record {
	rec := *source
	rec.Sequence, rec.Value = first, value
	if rec.ProducerSeq != 0 {
		rec.ProducerSeq += uint64(first - source.Sequence)
	}
	return rec
}

// readsTail reports whether req asks for a part of the tail that may have sparse batches. Those records may not be in
// a segment yet.
func (p *Partition) readsTail(req *wal.ReadRequest) bool {
	bySequence := !req.ByTime && req.Keys == nil && req.Times == nil
	return bySequence && req.From <= p.LastSparse && req.From >= p.First && p.InTail(req.From)
}

// copyTail returns the result of such a request.
func (p *Partition) copyTail(req *wal.ReadRequest) *wal.Chunk {
	var hit Hit
	p.findInTail(new(tailPosition), req.From, &hit)
	records, _ := hit.takeRecords(max(cmp.Or(req.MaxBytes, wal.DefaultReadBytes), hit.Size))
	return wal.ChunkOf(p.Stream, slices.Clone(records))
}
