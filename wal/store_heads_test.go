package wal

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// anySize is a Lender that accepts ranges whose records would be too small.
type anySize struct{ osLender }

func (anySize) MinRange() int64 { return 1 }

func (r *rangeStore) readHeads(from Sequence, maxBytes int) *ReadRequest {
	done := false
	req := &ReadRequest{
		Stream: p0, From: from, MaxBytes: maxBytes, AllowFile: true, Heads: true,
		Done: func(*ReadRequest) { done = true },
	}
	r.s.Read(req)
	r.until(func() bool { return done })
	if req.Chunk != nil {
		req.Chunk.Release()
	}
	return req
}

func TestHeads_DescribeEveryRecordOfEverySegment(t *testing.T) {
	r := newRangeStore(t)
	r.readAll(1)
	if req := r.readHeads(1, 0); req.File != nil {
		t.Error("records of 5 kB came as a range")
	}
	r.s.o.Lender = anySize{}
	for _, maxBytes := range []int{1, 300 << 10} {
		for from := Sequence(15); from < r.s.streams.get(p0).readableNext; {
			f := r.readHeads(from, maxBytes).File
			if f == nil || f.First > from || f.Last < from || (len(f.Heads()) > 1 && f.Length > int64(maxBytes)) {
				t.Fatalf("from %d: %+v", from, f)
			}
			r.checkRange(f)
			off := f.Offset
			for i := range f.Heads() {
				h := &f.Heads()[i]
				whole := r.want(h.Sequence, h.Last())
				value := whole[RecordHeaderLen:format.HeadLen]
				if h.Offset != off || h.Size != len(whole) || !bytes.Equal(h.Value, value) {
					t.Fatalf("the head of sequence %d is %+v", h.Sequence, h)
				}
				off += int64(h.Size)
			}
			if from = f.Last + 1; off != f.Offset+f.Length {
				t.Fatalf("the heads end at %d: %+v", off, f)
			}
			f.Release()
		}
	}
	r.evicted = true
	if r.readHeads(1, 0).File != nil {
		t.Error("uncached records came as a range")
	}
}

func TestHeads_DamageIsLeftToAnOrdinaryRead(t *testing.T) {
	for field, at := range map[string]int64{
		"length": 2, "flags": 9, "key length": 11, "value length": 14, "sequence": 23, "delay": 55, "count": 61,
	} {
		t.Run(field, func(t *testing.T) {
			r := newRangeStore(t)
			r.readAll(1)
			r.s.o.Lender = anySize{}
			f, st := r.readHeads(1, 20_000).File, r.s.streams.get(p0)
			defer f.Release()
			file, err := os.OpenFile(st.path(st.segs[0]), os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			last := &f.Heads()[len(f.Heads())-1]
			_, err = file.WriteAt([]byte{r.want(last.Sequence, last.Last())[at] ^ 1}, last.Offset+at)
			if err := errors.Join(err, file.Close()); err != nil {
				t.Fatal(err)
			}
			req := r.readHeads(1, 20_000)
			if req.File != nil || !errors.Is(req.Err, ErrCorrupt) || st.quarantineErr == nil {
				t.Errorf("range %+v, error %v", req.File, req.Err)
			}
		})
	}
}
