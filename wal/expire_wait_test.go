package wal

import (
	"slices"
	"testing"
)

// expireUnwritten publishes several segments' worth of records, and at once asks what exceeds a size limit.
func (s *shelf) expireUnwritten() (e *Expiry, done *bool) {
	s.settle()
	for range 40 {
		s.publish(4000, p0)
	}
	done = new(false)
	e = &Expiry{Topic: 1, Bytes: 1, AwaitWriteback: true, Done: func(*Expiry) { *done = true }}
	s.s.Expire(e)
	return e, done
}

func TestExpire_AwaitsTheRecordsThatAreOnlyInTheJournal(t *testing.T) {
	s := newShelf(t)
	e, done := s.expireUnwritten()
	s.now += DefaultWriteOutEvery
	s.settle()
	bases := s.files(p0)
	want := []Beginning{{First: bases[len(bases)-1]}}
	if !*done || e.Incomplete || !slices.Equal(e.Found, want) {
		t.Errorf("done is %v, with %+v, want %+v", *done, e, want)
	}
}

func TestExpire_StopsWaitingForAStalledWriteback(t *testing.T) {
	s := newShelf(t)
	e, done := s.expireUnwritten()
	// No operation of the disk completes meanwhile.
	limit := s.now + maxWritebackWaits*DefaultWriteOutEvery
	if next := s.s.Step(limit - 1); *done || next > limit {
		t.Fatalf("before the limit of %v, done is %v and the next step is at %v", limit, *done, next)
	}
	s.s.Step(limit)
	if !*done || !e.Incomplete {
		t.Errorf("done is %v, with %+v, want an incomplete result", *done, e)
	}
}

// A sweep pads the active segment. A preview before it must find what the retention check after it finds.
func TestExpire_PaddingDoesNotChangeWhatExceedsASizeLimit(t *testing.T) {
	s := newShelf(t)
	s.fill(40, p0)
	s.publish(100, p0)
	s.now += DefaultWriteOutEvery
	s.settle()
	st := s.s.streams.messages[1][0]
	unpadded := st.writeOffset
	limit := Expiry{Bytes: unpadded + 1}
	before := s.expire(limit)[0]
	s.sweep()
	if st.writeOffset == unpadded {
		t.Fatal("the sweep has added no padding")
	}
	if after := s.expire(limit)[0]; before != after {
		t.Errorf("the partition may begin with record %d before the sweep, and with %d after it", before, after)
	}
}
