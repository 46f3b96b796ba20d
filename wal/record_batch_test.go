package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/inspect"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// testBatch is testRecord for a batch of count messages. Storage reads only the count of its value.
func testBatch(id StreamID, seq Sequence, count, size int) Record {
	r := testRecord(id, seq, size)
	r.Flags, r.Key, r.Value = FlagBatch, nil, append(binary.BigEndian.AppendUint32([]byte{1, 0}, uint32(count)), r.Value...)
	r.TimestampMs = testTime(r.Last())
	return r
}

// valuesOf returns the record's value once for each sequence that it covers.
func valuesOf(r *Record) []string { return slices.Repeat([]string{string(r.Value)}, r.Count()) }

func encodeRecord(r Record) []byte {
	b := make([]byte, RecordSize(len(r.Key), len(r.Value)))
	PutRecord(b, &r)
	return b
}

func TestBatch_CountAgreesWithThePackageThatBuildsIt(t *testing.T) {
	var b batch.Builder
	for range 300 {
		b.Add(&batch.Message{Value: []byte("x")})
	}
	var r Record
	if _, err := DecodeRecord(encodeRecord(Record{Flags: FlagBatch, Sequence: 5, Value: b.Finish(nil, batch.None)}), &r); err != nil || r.Last() != 304 {
		t.Errorf("the batch ends at %d: %v", r.Last(), err)
	}
}

func TestBatch_TheLargestOneSurvivesACrash(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Journal.FileBytes = 20 << 20
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.batches = true
	n.publish(protocol.MaxBatchLen-6, p0)
	if r := testBatch(p1, 1, 1, protocol.MaxBatchLen-5); !errors.Is(n.j.Append(p1, &r), ErrRecordTooLarge) {
		t.Error("a batch above the limit was accepted")
	}
	n.kill()
	n = n.reopen(n.d.Crash(nil), o)
	n.check()
	n.close()
}

func TestBatch_AReadFromInsideBeginsWithTheWholeBatch(t *testing.T) {
	for name, history := range histories {
		t.Run(name, func(t *testing.T) {
			s := newShelf(t)
			s.o.Store.SegmentMaxBytes = 150 << 10 // several index entries each
			s.again(true)
			s.batches = true
			s.fill(60, p0)
			history(s)
			for i, want := range s.acked[p0] {
				seq := Sequence(i + 1)
				c, err := s.read(ReadRequest{Stream: p0, From: seq, MaxBytes: 1})
				if err != nil || c == nil {
					t.Fatalf("sequence %d: %v, %v", seq, c, err)
				}
				var r Record
				PeekRecord(c.Bytes(), &r)
				if string(r.Value) != want || c.First != r.Sequence || c.Last() != r.Last() {
					t.Fatalf("sequence %d: got %v", seq, c)
				}
				c.Release()
			}
			path := segmentPath(p0, 1)
			err := inspect.Bytes(path, s.d.ReadFile(path), func(f inspect.Finding) error {
				if d, ok := f.(*inspect.Damage); ok {
					return d.Err
				}
				return nil
			})
			if err != nil {
				t.Errorf("inspection: %v", err)
			}
		})
	}
}

func TestBatch_AddSkipsWholeDuplicatesAndRefusesAPartialOne(t *testing.T) {
	s := newShelf(t)
	number := s.j.Flushed()
	add := func(records ...Record) error {
		number++
		return s.s.Add(NewTestRound(s.o.Store.Pool, 1, number, TestRun{Stream: p0, Records: records}))
	}
	a, b := testBatch(p0, 1, 5, 10), testBatch(p0, 6, 5, 10)
	if err := errors.Join(add(a), add(a, b)); err != nil {
		t.Fatal(err)
	}
	if err := add(testBatch(p0, 8, 5, 10)); !errors.Is(err, errInsideBatch) {
		t.Errorf("an overlapping batch: %v", err)
	}
	s.now += DefaultWriteOutEvery
	s.settle()
	s.acked[p0] = append(valuesOf(&a), valuesOf(&b)...)
	s.check()
}

// Without a block checksum a repaired bit is a guess: the record may be skipped, but not served.
func TestBatch_SalvageDoesNotServeAGuess(t *testing.T) {
	o := smallStore(ring.NewPool(256 << 20))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.batches = true
	n.publish(100, p0, p0) // sequences 1 to 4, and 5
	n.sweep()
	n.d.Damage(segmentPath(p0, 1), format.SegmentHeaderLen+100, 1)
	if c, err := n.read(ReadRequest{Stream: p0, From: 3, Salvage: true}); !errors.Is(err, ErrCorrupt) {
		t.Errorf("from inside the damaged batch: %v, %v", c, err)
	}
	if c, err := n.read(ReadRequest{Stream: p0, From: 5, Salvage: true}); err != nil || c.First != 5 {
		t.Errorf("after the damaged batch: %v, %v", c, err)
	}
}

func TestRecordIter_SkipsToTheCoveringRecordWithoutAllocating(t *testing.T) {
	single, many := encodeRecord(testRecord(p0, 1, 10)), encodeRecord(testBatch(p0, 2, 5, 10))
	data := slices.Concat(single, many)
	allocs := testing.AllocsPerRun(10, func() {
		var r Record
		it := Records(data)
		if !it.SkipTo(6, &r) || it.Offset() != len(single) || !bytes.Equal(it.Bytes(), many) || it.SkipTo(7, &r) {
			t.Error("SkipTo found the wrong record")
		}
	})
	if allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}
