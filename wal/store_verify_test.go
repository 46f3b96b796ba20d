package wal

import (
	"bytes"
	"errors"
	"os"
	"testing"
)

const largeBatchBytes = 100_000

// newVerifiableStore adds large batches to a rangeStore, and returns the sequence of the third.
func newVerifiableStore(t *testing.T) (*rangeStore, Sequence) {
	r, run := newRangeStore(t), TestRun{Stream: p0}
	from, round := Sequence(10*len(r.records)+21), r.s.Durable()+1
	for range 8 {
		rec := testBatch(p0, Sequence(10*len(r.records)+1), 10, largeBatchBytes)
		run.Records, r.records = append(run.Records, rec), append(r.records, encodeRecord(rec))
	}
	if err := r.s.Add(NewTestRound(r.s.o.Pool, 1, round, run)); err != nil {
		t.Fatal(err)
	}
	r.s.RequestSweep()
	r.until(func() bool { return r.s.Durable() == round })
	st := r.s.streams.get(p0)
	if _, err := os.ReadFile(st.path(st.active)); err != nil { // fills the page cache
		t.Fatal(err)
	}
	r.readVerifiable(from) // the newest records become a verified span
	return r, from
}

func (r *rangeStore) readVerifiable(from Sequence) *ReadRequest {
	done := false
	req := &ReadRequest{
		Stream: p0, From: from, MaxBytes: 300 << 10, AllowFile: true, Heads: true, Verifiable: true,
		Done: func(*ReadRequest) { done = true },
	}
	r.s.Read(req)
	r.until(func() bool { return done })
	if req.Chunk != nil {
		req.Chunk.Release()
	}
	if req.File != nil {
		r.t.Cleanup(req.File.Release)
	}
	return req
}

func TestVerify_NoticesLaterDamage(t *testing.T) {
	r, from := newVerifiableStore(t)
	f := r.readVerifiable(from).File
	if f == nil || !f.Verify() {
		t.Fatalf("the range %+v is not intact", f)
	}
	r.checkRange(f)
	damaged := bytes.Clone(r.want(f.Last-9, f.Last))
	damaged[len(damaged)-1]++
	r.overwrite(f.Last-9, damaged)
	if f.Verify() {
		t.Error("a damaged range was verified")
	}
}

func TestVerify_RefusesAValidRecordThatBelongsElsewhere(t *testing.T) {
	r, from := newVerifiableStore(t)
	earlier := r.readVerifiable(from).File
	r.overwrite(from+10, foreignRecord(from+10, largeBatchBytes))
	if earlier == nil || earlier.Verify() {
		t.Errorf("the earlier range %+v is missing or was verified", earlier)
	}
	if req := r.readVerifiable(from); req.File != nil || !errors.Is(req.Err, ErrCorrupt) {
		t.Errorf("range %+v, error %v", req.File, req.Err)
	}
}

func TestVerify_RangesHaveOnlyLargeRecordsBeforeTheCheckpoint(t *testing.T) {
	r, from := newVerifiableStore(t)
	r.s.streams.get(p0).durableCheckpoint.Next = from + 20
	if f := r.readVerifiable(from).File; f == nil || f.Last != from+19 {
		t.Errorf("the range from %d is %+v", from, f)
	}
	for _, seq := range []Sequence{1, from + 20} {
		if req := r.readVerifiable(seq); req.Chunk == nil {
			t.Errorf("from %d: range %+v, error %v", seq, req.File, req.Err)
		}
	}
}
