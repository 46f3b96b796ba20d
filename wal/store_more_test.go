package wal

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func TestStore_DropTopicRemovesItsFilesAndNothingElse(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Store.SliceFiles = 2
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	other := StreamID{Kind: Messages, Topic: 2, Partition: 9}
	for i := range 12 {
		n.publish(5000, p0, p2, other)
		if i == 5 {
			n.sweep()
		}
	}
	free := n.d.Used()
	n.s.DropTopic(2)
	n.dropped[2] = true
	n.publish(100, p0, p2) // a record that was on its way
	n.settle()
	if c, err := n.read(ReadRequest{Stream: p2, From: 1}); c != nil || err != nil {
		t.Errorf("a deleted topic was read: %v, %v", c, err)
	}
	if _, _, ok := n.s.Bounds(p2); ok {
		t.Error("a deleted topic has bounds")
	}
	n.settle()
	for _, p := range n.d.Paths() {
		if strings.Contains(p, "topics/2/") || strings.Contains(p, format.DeletedPrefix) {
			t.Errorf("%s is still there", p)
		}
	}
	if used := n.d.Used(); used >= free {
		t.Errorf("%d bytes are used, %d were before", used, free)
	}
	n.check()
	n.close()
	n = n.reopen(n.d, o)
	if _, ok := n.rec.LastSequences[p2]; ok {
		t.Error("the topic is back")
	}
	n.check()
	n.close()
}

// TestStore_KnowsATopicThatWasDeletedElsewhere: records from before a deletion come after the snapshot that records it.
// They leave no file behind.
func TestStore_KnowsATopicThatWasDeletedElsewhere(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.s.KnowDeleted(2)
	n.dropped[2] = true
	n.publish(100, p0, p2)
	n.settle()
	n.sweep()
	if err := n.s.Err(); err != nil {
		t.Fatal(err)
	}
	for _, p := range n.d.Paths() {
		if strings.Contains(p, "topics/2/") {
			t.Errorf("%s is there", p)
		}
	}
	n.check()
	n.close()
}

// TestStore_DeletionGoesOnAfterARestart cuts the power between the renaming and the removal.
func TestStore_DeletionGoesOnAfterARestart(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	for range 6 {
		n.publish(5000, p0, p2)
	}
	n.sweep()
	n.publish(100, p2) // still in the journal after the restart
	n.dropped[2] = true
	n.s.DropTopic(2)
	n.d.Hold(func(op *ring.Op) bool { return op.Kind == ring.Remove })
	for range 10_000 {
		n.s.Step(n.now)
		if n.d.Poll() == 0 {
			break
		}
	}
	n.kill()
	n = n.reopen(n.d.Clone(), o)
	if len(n.rec.Quarantined) > 0 {
		t.Errorf("quarantined: %+v", n.rec.Quarantined)
	}
	if _, ok := n.rec.LastSequences[p2]; ok {
		t.Error("the topic is back")
	}
	n.settle()
	for _, p := range n.d.Paths() {
		if strings.Contains(p, "topics/2/") || strings.Contains(p, format.DeletedPrefix) {
			t.Errorf("%s is still there", p)
		}
	}
	n.check()
	n.close()
}

// TestStore_WritesOutAndSweepsOnItsOwn lets only time pass.
func TestStore_WritesOutAndSweepsOnItsOwn(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.settle()
	written, durable := RoundNumber(0), RoundNumber(0)
	n.s.OnWritten(func(r RoundNumber) { written = r })
	n.s.OnDurable(func(r RoundNumber) { durable = r })
	n.publish(100, p0)
	n.settle()
	if written >= n.j.Flushed() || n.s.PendingBytes() == 0 {
		t.Fatalf("round %d is written at once, %d bytes pending", written, n.s.PendingBytes())
	}
	for range 100 {
		next := n.s.Step(n.now)
		if next == Never || next <= n.now || written >= n.j.Flushed() {
			break
		}
		n.now = next
		n.settle()
	}
	if written != n.j.Flushed() || n.s.Written() != written || n.now > DefaultWriteOutEvery+freeSpaceCheckInterval || n.s.PendingBytes() != 0 {
		t.Fatalf("round %d of %d is written after %v", written, n.j.Flushed(), n.now)
	}
	for range 1000 {
		next := n.s.Step(n.now)
		if durable == n.j.Flushed() || next == Never {
			break
		}
		n.now = max(next, n.now)
		n.settle()
	}
	if durable != n.j.Flushed() || n.now > DefaultSweepEvery+time.Second {
		t.Fatalf("round %d of %d is durable after %v", durable, n.j.Flushed(), n.now)
	}
	n.close()
}

// TestStore_BoundsDirtyBytes publishes a lot without ever letting the store's flushes through at once.
func TestStore_BoundsDirtyBytes(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Store.MaxDirtyBytes, o.Store.WriteOutBytes = 200<<10, 20<<10
	o.Journal.FileBytes, o.Journal.MinFiles, o.Journal.MaxFiles = 1<<20, 8, 8
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.d.Hold(func(op *ring.Op) bool { return op.Kind == ring.Sync })
	for range 100 {
		n.publish(9000, p0, p1)
		for n.s.Step(n.now); n.d.Poll() > 0; n.s.Step(n.now) {
		}
		if n.s.files.dirtyBytes > o.Store.MaxDirtyBytes+2*o.Store.WriteOutBytes {
			t.Fatalf("%d dirty bytes", n.s.files.dirtyBytes)
		}
	}
	if n.s.PendingBytes() == 0 {
		t.Error("nothing is held back")
	}
	n.d.Hold(nil)
	n.settle()
	n.sweep()
	n.check()
	n.close()
}

// TestOpen_CostDoesNotGrowWithWhatIsStored counts what a start asks of the disk with little and with much below the
// checkpoint.
func TestOpen_CostDoesNotGrowWithWhatIsStored(t *testing.T) {
	cost := func(records int) (ops, bytes int) {
		o := smallStore(waltest.Pool(t))
		n := filled(t, o, records, 3000)
		n.publish(100, p0, le)
		n.kill()
		d := n.d.Clone()
		d.OnStep(func(op *ring.Op) {
			ops++
			bytes += len(op.Buf)
		})
		n = n.reopen(d, o)
		d.OnStep(nil)
		if got := int(n.rec.LastSequences[p0]); got != records+1 {
			t.Errorf("%d records, expected %d", got, records+1)
		}
		n.settle()
		n.close()
		return ops, bytes
	}
	littleOps, littleBytes := cost(40)
	muchOps, muchBytes := cost(1000)
	if muchOps > littleOps+8 || muchBytes > littleBytes+32<<10 {
		t.Errorf("a start with 25 times the data takes %d operations and %d bytes, not %d and %d",
			muchOps, muchBytes, littleOps, littleBytes)
	}
}

// TestOpen_ReplaysALongJournalInLittleMemory replays more than the buffer pool could hold.
func TestOpen_ReplaysALongJournalInLittleMemory(t *testing.T) {
	pool := ring.NewPool(26 << 20)
	o := smallStore(pool)
	o.Store.SegmentMaxBytes, o.Store.SweepEvery = 8<<20, time.Hour
	o.Journal.FileBytes, o.Journal.MaxFiles, o.Journal.MaxRoundBytes = 8<<20, 8, 1<<20
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	sent := 0
	for sent < 36<<20 {
		n.publish(400<<10, p0, p1)
		sent += 800 << 10
		n.now += DefaultWriteOutEvery
		n.settle()
	}
	n.kill()
	d := n.d.Clone()
	// No checkpoint was ever written: all of it comes from the journal.
	d.RemoveFile(tableTestPath)
	n = n.reopen(d, o)
	if n.rec.Bytes < int64(sent) {
		t.Errorf("replayed %d of %d bytes", n.rec.Bytes, sent)
	}
	if n.s.PendingBytes() > replayWritebackBytes {
		t.Errorf("%d bytes are pending", n.s.PendingBytes())
	}
	n.settle()
	n.check()
	n.close()
}

// TestStoreAdd_AllocatesNothing adds rounds of many records and writes them out.
func TestStoreAdd_AllocatesNothing(t *testing.T) {
	pool := ring.NewPool(256 << 20)
	o := smallStore(pool)
	o.Store.SegmentMaxBytes = 1 << 30
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.settle()
	const perRound = 50
	streams := []StreamID{p0, p1, p2}
	number, seq := n.j.Flushed(), Sequence(0)
	rounds := make([]*Round, 0, 600)
	for range cap(rounds) {
		number++
		var runs []TestRun
		for _, id := range streams {
			run := TestRun{Stream: id}
			for i := range Sequence(perRound) {
				run.Records = append(run.Records, testRecord(id, seq+1+i, 20))
			}
			runs = append(runs, run)
		}
		seq += perRound
		rounds = append(rounds, NewTestRound(pool, 1, number, runs...))
	}
	next := 0
	work := func() {
		if err := n.s.Add(rounds[next]); err != nil {
			t.Fatal(err)
		}
		next++
	}
	for range 200 {
		work()
	}
	if allocs := testing.AllocsPerRun(200, work); allocs > 0.1 {
		t.Errorf("%.2f allocations per round of %d records", allocs, perRound*len(streams))
	}
	for next < len(rounds) {
		work()
	}
	n.now += DefaultWriteOutEvery
	n.settle()
	if got := n.mustReadAll(p0, ""); len(got) != int(seq) {
		t.Errorf("%d records of %d", len(got), seq)
	}
	n.kill()
}

func TestStoreOptions_EveryProblemIsReported(t *testing.T) {
	_, err := newStore(StoreOptions{Journal: -1, SegmentMaxBytes: 1, MaxOpenFiles: 1, SliceFiles: -1}, nil)
	if err == nil {
		t.Fatal("accepted")
	}
	for _, part := range []string{"directory", "pool", "journal -1", "segment size", "open files", "negative"} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%q is missing in: %v", part, err)
		}
	}
	for _, size := range []int64{format.MaxSegmentBytes + 1, 4096} {
		if _, err := newStore(StoreOptions{Dir: "d", Pool: ring.NewPool(64 << 20), SegmentMaxBytes: size}, nil); err == nil {
			t.Errorf("segments of %d bytes were accepted", size)
		}
	}
}

// TestStore_KeepsFewFilesOpen has more partitions than descriptors.
func TestStore_KeepsFewFilesOpen(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Store.MaxOpenFiles = maxWritebackStreams + maxConcurrentReads + maxSweepFlushes
	o.Journal.FileBytes, o.Journal.MaxRoundBytes = 1<<20, 512<<10
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	var ids []StreamID
	for p := range uint16(200) {
		ids = append(ids, StreamID{Kind: Messages, Topic: 3, Partition: p})
	}
	for range 3 {
		n.publish(100, ids...)
		n.sweep()
	}
	if n.s.files.openCount > o.Store.MaxOpenFiles {
		t.Errorf("%d files are open", n.s.files.openCount)
	}
	n.check()
	n.close()
	n = n.reopen(n.d, o)
	n.check()
	n.close()
}

// TestStore_SnapshotsSupersedeEachOther saves faster than the disk publishes.
func TestStore_SnapshotsSupersedeEachOther(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.settle()
	for i := range 20 {
		n.publish(10, le, md)
		n.s.SaveSnapshot(SnapshotMetadata, uint64(len(n.acked[md])), Epoch(1), fmt.Appendf(nil, "metadata %d", i))
		n.s.SaveSnapshot(SnapshotCursors, uint64(len(n.acked[le])), Epoch(1), fmt.Appendf(nil, "cursors %d", i))
	}
	n.settle()
	snapshots := 0
	for _, p := range n.d.Paths() {
		if strings.Contains(p, format.SnapshotPrefix) && strings.HasSuffix(p, format.SnapshotSuffix) {
			snapshots++
		}
	}
	if snapshots != 2 {
		t.Errorf("%d metadata snapshots, expected the newest and the one before", snapshots)
	}
	n.close()
	n = n.reopen(n.d, o)
	if got := n.h.snapshots[SnapshotMetadata]; got != "metadata 19" || n.h.positions[SnapshotMetadata] != 20 {
		t.Errorf("metadata snapshot %q at %d", got, n.h.positions[SnapshotMetadata])
	}
	if got := n.h.snapshots[SnapshotCursors]; got != "cursors 19" || len(n.h.records[le]) != 0 {
		t.Errorf("cursor checkpoint %q, %d records above it", got, len(n.h.records[le]))
	}
	n.close()
}

// TestStore_LargeWritesGoPastThePageCache mixes small and large writeback passes, whose blocks meet at every offset.
func TestStore_LargeWritesGoPastThePageCache(t *testing.T) {
	for _, limit := range []int64{16 << 10, -1} {
		o := smallStore(waltest.Pool(t))
		o.Store.DirectBytes, o.Store.SegmentMaxBytes = limit, 4<<20
		o.Journal.FileBytes, o.Journal.MinFiles, o.Journal.MaxRoundBytes = 1<<20, 4, 512<<10
		n := openNode(t, simdisk.New(simdisk.Options{Seed: 3}), o)
		for i := range 30 {
			n.publish(1+i*37, p0)
			if i%3 != 0 {
				n.publish(60_000+i*111, p0)
			}
			n.now += DefaultWriteOutEvery
			n.settle()
		}
		if open := n.s.streams.get(p0).active.directFD >= 0; open != (limit > 0) {
			t.Errorf("with a limit of %d bytes the direct descriptor is open: %v", limit, open)
		}
		n.sweep()
		n.check()
		n.kill()
		n = n.reopen(n.d.Crash(nil), o)
		n.check()
		n.close()
	}
}

// However much waits, one step copies no more than a write buffer's worth or two: the commit path wants the processor,
// too.
func TestStore_WorksInSmallSteps(t *testing.T) {
	d := simdisk.New(simdisk.Options{})
	o := smallStore(waltest.Pool(t))
	o.Journal.FileBytes, o.Store.SegmentMaxBytes = 16<<20, 64<<20
	n := openNode(t, d, o)
	const messages, size = 24, 256 << 10
	for range messages {
		n.publish(size, p0, p1)
	}
	n.s.RequestSweep()
	steps := 0
	for n.s.PendingBytes() > 0 {
		before := n.s.PendingBytes()
		next := n.s.Step(n.now)
		switch {
		case d.InFlight() > 0:
			if err := d.WaitOne(); err != nil {
				t.Fatal(err)
			}
		case next > n.now+DefaultWriteOutEvery:
			t.Fatalf("%d bytes wait for a step that isn't due before %v", n.s.PendingBytes(), next)
		default:
			n.now = next
		}
		// With what goes on when a buffer becomes free.
		if copied := before - n.s.PendingBytes(); copied > 2<<20 {
			t.Fatalf("a step copied %d bytes", copied)
		} else if copied > 0 {
			steps++
		}
	}
	if steps < messages*size>>20 {
		t.Errorf("%d steps", steps)
	}
	n.settle()
	n.check()
	n.close()
}

// TestStore_SpreadsWriteOutsOverTime publishes 16 MiB in a second, and looks at when they are written to their segment.
func TestStore_SpreadsWriteOutsOverTime(t *testing.T) {
	for _, c := range []struct {
		name       string
		hurry      bool
		begun, end time.Duration // of the write-out, from when it is due
	}{
		{"nobody waits", false, 700 * time.Millisecond, 900 * time.Millisecond},
		{"the journal is full", true, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := simdisk.New(simdisk.Options{})
			o := smallStore(waltest.Pool(t))
			o.Journal.FileBytes, o.Store.SegmentMaxBytes, o.Store.DirectBytes = 32<<20, 64<<20, 1<<20
			n := openNode(t, d, o)
			const messages, size = 64, 256 << 10
			for range messages {
				n.publish(size, p0)
				n.s.Step(n.now)
				n.now += DefaultWriteOutEvery / messages
			}
			if n.s.PendingBytes() < messages*size {
				t.Fatalf("%d bytes are pending before a write-out is due", n.s.PendingBytes())
			}
			if c.hurry {
				n.s.Hurry()
			}
			due := n.now
			for n.s.PendingBytes() > 0 {
				before := n.s.PendingBytes()
				n.s.Step(n.now)
				for d.InFlight() > 0 {
					if err := d.WaitOne(); err != nil {
						t.Fatal(err)
					}
				}
				if written := before - n.s.PendingBytes(); !c.hurry && written > 4*minWritePieceBytes {
					t.Fatalf("%d bytes were written at once", written)
				}
				if next := n.s.Step(n.now); n.s.PendingBytes() > 0 {
					n.now = next
				}
			}
			if took := n.now - due; took < c.begun || took > c.end {
				t.Errorf("it took %v, not %v to %v", took, c.begun, c.end)
			}
			n.settle()
			n.check()
			n.close()
		})
	}
}

// TestStore_WritesOutAsMuchAsIsPublished: publishers become ten times slower as soon as a writeback pass begins,
// because of it as it may be. It doesn't go on at the pace that they had before.
func TestStore_WritesOutAsMuchAsIsPublished(t *testing.T) {
	d := simdisk.New(simdisk.Options{})
	o := smallStore(waltest.Pool(t))
	o.Journal.FileBytes, o.Store.SegmentMaxBytes, o.Store.DirectBytes, o.Store.WriteOutBytes = 32<<20, 64<<20, 1<<20, 8<<20
	n := openNode(t, d, o)
	const size = 256 << 10
	work := func() {
		for n.s.Step(n.now) <= n.now || d.InFlight() > 0 {
			if d.InFlight() > 0 {
				if err := d.WaitOne(); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	for !n.s.writer.pass.active {
		n.publish(size, p0)
		n.s.Step(n.now)
		n.now += 2 * time.Millisecond
	}
	work()
	published := 0
	for first := n.s.writer.pass.upTo; n.s.writer.pass.active && n.s.writer.pass.upTo == first; published += size {
		n.publish(size, p0)
		before := n.s.PendingBytes()
		work()
		for range 20 {
			n.now += time.Millisecond
			work()
		}
		if wrote := before - n.s.PendingBytes(); wrote > 4*size {
			t.Fatalf("%d bytes were written while %d were published", wrote, size)
		}
	}
	if published < 4<<20 || published > 10<<20 {
		t.Errorf("%d bytes were published while 8 MiB were written", published)
	}
	n.sweep()
	n.check()
	n.close()
}

// until lets the store work, and time pass, until done says so, and returns how long that took.
func (n *node) until(done func() bool) time.Duration {
	n.t.Helper()
	from := n.now
	for !done() {
		if n.step() {
			continue
		}
		n.now = max(n.now, n.s.Step(n.now))
		if n.now > from+time.Hour {
			n.t.Fatal("it takes more than an hour")
		}
	}
	return n.now - from
}

// TestStore_ManyPartitionsAreWrittenInTime: what is written is mostly headers and pads, which are no reason to take
// longer.
func TestStore_ManyPartitionsAreWrittenInTime(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Journal.FileBytes = 16 << 20
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.settle()
	streams := make([]StreamID, 300)
	for i := range streams {
		streams[i] = StreamID{Kind: Messages, Topic: 1, Partition: uint16(i)}
	}
	for range 2 { // in new files, then in those that are there
		n.publish(100, streams...)
		n.until(func() bool { return n.s.writer.pass.active }) // TestDeferral_EndsWhenCommitsStop bounds this wait
		if took := n.until(func() bool { return n.s.Written() == n.j.Flushed() }); took > DefaultWriteOutEvery {
			t.Errorf("a write-out of %d bytes took %v", 100*len(streams), took)
		}
		n.now += 2 * DefaultWriteOutEvery
		n.s.RequestSweep()
		if took := n.until(func() bool { return n.s.Durable() == n.j.Flushed() }); took > DefaultWriteOutEvery {
			t.Errorf("a sweep of what was written before took %v", took)
		}
	}
	n.check()
	n.close()
}

// TestStore_AWriteOutEndsWhateverIsPublishedMeanwhile has a partition get more than before from a writeback pass's
// begin on: what isn't known to be written stays in memory and in the journal.
func TestStore_AWriteOutEndsWhateverIsPublishedMeanwhile(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Journal.FileBytes, o.Journal.MinFiles, o.Journal.MaxFiles = 16<<20, 4, 4
	o.Store.SegmentMaxBytes, o.Store.DirectBytes = 64<<20, 1<<20
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.settle()
	const every = 10 * time.Millisecond
	var written []time.Duration
	n.s.OnWritten(func(RoundNumber) { written = append(written, n.now) })
	for at := time.Duration(0); at < 6*time.Second; at += every {
		size := 20 << 10
		if at >= DefaultWriteOutEvery {
			size = 60 << 10 // 6 MB in a second
		}
		n.publish(size, p0)
		for n.now < at+every {
			if !n.step() {
				n.now = max(n.now, min(n.s.Step(n.now), at+every))
			}
		}
	}
	last := time.Duration(0)
	for _, at := range append(written, 6*time.Second) {
		if at-last > 3*DefaultWriteOutEvery {
			t.Errorf("nothing is known to be written from %v to %v", last, at)
		}
		last = at
	}
	n.sweep()
	n.check()
	n.close()
}

// TestStore_AWriteOutEndsHoweverMuchComes has a partition that is published to faster than it is written out.
func TestStore_AWriteOutEndsHoweverMuchComes(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	o.Journal.FileBytes, o.Store.SegmentMaxBytes = 32<<20, 64<<20
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	const size = 300 << 10
	written := RoundNumber(0)
	n.s.OnWritten(func(upTo RoundNumber) { written = upTo })
	n.publish(size, p0)
	n.now += DefaultWriteOutEvery
	for range 60 {
		n.s.Step(n.now)
		n.publish(size, p0) // a piece is written meanwhile
		n.now += 20 * time.Millisecond
	}
	if written == 0 {
		t.Errorf("the write-out goes on: %d bytes are pending", n.s.PendingBytes())
	}
	n.sweep()
	n.check()
	n.close()
}
