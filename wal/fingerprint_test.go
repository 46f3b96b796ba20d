package wal

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// firstWindow returns the whole first segment.
func (r *rangeStore) firstWindow() segmentWindow {
	st := r.s.streams.get(p0)
	data, err := os.ReadFile(st.path(st.segs[0]))
	if err != nil {
		r.t.Fatal(err)
	}
	return segmentWindow{seg: st.segs[0], data: data}
}

// overwrite replaces the stored record that begins at seq.
func (r *rangeStore) overwrite(seq Sequence, with []byte) {
	st := r.s.streams.get(p0)
	path := st.path(st.segs[st.segmentOf(seq)])
	data, readErr := os.ReadFile(path)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		r.t.Fatal(err)
	}
	_, err = file.WriteAt(with, int64(bytes.Index(data, r.want(seq, seq+9))))
	if err := errors.Join(readErr, err, file.Close()); err != nil {
		r.t.Fatal(err)
	}
}

// foreignRecord returns a valid record that differs from the stored one only in its producer.
func foreignRecord(seq Sequence, size int) []byte {
	rec := testBatch(p0, seq, 10, size)
	rec.ProducerID++
	return encodeRecord(rec)
}

func TestFingerprints_CoverASegmentWhetherWrittenOrRead(t *testing.T) {
	r := newRangeStore(t)
	w := r.firstWindow()
	if got := w.verifyByFingerprints(w.seg.index, 0); got.off != format.SegmentHeaderLen || got.end < w.end() {
		t.Errorf("%+v of %d bytes are verified", got, w.end())
	}
	written := w.seg.fingerprints
	w.seg.fingerprints, w.seg.verifiedSpans = nil, nil
	if got := w.verifyByFingerprints(w.seg.index, 0); got.end > got.off {
		t.Errorf("%+v is verified without fingerprints", got)
	}
	r.readAll(1)
	if !slices.Equal(w.seg.fingerprints, written) {
		t.Errorf("reads have learned %x, and the writer %x", w.seg.fingerprints, written)
	}
}

func TestFingerprints_NeverCoverAChangedByte(t *testing.T) {
	w, rng := newRangeStore(t).firstWindow(), rand.New(rand.NewPCG(5, 6))
	intact, entries := bytes.Clone(w.data), w.seg.index.Entries
	for range 1000 {
		at := []int{
			rng.IntN(len(intact)), int(entries[rng.IntN(len(entries))].Offset) + rng.IntN(RecordHeaderLen),
			len(intact) - 1 - rng.IntN(4096), // often padding
		}[rng.IntN(3)]
		end := at + 1
		if rng.IntN(2) == 0 && intact[at] != 0 {
			end = min(at+1+rng.IntN(100_000), len(intact))
			clear(w.data[at:end])
		} else {
			w.data[at] ^= 1 << rng.IntN(8)
		}
		if got := w.verifyByFingerprints(w.seg.index, int64(at)-200_000); got.covers(int64(at), 1) {
			t.Fatalf("%+v covers the damage from %d to %d", got, at, end)
		}
		copy(w.data[at:end], intact[at:])
	}
}

func TestStoreRead_CatchesAValidRecordThatBelongsElsewhere(t *testing.T) {
	r := newRangeStore(t)
	r.readAll(1)
	r.overwrite(501, foreignRecord(501, 5000))
	if req := r.readHeads(1, MaxReadBytes); !errors.Is(req.Err, ErrCorrupt) {
		t.Errorf("the read has error %v", req.Err)
	}
}

func TestFingerprints_AreNotUsedForABlockOfManyRecords(t *testing.T) {
	var w segmentWindow
	for seq := range Sequence(maxRecordsPerBlock + 1) {
		w.data = append(w.data, encodeRecord(testBatch(p0, seq+1, 1, 40))...)
		if hash, _ := w.verifyBlock(0); (hash != 0) != (seq < maxRecordsPerBlock) {
			t.Fatalf("%d records have the fingerprint %x", seq+1, hash)
		}
	}
}
