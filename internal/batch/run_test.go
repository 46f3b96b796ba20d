package batch

import (
	"bytes"
	"slices"
	"testing"
)

// receiver is an Owner that overwrites every buffer it is given, as a connection's next read would.
type receiver struct {
	buf       []byte
	exchanges int
}

func (r *receiver) BufferSize() int { return cap(r.buf) }

func (r *receiver) SwapBuffer(spare []byte) []byte {
	old := r.buf
	r.buf, r.exchanges = spare[:cap(spare)], r.exchanges+1
	return old
}

// receive scans two batches whose values are size times fill, and returns their runs.
func (r *receiver) receive(t *testing.T, fill byte, size int) (runs []*Run) {
	m := Message{Value: bytes.Repeat([]byte{fill}, size)}
	one := record(1, flagBatch, "", build(t, None, m, m))
	s := Scanner{Owner: r}
	s.Reset(r.buf[:copy(r.buf, slices.Concat(one, one))])
	defer s.Close()
	for run := s.NextRun(); run != nil; run = s.NextRun() {
		runs = append(runs, run)
	}
	if len(runs) != 2 {
		t.Fatalf("%d runs: %v", len(runs), s.Err())
	}
	return runs
}

func TestNextRun_RunsOutliveTheReceiveBuffer(t *testing.T) {
	for size, exchanges := range map[int]int{100: 0, 30 << 10: 5} {
		r := &receiver{buf: make([]byte, 128<<10)}
		first := r.receive(t, 'a', size)
		first[0].Release()
		for range 4 {
			for _, run := range r.receive(t, 'b', size) {
				run.Release()
			}
		}
		s := first[1].Scanner()
		if !s.Next() || !bytes.Equal(s.Value, bytes.Repeat([]byte{'a'}, size)) {
			t.Errorf("values of %d bytes: a run was overwritten before its release: %v", size, s.Err())
		}
		if r.exchanges != exchanges {
			t.Errorf("values of %d bytes: %d exchanges, want %d", size, r.exchanges, exchanges)
		}
	}
}

// The broker computes the record's checksum, so only the batch's reveals damage on the way from the producer.
func TestScanner_VerifiesALargeBatchInsideAValidRecord(t *testing.T) {
	m := Message{Value: make([]byte, 20<<10)}
	value := build(t, None, m, m)
	for _, at := range []int{crcOffset - 1, crcOffset, HeaderLen + 100, len(value) - 1} {
		damaged := slices.Clone(value)
		damaged[at] ^= 1
		records := record(1, flagBatch, "", damaged)
		if messages, err := scan(records); len(messages) > 0 || err == nil {
			t.Errorf("byte %d: Next returned %d messages and %v", at, len(messages), err)
		}
		var s Scanner
		s.Reset(records)
		if s.NextRun() != nil || s.Err() == nil {
			t.Errorf("byte %d: NextRun accepted it", at)
		}
	}
}
