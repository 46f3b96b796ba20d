package journal

import (
	"slices"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func sealOne(t *testing.T, w *writer, size int) {
	t.Helper()
	if err := w.append(testStreams[0], size); err != nil {
		t.Fatal(err)
	}
	if w.j.Seal() == 0 {
		t.Fatal("a round was not sealed")
	}
}

func drain(t *testing.T, d *simdisk.Disk, j *Journal) {
	t.Helper()
	for j.InFlight() > 0 {
		if err := d.WaitOne(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSlowJournal_TheBacklogIsBoundedAndSharesWrites(t *testing.T) {
	d := simdisk.New(simdisk.Options{})
	opts := smallJournal(ring.NewPool(256 << 20))
	opts.FileBytes, opts.MaxRoundBytes, opts.MaxInFlight = 12<<20, DefaultMaxRoundBytes, 1
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	writes := 0
	d.OnStep(func(op *ring.Op) {
		if writes++; op.Inline || op.MayBlock {
			t.Error("a write blocks its thread")
		}
		if bytes := j.submittedRounds() * ring.BlockSize; bytes > maxSubmitBytes+opts.MaxRoundBytes {
			t.Errorf("%d bytes are at the device", bytes)
		}
	})
	for j.SetSlow(true); !j.Busy(); {
		sealOne(t, w, 10)
	}
	if j.InFlight() != slowBacklogBytes/ring.BlockSize || d.InFlight() != 1 {
		t.Errorf("%d rounds are unflushed, and %d writes are at the device", j.InFlight(), d.InFlight())
	}
	drain(t, d, j)
	if most := slowBacklogBytes/opts.MaxRoundBytes + 3; writes > most || !slices.Equal(w.flushed, w.sealed) {
		t.Errorf("%d of %d rounds were flushed in %d writes", len(w.flushed), len(w.sealed), writes)
	}
	w.close()
}

func TestSlowJournal_AFailedWriteFailsTheBacklog(t *testing.T) {
	d := simdisk.New(simdisk.Options{})
	opts := smallJournal(ring.NewPool(256 << 20))
	opts.MaxInFlight = 1
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	d.Inject(simdisk.Fault{Kind: ring.WriteSync, Count: 1, Err: syscall.EIO})
	j.SetSlow(true)
	for range 3 {
		sealOne(t, w, 10)
	}
	j.SetSlow(false) // the backlog must still leave
	drain(t, d, j)
	if len(w.flushed) != 0 || len(w.failed) != 3 {
		t.Errorf("flushed %v, failed %v", w.flushed, w.failed)
	}
}

func TestSlowJournal_ABacklogAcrossFilesSurvivesPowerCuts(t *testing.T) {
	opts := smallJournal(ring.NewPool(256 << 20))
	opts.FileBytes, opts.MinFiles, opts.MaxFiles, opts.MaxInFlight = 32<<10, 4, 4, 1
	opts.MaxRoundBytes = 28 << 10
	p := &powerTest{t: t, opts: opts, d: simdisk.New(simdisk.Options{Seed: 1})}
	p.open()
	p.watch(p.d)
	p.w.j.SetSlow(true)
	for range 16 {
		sealOne(t, p.w, 10)
	}
	drain(t, p.d, p.w.j)
	if p.steps != 4 {
		t.Errorf("%d writes, want the first round's and one for each of three files", p.steps)
	}
	p.cut()
}
