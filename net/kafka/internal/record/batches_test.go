package record

import (
	"bytes"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// copyingAppend is the oracle: the encoder that copies every body and sums every byte.
func copyingAppend(e *Encoder, records []byte, from uint64, limit int, force bool) (dst []byte, next uint64) {
	var rec wal.Record
	for next = from; len(records) > 0; force = force && next == from {
		if records = records[wal.PeekRecord(records, &rec):]; uint64(rec.Last()) < from {
			continue
		}
		h, _ := batchHeaderOf(&rec)
		source := e.timeSourceOf(&rec, &h)
		latest, known := source.maxTimestamp(&rec, &h)
		verbatim := known && canSendVerbatim(&rec, &h)
		if !force && len(dst)+e.pendingBytes()+maxEncodedLen(&rec, &h, verbatim) > limit {
			break
		}
		if next = uint64(rec.Last()) + 1; !verbatim {
			dst, _ = e.reencode(dst, &rec, &h, 0)
			continue
		}
		h.MaxTimeMs = latest
		if source == producerTimeIfSet {
			h.BaseTimeMs = latest
		}
		dst = append(e.finishBatch(dst), wholeBatch(&rec, e.epochAndAppendTimeOf(&rec, &h, source), &h)...)
	}
	return e.finishBatch(dst), next
}

func wholeBatch(rec *wal.Record, from epochAndAppendTime, h *batch.Header) []byte {
	body, attributes := rec.Value[batch.HeaderLen+h.TagsLen:], uint16(h.Codec)
	if from.appendedMs != 0 {
		attributes |= logAppendTimeBit
	}
	b := be.AppendUint32(be.AppendUint64(nil, uint64(rec.Sequence)-1), uint32(headerLen-lengthFieldEnd+len(body)))
	b = append(be.AppendUint32(b, uint32(from.epoch)), magic, 0, 0, 0, 0)
	b = be.AppendUint32(be.AppendUint16(b, attributes), uint32(h.Count-1))
	b = be.AppendUint64(be.AppendUint64(b, uint64(h.BaseTimeMs)), uint64(h.MaxTimeMs))
	b = append(b, bytes.Repeat([]byte{0xff}, 8+2+4)...)
	b = append(be.AppendUint32(b, uint32(h.Count)), body...)
	be.PutUint32(b[magicOffset+1:], crc32.Checksum(b[crcEnd:], castagnoli))
	return b
}

// randomRecords returns stored records of every kind, from sequence 1 on, and their last sequence.
func randomRecords(rng *rand.Rand) (records []byte, last wal.Sequence) {
	value := func() []byte {
		b := make([]byte, rng.IntN(1<<rng.IntN(15)))
		for i := range b {
			b[i] = byte(rng.Uint32() % 64)
		}
		return b
	}
	for range 1 + rng.IntN(8) {
		rec := wal.Record{Sequence: last + 1, TimestampMs: 1 + rng.Uint64N(1e12), LeaderEpoch: wal.Epoch(rng.IntN(3))}
		if rng.IntN(8) == 0 {
			rec.DelayMs = 500
		}
		if rng.IntN(6) == 0 {
			rec.Value = value()
		} else {
			var b batch.Builder
			timed, tagged := rng.IntN(3), rng.IntN(4) == 0
			for i := range 1 + rng.IntN(12) {
				m := batch.Message{Value: value(), TimeMs: int64(min(timed*i, timed) * rng.IntN(1e9))}
				if tagged {
					m.Headers = m.Headers.With(nil, batch.TagHeader, []byte{'a' + byte(i%3)})
				}
				b.Add(&m)
			}
			rec.Flags = wal.FlagBatch | []uint16{0, wal.FlagCreateTime, wal.FlagAppendTime}[rng.IntN(3)]
			rec.Value = b.Finish(nil, []batch.Codec{batch.None, batch.Snappy, batch.Zstd}[rng.IntN(3)])
		}
		encoded := make([]byte, wal.RecordSize(0, len(rec.Value)))
		wal.PutRecord(encoded, &rec)
		records, last = append(records, encoded...), rec.Last()
	}
	return records, last
}

// headsOf describes records in a file that holds nothing else.
func headsOf(records []byte) (heads []wal.RecordHead) {
	for off := 0; off < len(records); {
		h := wal.RecordHead{Offset: int64(off)}
		h.Size = wal.PeekRecord(records[off:], &h.Record)
		h.Value = h.Value[:min(len(h.Value), batch.HeaderLen)]
		heads, off = append(heads, h), off+h.Size
	}
	return heads
}

func TestAppendFile_GivesTheBytesOfTheCopyingEncoder(t *testing.T) {
	rng, accepted := rand.New(rand.NewPCG(3, 4)), 0
	for round := range 600 {
		records, _ := randomRecords(rng)
		force, limit := rng.IntN(2) == 0, rng.IntN(2*len(records))
		e := Encoder{decoder: decoder{TopicUsesAppendTime: rng.IntN(4) == 0}}
		want, wantNext := copyingAppend(&e, records, 1, limit, force)
		var out Batches
		next, ok := e.AppendFile(&out, 0, headsOf(records), 1, limit, force)
		if !ok {
			want, wantNext = nil, 1
		}
		var got []byte
		for piece := range out.Pieces() {
			got = append(append(got, piece.Data...), records[piece.FileOffset:][:piece.FileLen]...)
		}
		if accepted += len(out.BorrowedBodies); next != wantNext || !bytes.Equal(got, want) {
			t.Fatalf("round %d: %d bytes up to %d, want %d up to %d", round, len(got), next, len(want), wantNext)
		}
	}
	if accepted < 50 {
		t.Errorf("only %d bodies stayed in the file", accepted)
	}
}

func TestAppend_GivesTheBytesOfTheCopyingEncoder(t *testing.T) {
	rng, borrowed := rand.New(rand.NewPCG(1, 2)), 0
	for round := range 400 {
		records, last := randomRecords(rng)
		from, force, limit := 1+rng.Uint64N(uint64(last)), rng.IntN(2) == 0, math.MaxInt
		if rng.IntN(2) == 0 {
			limit = rng.IntN(len(records))
		}
		e := Encoder{decoder: decoder{TopicUsesAppendTime: rng.IntN(4) == 0}}
		want, wantNext := copyingAppend(&e, records, from, limit, force)
		for _, e.BorrowBodies = range []bool{false, true} {
			var out Batches
			next, err := e.Append(&out, records, from, limit, force)
			var got []byte
			for piece := range out.Pieces() {
				got = append(got, piece.Data...)
			}
			if err != nil || next != wantNext || out.Len() != len(want) || !bytes.Equal(got, want) {
				t.Fatalf("round %d, borrowing %v: %d bytes up to %d, want %d up to %d (error: %v)",
					round, e.BorrowBodies, len(got), next, len(want), wantNext, err)
			}
			if borrowed += len(out.BorrowedBodies); !e.BorrowBodies && len(out.BorrowedBodies) > 0 {
				t.Fatalf("round %d borrowed without permission", round)
			}
		}
	}
	if borrowed < 100 {
		t.Errorf("only %d bodies were borrowed", borrowed)
	}
}

// A checksum that the listener computed over the body would hide earlier damage.
func TestAppend_ADamagedBodyKeepsAWrongChecksum(t *testing.T) {
	var b batch.Builder
	b.Add(&batch.Message{Value: make([]byte, 50_000), TimeMs: 1})
	rec := wal.Record{Sequence: 1, TimestampMs: 1, Flags: wal.FlagBatch | wal.FlagCreateTime}
	rec.Value = b.Finish(nil, batch.None)
	records := make([]byte, wal.RecordSize(0, len(rec.Value)))
	wal.PutRecord(records, &rec)
	for _, damaged := range []bool{false, true} {
		if damaged {
			records[len(records)/2] ^= 1
		}
		var copied, borrowed, inFile Batches
		_, copyErr := new(Encoder).Append(&copied, records, 1, math.MaxInt, true)
		_, borrowErr := (&Encoder{BorrowBodies: true}).Append(&borrowed, records, 1, math.MaxInt, true)
		_, ok := new(Encoder).AppendFile(&inFile, 0, headsOf(records), 1, math.MaxInt, true)
		if copyErr != nil || borrowErr != nil || !ok {
			t.Fatal(copyErr, borrowErr, ok)
		}
		for name, out := range map[string]*Batches{"copied": &copied, "borrowed": &borrowed, "in its file": &inFile} {
			var got []byte
			for piece := range out.Pieces() {
				got = append(append(got, piece.Data...), records[piece.FileOffset:][:piece.FileLen]...)
			}
			if valid := be.Uint32(got[magicOffset+1:]) == crc32.Checksum(got[crcEnd:], castagnoli); valid == damaged {
				t.Errorf("body %s, damaged %t: the checksum is valid: %t", name, damaged, valid)
			}
		}
	}
}
