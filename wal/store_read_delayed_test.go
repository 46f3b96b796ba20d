package wal

import (
	"slices"
	"testing"
)

func TestRead_PassesOverSegmentsWithoutDelayedRecords(t *testing.T) {
	for name, history := range histories {
		for _, delayed := range []Sequence{0, 1, 17, 32, 40} {
			s := newShelf(t)
			s.fillHourly(delayed)
			history(s)
			want := Sequence(40)
			if bases := s.files(p0); delayed != 0 {
				i, _ := slices.BinarySearch(bases, delayed+1)
				want = bases[i-1]
			}
			req := &ReadRequest{Stream: p0, From: 1, MaxBytes: 1, DueMs: atHour(100), Done: func(*ReadRequest) {}}
			s.s.Read(req)
			s.settle()
			if req.Chunk == nil {
				t.Fatalf("%s: the read gave %v", name, req.Err)
			}
			// After a restart the store does not know the older segments, and must not skip them.
			if got := req.Chunk.First; got > want || (name == "running" && got != want) {
				t.Errorf("%s: with record %d delayed the chunk begins at %d, want %d", name, delayed, got, want)
			}
			req.Chunk.Release()
		}
	}
}
