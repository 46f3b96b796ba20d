package logread

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// Most readers never see a sparse batch. The Store splits each sparse batch into ordinary batches, unless the reader
// has set Options.KeepSparseBatches. So that no read bypasses the Store, sparse batches are never sent from a file or
// served directly from the tail.

const (
	// maxSplitBytes bounds the bytes that one read produces by splitting sparse batches. A single message may exceed
	// it.
	maxSplitBytes = 512 << 10
	// minRecompressBytes is the smallest part of a compressed batch that is compressed again after splitting.
	minRecompressBytes = 1 << 10
)

// SparseSink is a Sink that takes sparse batches as they are stored.
type SparseSink interface{ TakesSparse() }

// batchSplitter converts a sparse batch to ordinary batches, one for each series of consecutive messages. The zero
// value is ready to use.
type batchSplitter struct {
	// expander caches decompressed batches. A read often ends inside a batch, and the next read then need not
	// decompress that batch again.
	expander  BatchExpander
	openBatch batch.Builder
	encodeBuf []byte

	// The other fields belong to the current read.
	partition *Partition
	output    []byte
	// nextSeq is the sequence after the last record in output.
	nextSeq wal.Sequence
	// maxBytes limits the size of output. remainingBytes is what is left of that limit if the new batches are counted
	// at their uncompressed size.
	maxBytes, remainingBytes int
	// A hole is a sequence without a message. fillHoles adds a placeholder (a gap record) for the holes, because
	// readers expect a segment to cover every sequence. stopAtHole ends the output at the first hole instead.
	fillHoles, stopAtHole bool
}

// hasSparseBatch reports whether c has a sparse batch.
func hasSparseBatch(c *wal.Chunk) bool {
	var rec wal.Record
	for it := wal.Records(c.Bytes()); c.NeedsFiltering() && it.Next(&rec); {
		if rec.IsSparse() {
			return true
		}
	}
	return false
}

// split returns a copy of the first records of c in which the sparse batches are replaced by ordinary ones. c is the
// chunk that r has read. Any error wraps wal.ErrCorrupt.
func (x *batchSplitter) split(r *pendingRead, c *wal.Chunk) (*wal.Chunk, error) {
	x.partition, x.output, x.nextSeq = r.partition, x.output[:0], c.First
	if !r.req.ByTime {
		x.nextSeq = max(r.from, c.First)
	}
	x.maxBytes = min(cmp.Or(r.req.MaxBytes, wal.DefaultReadBytes), maxSplitBytes)
	x.remainingBytes, x.fillHoles, x.stopAtHole = x.maxBytes, c.Stream == r.partition.Stream, r.opts.stopAtHole

	var rec wal.Record
	for it := wal.Records(c.Bytes()); x.remainingBytes > 0 && it.Next(&rec); {
		if !rec.IsSparse() {
			x.copyRecord(it.Bytes(), rec.Last())
		} else if err := x.splitBatch(&rec); err != nil {
			return nil, fmt.Errorf("%w: batch at sequence %d: %w", wal.ErrCorrupt, rec.Sequence, err)
		}
	}
	return wal.ChunkOf(c.Stream, slices.Clone(x.output)), nil
}

// fitsOrStop reports whether size more bytes fit in the output. If not, it sets remainingBytes to 0, which ends the
// split.
func (x *batchSplitter) fitsOrStop(size int) bool {
	if len(x.output) > 0 && len(x.output)+size > x.maxBytes {
		x.remainingBytes = 0
		return false
	}
	return true
}

func (x *batchSplitter) copyRecord(encoded []byte, last wal.Sequence) {
	if x.fitsOrStop(len(encoded)) {
		x.output, x.nextSeq = append(x.output, encoded...), last+1
		x.remainingBytes -= len(encoded)
	}
}

// splitBatch adds the messages of rec from x.nextSeq on to the output, until remainingBytes is used up.
func (x *batchSplitter) splitBatch(rec *wal.Record) error {
	e, err := x.expander.expand(x.partition, rec)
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
	for i := sort.Search(count, func(i int) bool { return decode(i) >= x.nextSeq }); i < count &&
		x.remainingBytes > 0; {
		first := decode(i)
		if x.stopAtHole && first > x.nextSeq && len(x.output) > 0 {
			x.remainingBytes = 0
			break
		}
		x.openBatch.Reset()
		for seq := first; x.openBatch.Add(&m); {
			i, seq = i+1, seq+1
			if i == count || x.openBatch.Len() >= x.remainingBytes || decode(i) != seq {
				break
			}
		}
		if x.openBatch.Count() == 0 {
			return fmt.Errorf("the message at sequence %d does not fit a batch", first)
		}
		x.finishBatch(rec, first, e.header.Codec)
	}
	return nil
}

// finishBatch appends the open batch to the output, if it fits. first is the batch's first sequence. source is the
// sparse record that its messages came from, and the parameter stored is the codec with which source was compressed.
func (x *batchSplitter) finishBatch(source *wal.Record, first wal.Sequence, stored batch.Codec) {
	codec := batch.None
	if stored != batch.None && x.openBatch.Len() >= minRecompressBytes {
		codec = batch.Snappy // the fastest one
	}
	x.encodeBuf = x.openBatch.Finish(x.encodeBuf[:0], codec)
	if !x.fitsOrStop(wal.RecordSize(0, len(x.encodeBuf))) {
		return
	}
	if x.fillHoles && first > x.nextSeq {
		x.appendRecord(&wal.Record{
			Flags: wal.GapFlags, Sequence: x.nextSeq, TimestampMs: source.TimestampMs, LeaderEpoch: source.LeaderEpoch,
			Value: wal.GapValue(uint32(first - x.nextSeq)),
		})
	}
	part := SubBatchRecord(source, first, x.encodeBuf)
	x.appendRecord(&part)
	x.remainingBytes -= x.openBatch.Len() - len(x.encodeBuf)
}

func (x *batchSplitter) appendRecord(rec *wal.Record) {
	at, size := len(x.output), wal.RecordSize(0, len(rec.Value))
	x.output = slices.Grow(x.output, size)[:at+size]
	wal.PutRecord(x.output[at:], rec)
	x.nextSeq = rec.Last() + 1
	x.remainingBytes -= size
}

// SubBatchRecord returns a record like source whose value is a new batch. That batch has some of the messages of
// source, starting at sequence first.
func SubBatchRecord(source *wal.Record, first wal.Sequence, value []byte) wal.Record {
	rec := *source
	rec.Sequence, rec.Value = first, value
	if rec.ProducerSeq != 0 {
		rec.ProducerSeq += uint64(first - source.Sequence)
	}
	return rec
}

// isSparseTailRead reports whether req asks for a part of the tail that may have sparse batches. Such a read must be
// served from memory, because the records may not be in a segment yet.
func (p *Partition) isSparseTailRead(req *wal.ReadRequest) bool {
	bySequence := !req.ByTime && req.Keys == nil && req.Times == nil
	return bySequence && req.From <= p.LastSparseSequence && req.From >= p.First && p.InTail(req.From)
}

// copyTail serves a request for which isSparseTailRead is true, by copying the records from the tail.
func (p *Partition) copyTail(req *wal.ReadRequest) *wal.Chunk {
	var hit Hit
	p.findInTail(new(tailPosition), req.From, &hit)
	records, _ := hit.takeRecords(max(cmp.Or(req.MaxBytes, wal.DefaultReadBytes), hit.Size))
	return wal.ChunkOf(p.Stream, slices.Clone(records))
}
