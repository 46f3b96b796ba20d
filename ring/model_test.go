package ring

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestModel_FlushesTakeTheirTimeInParallel(t *testing.T) {
	const takes = 5 * time.Millisecond
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := New(Options{Backend: Pread})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	model := &modelBackend{backend: r.backend, r: r, flushTime: takes}
	r.backend = model
	write := func(i int) *Op {
		began := time.Now()
		return &Op{Kind: WriteSync, FD: int(f.Fd()), Off: int64(i), Buf: []byte{'a' + byte(i)}, Done: func(op *Op) {
			if took := time.Since(began); op.Err != nil || op.N != 1 || took < takes {
				t.Errorf("write %d: %d bytes in %v, %v", i, op.N, took, op.Err)
			}
		}}
	}
	for i := range 3 {
		r.Submit(write(i))
	}
	if left := time.Until(model.completionTimes[2]); left > takes {
		t.Errorf("the last write waits for the others: %v", left)
	}
	for r.InFlight() > 0 {
		if _, err := r.Wait(-1); err != nil {
			t.Fatal(err)
		}
	}
	blocking := write(3)
	modelTransfer(blocking, &r.stats, takes)
	blocking.Done(blocking)
	if b, err := os.ReadFile(f.Name()); string(b) != "abcd" {
		t.Errorf("the file has %q, %v", b, err)
	}
}
