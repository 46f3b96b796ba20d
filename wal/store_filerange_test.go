package wal

import (
	"bytes"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
)

// rangeStore is a store on a real file system whose partition p0 has several segments of batches, with padding inside
// each.
type rangeStore struct {
	realDisk
	t       *testing.T
	s       *Store
	now     time.Duration
	records [][]byte // ten sequences each
	evicted bool
}

// Submit simulates the page cache, which a test cannot control.
func (r *rangeStore) Submit(op *ring.Op) {
	if done, size := op.Done, op.Size; op.Kind == ring.Cached {
		op.Done = func(op *ring.Op) {
			op.Done, op.Size = done, size
			if r.evicted {
				op.Size--
			}
			done(op)
		}
	}
	r.realDisk.Submit(op)
}

func newRangeStore(t *testing.T) *rangeStore {
	runtime.LockOSThread()
	disk, err := ring.New(ring.Options{Logger: quietLog})
	if err != nil {
		t.Fatal(err)
	}
	r := &rangeStore{realDisk: realDisk{disk}, t: t}
	o := smallStore(waltest.Pool(t))
	o.Store.Dir, o.Journal.Dir, o.Store.SegmentMaxBytes, o.Store.MaxFileRanges = t.TempDir(), "", 2<<20, 2
	j, s, _, err := Open(o, r, newMemory())
	if err != nil {
		t.Fatal(err)
	}
	r.s = s
	t.Cleanup(func() { r.close(); j.Close(r); disk.Close() })
	for round := RoundNumber(2); round < 7; round++ {
		run := TestRun{Stream: p0}
		for range 180 {
			rec := testBatch(p0, Sequence(10*len(r.records)+1), 10, 5000)
			run.Records, r.records = append(run.Records, rec), append(r.records, encodeRecord(rec))
		}
		if err := s.Add(NewTestRound(o.Store.Pool, 1, round, run)); err != nil {
			t.Fatal(err)
		}
		s.RequestSweep()
		r.until(func() bool { return s.Durable() == round })
	}
	return r
}

func (r *rangeStore) until(done func() bool) {
	for r.s.Step(r.now); !done(); r.s.Step(r.now) {
		if r.s.opsInFlight == 0 {
			r.now += time.Second
		} else if err := r.WaitOne(); err != nil {
			r.t.Fatal(err)
		}
		if r.s.Err() != nil || r.now > time.Hour {
			r.t.Fatalf("the store is stuck: %v", r.s.Err())
		}
	}
}

func (r *rangeStore) close() {
	r.s.StartClose()
	r.until(r.s.Closed)
}

// read checks the result of one read and returns its last sequence. The caller releases the range, if it was one.
func (r *rangeStore) read(from Sequence) (*FileRange, Sequence) {
	done := false
	req := ReadRequest{Stream: p0, From: from, MaxBytes: 300 << 10, AllowFile: true, Done: func(*ReadRequest) { done = true }}
	r.s.Read(&req)
	r.until(func() bool { return done })
	f, c := req.File, req.Chunk
	switch {
	case f != nil && c == nil && f.First == from && f.Length <= int64(req.MaxBytes):
		r.checkRange(f)
		return f, f.Last
	case f != nil || c == nil || !bytes.Equal(c.Bytes(), r.want(from, c.Last())):
		r.t.Fatalf("read from %d: %+v, %v, %v", from, f, c, req.Err)
	}
	defer c.Release()
	return nil, c.Last()
}

func (r *rangeStore) want(first, last Sequence) []byte {
	return slices.Concat(r.records[(first-1)/10 : last/10]...)
}

func (r *rangeStore) checkRange(f *FileRange) {
	b := make([]byte, f.Length)
	if _, err := unix.Pread(f.FD, b, f.Offset); err != nil || !bytes.Equal(b, r.want(f.First, f.Last)) {
		r.t.Fatalf("%+v does not hold exactly its records: %v", f, err)
	}
}

// readAll reads to the end of the partition and returns how many sequences came as ranges.
func (r *rangeStore) readAll(from Sequence) (byFile Sequence) {
	for int(from) <= 10*len(r.records) {
		f, last := r.read(from)
		if from = last + 1; f != nil {
			if byFile += from - f.First; last >= r.s.streams.get(p0).active.base {
				r.t.Errorf("%+v lies in the active segment", f)
			}
			f.Release()
		}
	}
	return byFile
}

func TestFileRange_CoversOnlyVerifiedCachedRecords(t *testing.T) {
	r := newRangeStore(t)
	sealed := r.s.streams.get(p0).active.base
	if n := r.readAll(1); n < sealed*8/10 {
		t.Errorf("only %d of %d messages that the store wrote itself came as ranges", n, sealed)
	}
	r.s.files.closeIdle() // the store forgets them, as in a restart
	if n := r.readAll(1); n > 0 {
		t.Errorf("%d unverified messages came as ranges", n)
	}
	for _, from := range []Sequence{1, 25, 1795} {
		if n := r.readAll(from); n < (sealed-from)*8/10 {
			t.Errorf("from %d: only %d of %d sealed messages came as ranges", from, n, sealed-from)
		}
	}
	r.evicted = true
	if n := r.readAll(1); n > 0 {
		t.Errorf("%d uncached messages came as ranges", n)
	}
}

func TestFileRange_IsLimitedAndOutlivesRetentionAndTheStore(t *testing.T) {
	r := newRangeStore(t)
	r.readAll(1)
	st := r.s.streams.get(p0)
	r.s.o.MaxFileRanges = 1
	b, _ := r.read(st.segs[1].base)
	if a, _ := r.read(1); a != nil || b == nil {
		t.Fatalf("with a limit of one descriptor: %v, %v", a, b)
	}
	b.Release()
	a, _ := r.read(1)
	shared, _ := r.read(1)
	if a == nil || shared == nil || shared.FD != a.FD {
		t.Fatalf("two ranges of a segment do not share a descriptor: %v, %v", a, shared)
	}
	shared.Release()
	path := st.path(st.segs[0])
	r.s.Trim(p0, st.active.base)
	r.until(func() bool { _, err := os.Stat(path); return diskio.NotExist(err) })
	r.close()
	r.checkRange(a)
	a.Release()
}
