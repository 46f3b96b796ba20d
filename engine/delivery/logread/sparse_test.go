package logread

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

func valueAt(seq uint64) string { return fmt.Sprintf("%0200d", seq) }

// sparseRecord returns a batch from sequence 1 on that has two thirds of 9,000 messages, and their sequences.
func sparseRecord() (record []byte, sequences []uint64) {
	var b batch.Builder
	rng := rand.New(rand.NewPCG(1, 1))
	for seq := uint64(3); seq <= 9000; seq++ {
		if rng.IntN(3) > 0 {
			b.AddAt(&batch.Message{Value: []byte(valueAt(seq)), TimeMs: int64(seq)}, int(seq-1))
			sequences = append(sequences, seq)
		}
	}
	rec := wal.Record{Flags: wal.FlagBatch, Sequence: 1, ProducerSeq: 101, Value: b.Finish(nil, batch.Zstd)}
	record = make([]byte, wal.RecordSize(0, len(rec.Value)))
	wal.PutRecord(record, &rec)
	return record, sequences
}

// checkSplit verifies a chunk as a client does, and returns its messages' sequences.
func checkSplit(t *testing.T, c *wal.Chunk, next wal.Sequence) (sequences []uint64) {
	t.Helper()
	var rec wal.Record
	var s batch.Scanner
	for it := wal.Records(c.Bytes()); it.Next(&rec); next = rec.Last() + 1 {
		if rec.Sequence != next {
			t.Fatalf("a record begins at %d, want %d", rec.Sequence, next)
		}
		for s.Reset(it.Bytes()); !rec.IsGap() && s.Next(); sequences = append(sequences, s.Sequence) {
			seq := s.Sequence
			if string(s.Value) != valueAt(seq) || s.TimeMs != int64(seq) || s.ProducerSeq != 100+seq {
				t.Fatalf("got %+v", s.Stored)
			}
		}
		if s.Err() != nil {
			t.Fatal(s.Err())
		}
	}
	return sequences
}

func TestSplitter_WorkFollowsWhatIsRead(t *testing.T) {
	const slack = 400 // a message with its headers and a gap record
	record, want := sparseRecord()
	stored := wal.ChunkOf(wal.StreamID{}, record)
	header, _ := batch.ParseHeader(record[wal.RecordHeaderLen:])
	for _, r := range []pendingRead{
		{req: wal.ReadRequest{MaxBytes: 1}},
		{req: wal.ReadRequest{MaxBytes: 5000}},
		{req: wal.ReadRequest{MaxBytes: wal.MaxReadBytes}},
		{req: wal.ReadRequest{MaxBytes: wal.MaxReadBytes}, opts: Options{stopAtHole: true}},
	} {
		var x batchSplitter
		var got []uint64
		for r.partition, r.from = new(Partition), 1; r.from <= stored.Last(); {
			c, err := x.split(&r, stored)
			if err != nil {
				t.Fatal(err)
			}
			part, limit := checkSplit(t, c, r.from), min(r.req.MaxBytes, maxSplitBytes)+slack
			consecutive := part[len(part)-1]-part[0] == uint64(len(part)-1)
			if c.Size() > limit || len(part)*len(valueAt(0)) > limit || (r.opts.stopAtHole && !consecutive) {
				t.Fatalf("a read of %d bytes got %d messages in %d bytes", r.req.MaxBytes, len(part), c.Size())
			}
			got, r.from = append(got, part...), c.Last()+1
		}
		if inflated := x.expander.TakeExpandedBytes(); !slices.Equal(got, want) || inflated != header.RawLen {
			t.Errorf("reads of %d bytes got %d of %d messages, and decompressed %d bytes for %d",
				r.req.MaxBytes, len(got), len(want), inflated, header.RawLen)
		}
	}
}

// A reader gets a run uncompressed, and a later pass may leave the same run as a compressed batch.
func TestExpander_TellsEncodingsOfTheSameMessagesApart(t *testing.T) {
	var b batch.Builder
	b.AddPlain(nil, []byte(valueAt(1)))
	b.AddPlain(nil, []byte(valueAt(2)))
	var x BatchExpander
	for _, codec := range []batch.Codec{batch.None, batch.Zstd} {
		var m Message
		rec := wal.Record{Flags: wal.FlagBatch, Sequence: 1, Value: b.Finish(nil, codec)}
		if err := x.ReadMessage(nil, &rec, 2, &m); err != nil || string(m.Value) != valueAt(2) {
			t.Errorf("%v: got %q, %v", codec, m.Value, err)
		}
	}
}
