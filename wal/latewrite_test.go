package wal

import (
	"path"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/latewrite"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func awaitLateWrites(t *testing.T, d *simdisk.Disk) {
	t.Helper()
	if err := latewrite.Wait(d, testDataDir); err != nil {
		t.Fatal(err)
	}
}

func TestLateWrite_ChangesNothingThatTheNextStartAcknowledges(t *testing.T) {
	o := smallStore(ring.NewPool(256 << 20))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.publish(100, p0)
	n.settle()
	var killed *simdisk.Disk
	n.d.OnStep(func(op *ring.Op) {
		if killed == nil && op.Kind == ring.WriteSync {
			killed = n.d.Kill()
		}
	})
	n.publish(8<<10, p1)
	n.settle()
	delete(n.acked, p1) // the kill came first
	if killed.LateWrites() != 1 {
		t.Fatalf("the kill left %d writes in flight", killed.LateWrites())
	}

	awaitLateWrites(t, killed)
	n = n.reopen(killed, o)
	for range 3 {
		n.publish(100, p0)
	}
	n.settle()
	n.kill()
	killed.LandLateWrites()
	n.reopen(killed.Clone(), o).check()
}

// A new kind of file with direct writes fails this test until package latewrite knows of it.
func TestLateWrite_IsAwaitedInEveryKindOfFile(t *testing.T) {
	d, kinds := simdisk.New(simdisk.Options{}), map[string]bool{}
	d.OnStep(func(op *ring.Op) {
		killed := d.Kill()
		for _, p := range killed.Paths() {
			before := killed.LateWrites()
			if one := killed.Clone(); before > 0 && one.Drain(p) == nil && one.LateWrites() < before {
				name := strings.TrimSuffix(path.Base(p), format.TmpSuffix)
				kinds[name[strings.LastIndex(name, ".")+1:]] = true
			}
		}
		awaitLateWrites(t, killed)
		if killed.LateWrites() > 0 {
			t.Fatalf("before a %v, %d writes are not awaited among %v", op.Kind, killed.LateWrites(), killed.Paths())
		}
	})
	o := runStore(ring.NewPool(256 << 20))
	o.Store.DirectBytes = ring.BlockSize
	n := openNode(t, d, o)
	n.publish(12<<10, p1, le, md)
	n.sweep()
	n.becomeBusy(p0)
	n.publishRun(p0, p0)
	n.endWindow()
	n.sweep()
	state, err := OpenReplicaFile(d, o.Store.Pool, testDataDir, 1)
	if err == nil {
		err = state.SaveWait(d, ReplicaState{Promised: 2})
	}
	if err == nil {
		_, err = OpenCatchupFile(d, o.Store.Pool, testDataDir, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"mmj", "mmr", "mark", "mqs", "mmrs", "mmcup"} {
		if !kinds[kind] {
			t.Errorf("no kill left a write to a file of kind %s; found %v", kind, kinds)
		}
	}
}
