package wal

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// fillUp makes everything fail that needs further space; what is allocated can be written again.
func fillUp(d *simdisk.Disk) { d.SetCapacity(max(d.Used(), 1)) }

// crashedWithMuchInTheJournal returns a disk with records in files, and more that only the journal has.
func crashedWithMuchInTheJournal(t *testing.T, o OpenOptions) *node {
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	for range 8 {
		n.publish(4000, p0, p1, le, md)
	}
	n.sweep()
	for range 8 { // which fills the segments that the sweep has left, too
		n.publish(4000, p0, p1, p2, le, md)
	}
	n.kill()
	return n
}

// release gives back the rounds that wait for space.
func (n *node) release() {
	for _, r := range n.rec.Unwritten {
		r.Release()
	}
	n.rec.Unwritten = nil
}

// TestOpen_NeedsNoSpace starts on a disk that something else has filled: everything is there, in files or in the rounds
// that wait for space, nothing is deleted, and it is written when there is space again.
func TestOpen_NeedsNoSpace(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Store.DirectBytes = -1
	n := crashedWithMuchInTheJournal(t, o)
	d := n.d.Clone()
	fillUp(d)
	n = n.reopen(d, o)
	if len(n.rec.Quarantined) > 0 || len(n.rec.Unwritten) == 0 || n.s.FreeBytes() != 0 {
		t.Fatalf("quarantined %v, %d rounds wait, %d bytes free", n.rec.Quarantined, len(n.rec.Unwritten), n.s.FreeBytes())
	}
	n.checkWithUnwritten()
	n.settle()
	n.checkWithUnwritten()
	written := n.s.Written()

	// A clean stop doesn't wait for free space, and the next start finds everything again.
	n.release()
	n.closeStore()
	n.closeJournal()
	n = n.reopen(d, o)
	if n.rec.Torn != nil || n.s.Written() < written {
		t.Fatalf("after a stop: torn %v, written %d, before %d", n.rec.Torn, n.s.Written(), written)
	}
	n.checkWithUnwritten()
	n.release()

	d.SetCapacity(0)
	n.now += shortageRetryInterval
	n.settle()
	n.now += diskFullOverAfter
	n.settle()
	if n.s.Written() != n.s.lastAdded.Round || n.s.FreeBytes() <= 0 {
		t.Fatalf("with space again: round %d of %d is written, %d bytes free", n.s.Written(), n.s.lastAdded.Round, n.s.FreeBytes())
	}
	n.check()
	n.publish(100, p0, p1, p2)
	n.sweep()
	n.check()
	n.close()
	n = n.reopen(d, o)
	n.check()
	n.close()
}

// checkWithUnwritten is check with the rounds that wait for space.
func (n *node) checkWithUnwritten() {
	n.t.Helper()
	waiting := map[StreamID][]got{}
	for _, r := range n.rec.Unwritten {
		for _, g := range roundRecords(r) {
			waiting[g.stream] = append(waiting[g.stream], g)
		}
	}
	for id, want := range n.acked {
		if id.Kind != Messages || n.dropped[id.Topic] {
			continue
		}
		have, err := n.readAll(id, 1, 0)
		if err != nil {
			n.t.Fatalf("%v: %v", id, err)
		}
		for _, g := range waiting[id] {
			if g.seq > Sequence(len(have))+1 {
				n.t.Fatalf("%v: files end with sequence %d, waiting rounds go on with %d", id, len(have), g.seq)
			}
			if g.seq == Sequence(len(have))+1 {
				have = append(have, g.value)
			}
		}
		if len(have) != len(want) || n.rec.LastSequences[id] != Sequence(len(want)) {
			n.t.Fatalf("%v: %d records, last sequence %d, %d acknowledged", id, len(have), n.rec.LastSequences[id], len(want))
		}
		for i := range want {
			if have[i] != want[i] {
				n.t.Fatalf("%v: sequence %d is not what was acknowledged", id, i+1)
			}
		}
	}
}

// TestOpen_SpaceRunsOutAtAnyMoment fails everything of a kind that could need space, from each moment of a start on.
func TestOpen_SpaceRunsOutAtAnyMoment(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := crashedWithMuchInTheJournal(t, o)
	for _, f := range []simdisk.Fault{
		{Kind: ring.Write, Path: "*.mqs"}, {Kind: ring.Write, Path: "*.mql"}, {Kind: ring.Write, Path: "*.log"},
		{Kind: ring.Truncate, Path: "*.mqs"}, {Kind: ring.Mkdir}, {Kind: ring.Open, Path: "*.tmp"}, {Kind: ring.Rename},
	} {
		for waiting := true; waiting; f.Skip++ {
			d := n.d.Clone()
			f.Err = syscall.ENOSPC
			remove := d.Inject(f)
			m := n.reopen(d, o)
			waiting = len(m.s.spaceWaiters.retries) > 0
			m.checkWithUnwritten()
			m.settle()
			m.checkWithUnwritten()
			m.release()
			remove()
			m.now += shortageRetryInterval
			m.settle()
			m.check()
			m.sweep()
			m.close()
			m = n.reopen(d, o)
			m.check()
			m.close()
		}
	}
}

// TestOpen_WithoutSpaceKeepsMemoryToServeWith: what only the journal has is more than memory should be given to.
func TestOpen_WithoutSpaceKeepsMemoryToServeWith(t *testing.T) {
	pool := ring.NewPool(24 << 20)
	o := smallStore(pool)
	o.Journal.FileBytes, o.Journal.MinFiles, o.Journal.MaxFiles, o.Journal.MaxRoundBytes = 8<<20, 4, 4, 1<<20
	o.Store.SegmentMaxBytes, o.Store.SweepEvery = 64<<20, time.Hour
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.settle()
	for range 20 { // the journal keeps all of it
		n.publish(900<<10, p0)
		n.now += DefaultWriteOutEvery
		n.settle()
	}
	n.kill()
	d := n.d.Crash(nil)
	fillUp(d)
	_, err := tryNode(t, d, o)
	if err == nil || !strings.Contains(err.Error(), "free some space") {
		t.Fatalf("a start without memory and space: %v", err)
	}
	d = d.Clone()
	d.SetCapacity(0)
	n = n.reopen(d, o)
	n.check()
	n.close()
	if n := pool.InUse(); n != 0 {
		t.Errorf("%d bytes of slabs were not released", n)
	}
}

// TestStore_DeletingATopicMakesSpace: something has filled the disk, and committed records wait for space. Deleting a
// topic frees some, though no sweep can get to its end before; a power cut at any moment of it brings nothing back.
func TestStore_DeletingATopicMakesSpace(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Store.DirectBytes = -1
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	for range 10 {
		n.publish(9000, p2)
	}
	n.sweep()
	fillUp(n.d)
	n.publish(9000, p0, p1)
	n.now += DefaultWriteOutEvery
	n.settle()
	if n.s.FreeBytes() != 0 {
		t.Fatalf("%d bytes are free on a full disk", n.s.FreeBytes())
	}
	o.Deleted = func(topic uint16) bool { return n.dropped[topic] }
	n.d.OnStep(func(op *ring.Op) {
		m := n.reopen(n.d.Crash(nil), o)
		if len(m.rec.Quarantined) > 0 || m.rec.LastSequences[p2] > 0 {
			t.Fatalf("before operation %d: quarantined %v, %d records of the topic", op.Kind, m.rec.Quarantined, m.rec.LastSequences[p2])
		}
		m.checkWithUnwritten()
		m.release()
		m.kill()
	})
	n.drop(2)
	n.settle()
	n.d.OnStep(nil)
	n.now += shortageRetryInterval
	n.settle()
	if n.s.Written() != n.j.Flushed() {
		t.Fatalf("round %d of %d is written", n.s.Written(), n.j.Flushed())
	}
	n.check()
	n.sweep()
	n.close()
	n = n.reopen(n.d, o)
	n.check()
	n.close()
}

// TestStore_DeletedWithoutSpaceStaysDeleted: that a topic was deleted is in the journal only, as its metadata waits for
// space too, and so are records of the topic before. A kill at any moment must not have a start miss the files that
// went.
func TestStore_DeletedWithoutSpaceStaysDeleted(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Store.DirectBytes = -1
	o.Deleted = func(uint16) bool { return false }
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	for range 10 {
		n.publish(9000, p2)
	}
	n.sweep()
	fillUp(n.d)
	n.publish(3000, p0, p1, p2)
	n.now += DefaultWriteOutEvery
	n.settle()
	steps := 0
	n.d.OnStep(func(op *ring.Op) {
		steps++
		m := n.reopen(n.d.Crash(nil), o)
		if len(m.rec.Quarantined) > 0 {
			t.Fatalf("before operation %d, %s: quarantined %v", op.Kind, op.Path, m.rec.Quarantined)
		}
		m.release()
		m.kill()
	})
	n.drop(2)
	n.settle()
	n.d.SetCapacity(0)
	n.now += shortageRetryInterval
	n.settle()
	n.sweep()
	n.d.OnStep(nil)
	for _, p := range n.d.Paths() {
		if strings.Contains(p, format.DeletedPrefix) {
			t.Errorf("%s is left", p)
		}
	}
	n.check()
	n.close()
	if steps < 20 {
		t.Errorf("%d steps were tried", steps)
	}
}

// TestStore_DeletingATopicFreesAFullDisk: whatever a deleted topic's records wait for on a full disk, its files go, and
// nobody else has to free space for that.
func TestStore_DeletingATopicFreesAFullDisk(t *testing.T) {
	const large = 1 << 20 // fills a write buffer
	for _, c := range []struct {
		name    string
		publish func(n *node)
		fault   simdisk.Fault
	}{
		{"its turn", func(n *node) {
			for range writeBufferCount + 1 {
				n.publish(large, p0)
			}
			n.publish(100, p2)
		}, simdisk.Fault{}},
		{"a write buffer", func(n *node) {
			for range writeBufferCount + 1 {
				n.publish(large, p2)
			}
		}, simdisk.Fault{}},
		{"a new file", func(n *node) {
			for range 6 {
				n.publish(large, p2)
			}
		}, simdisk.Fault{Kind: ring.Open, Path: "*.mqs", Err: syscall.ENOSPC}},
		{"its directory's new name", func(n *node) { n.publish(100, p2) }, simdisk.Fault{Kind: ring.Rename, Count: 2, Err: syscall.EDQUOT}},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := smallStore(waltest.Pool(t))
			o.Journal.FileBytes, o.Store.SegmentMaxBytes, o.Store.DirectBytes = 16<<20, 6*large, -1
			n := openNode(t, simdisk.New(simdisk.Options{}), o)
			n.publish(100, p0, p2)
			for range 6 {
				n.publish(large, p2)
			}
			n.sweep()
			fillUp(n.d)
			before := n.d.Used()
			if c.fault.Kind != 0 {
				defer n.d.Inject(c.fault)()
			}
			c.publish(n)
			n.s.RequestSweep()
			for range 3 {
				n.now += shortageRetryInterval
				n.settle()
			}
			if !n.s.spaceWaiters.diskFull && c.fault.Kind != ring.Rename {
				t.Fatal("nothing waits for space")
			}
			n.drop(2)
			for range 5 {
				n.settle()
				n.now += shortageRetryInterval
			}
			if freed := before - n.d.Used(); freed < large || n.s.Err() != nil {
				t.Errorf("%d bytes are free, %d deletions are under way, %v", freed, len(n.s.drops.list), n.s.Err())
			}
			n.sweep()
			n.check()
			n.close()
		})
	}
}

// A start on a full disk removes a deleted topic's files during the recovery, to make room. The marker directory must
// stay while the journal has records of the topic, or the next start takes their missing predecessors for corruption.
func TestOpen_FullDiskKeepsADeletedTopicsMarker(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.publish(100, p0, p2)
	n.sweep()
	for range 8 {
		n.publish(5000, p0)
	}
	n.publish(100, p2)
	n.dropped[p2.Topic] = true
	n.d.Hold(func(op *ring.Op) bool { return op.Kind != ring.Rename && op.Kind != ring.SyncDir })
	n.s.DropTopic(p2.Topic)
	for n.s.Step(n.now); n.d.Poll() > 0; n.s.Step(n.now) {
	}
	n.kill()

	full := n.d.Clone()
	fillUp(full)
	n = n.reopen(full, o)
	killed := full.Clone()
	n.release()
	n.close()

	killed.SetCapacity(0)
	n = n.reopen(killed, o)
	if len(n.rec.Quarantined) > 0 {
		t.Errorf("quarantined: %+v", n.rec.Quarantined)
	}
	n.settle()
	n.check()
	n.close()
}
