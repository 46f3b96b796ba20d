package batch

import (
	"fmt"
	"testing"
)

// numberedRun returns a run from sequence 1 whose values are their sequences.
func numberedRun(t *testing.T, count int, codec Codec) *Run {
	var b Builder
	for i := range count {
		b.AddPlain(nil, fmt.Append(nil, i+1))
	}
	var s Scanner
	s.Value = b.Finish(nil, codec)
	r, err := s.unpack()
	if err != nil {
		t.Fatal(err)
	}
	r.first = Stored{Sequence: 1, ProducerSeq: 501}
	return r
}

func requireNumbered(t *testing.T, r *Run, next, last uint64) {
	t.Helper()
	s, size := r.Scanner(), 0
	for ; s.Next(); next++ {
		if size += s.Size; s.Sequence != next || s.ProducerSeq != 500+next || string(s.Value) != fmt.Sprint(next) {
			t.Fatalf("got %+v in place of message %d", s.Stored, next)
		}
	}
	if s.Err() != nil || next != last+1 || size != r.Size() {
		t.Fatalf("the run ends before %d, with %d of %d bytes: %v", next, size, r.Size(), s.Err())
	}
}

func TestRun_SplitsAdvancesAndDetaches(t *testing.T) {
	for _, codec := range []Codec{None, Zstd} {
		r := numberedRun(t, 200, codec)
		front := r.SplitFront(70)
		r.Detach()
		requireNumbered(t, front, 1, 70)
		if refs := front.buf.refs.Load(); refs != 1 {
			t.Fatalf("the pooled buffer has %d references", refs)
		}
		clear(front.buf.bytes[:cap(front.buf.bytes)])
		requireNumbered(t, r, 71, 200)
		s := r.Scanner()
		s.Next()
		r.Advance(&s)
		requireNumbered(t, r, 72, 200)
	}
}

func TestRun_SplitAfterAMalformedLengthFailsBothParts(t *testing.T) {
	r := numberedRun(t, 3, None)
	r.body[0] = 0x7e
	for _, part := range []*Run{r.SplitFront(2), r} {
		if s := part.Scanner(); s.Next() || s.Err() == nil {
			t.Errorf("the part from sequence %d was read", part.Sequence())
		}
	}
}
