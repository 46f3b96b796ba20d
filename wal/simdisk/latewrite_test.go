package simdisk

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
)

// killedDuringWrite returns the disk of a process that was killed while it replaced a block of 'a' by two of 'b'.
func killedDuringWrite(t *testing.T, flags ring.OpenFlags) (d *Disk, old, late []byte) {
	slab := ring.NewPool(1 << 20).Get(2 * pageBytes)
	t.Cleanup(slab.Release)
	old, late = bytes.Repeat([]byte{'a'}, pageBytes), slab.Bytes()[:2*pageBytes]
	copy(late, bytes.Repeat([]byte{'b'}, len(late)))
	d = New(Options{})
	open := &ring.Op{Kind: ring.Open, Path: "/f", Flags: ring.Create | flags, Done: func(*ring.Op) {}}
	d.Submit(open)
	d.Poll()
	d.Submit(&ring.Op{Kind: ring.SyncDir, Path: "/", Done: open.Done})
	d.Poll()
	d.WriteFile("/f", old)
	d.Submit(&ring.Op{Kind: ring.WriteSync, FD: open.FD, Buf: late, Done: open.Done})
	return d.Kill(), old, late
}

func TestKill_ADirectWriteLandsOnWhatWasWrittenSince(t *testing.T) {
	d, old, late := killedDuringWrite(t, ring.Direct)
	if !bytes.Equal(d.ReadFile("/f"), old) {
		t.Error("the write is visible before it has landed")
	}
	if cut := d.Crash(func(int, Item) Fate { return Keep }); cut.LateWrites() != 0 {
		t.Error("the write has survived a power cut")
	}
	d = d.Clone()
	d.WriteFile("/f", bytes.Repeat([]byte{'c'}, pageBytes))
	d.LandLateWrites()
	if !bytes.Equal(d.Crash(nil).ReadFile("/f"), late) {
		t.Error("the write has not durably replaced the newer one")
	}
}

func TestKill_DrainLandsOnlyThatFilesWrites(t *testing.T) {
	d, _, late := killedDuringWrite(t, ring.Direct)
	if err := d.Drain("/other"); err != nil || d.LateWrites() != 1 {
		t.Errorf("%d writes are left after draining another file: %v", d.LateWrites(), err)
	}
	if err := d.Drain("/f"); err != nil || d.LateWrites() != 0 || !bytes.Equal(d.ReadFile("/f"), late) {
		t.Errorf("%d writes are left after draining the file: %v", d.LateWrites(), err)
	}
}

func TestKill_ABufferedWriteEndsWithItsProcess(t *testing.T) {
	d, _, late := killedDuringWrite(t, 0)
	if d.LateWrites() != 0 || !bytes.Equal(d.ReadFile("/f"), late) {
		t.Errorf("%d writes are still in flight", d.LateWrites())
	}
}
