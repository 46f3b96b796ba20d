package journal

import (
	"encoding/hex"
	"errors"
	"path"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func TestJournal_RecoversWhatWasFlushed(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	j, rec, _ := openJournal(t, d, smallJournal(pool), 0)
	if !rec.Created || j.Epoch() != 1 || j.NextRound() != 2 {
		t.Fatalf("a new journal: %+v, epoch %d, next round %d", rec, j.Epoch(), j.NextRound())
	}
	w := newWriter(t, d, j)
	for range 5 {
		w.round(100, testStreams...)
	}
	w.close()
	if !slices.Equal(w.sealed, w.flushed) || len(w.flushed) != 20 {
		t.Fatalf("flushed %v\nsealed %v", w.flushed, w.sealed)
	}
	j, rec, list := openJournal(t, d.Crash(nil), smallJournal(pool), 0)
	if !slices.Equal(list, w.flushed) {
		t.Fatalf("recovered %v\nflushed %v", list, w.flushed)
	}
	if rec.Created || rec.Epoch != 1 || rec.Last != 6 || rec.Oldest != 1 || rec.Torn != nil || rec.MarkLost || j.Epoch() != 2 || j.NextRound() != 8 {
		t.Fatalf("recovery %+v, epoch %d, next round %d", rec, j.Epoch(), j.NextRound())
	}
	j.releaseMemory()
}

func TestJournal_ConsecutiveRecordsShareAnEntry(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	j, _, _ := openJournal(t, d, smallJournal(pool), 0)
	var entries []format.Entry
	j.OnFlushed(func(r *Round, err error) {
		entries = slices.Clone(r.Entries)
		r.Release()
	})
	a, b := testStreams[0], testStreams[1]
	for _, x := range []struct {
		s   format.StreamID
		seq format.Sequence
	}{{a, 1}, {a, 2}, {a, 3}, {b, 1}, {a, 4}, {a, 6}} {
		if err := j.Append(x.s, &format.Record{Sequence: x.seq}); err != nil {
			t.Fatal(err)
		}
	}
	if records, bytes := j.Gathered(); records != 6 || bytes != RoundHeaderLen+4*entryHeaderLen+6*format.RecordHeaderLen {
		t.Errorf("gathered %d records, %d bytes", records, bytes)
	}
	j.Seal()
	d.Poll()
	if len(entries) != 4 || entries[0].Count != 3 || entries[0].Last() != 3 || entries[2].First != 4 || entries[3].First != 6 {
		t.Errorf("entries %+v", entries)
	}
	j.releaseMemory()
}

func TestJournal_RoundsCountInOrderWhateverTheDeviceDoes(t *testing.T) {
	pool := waltest.Pool(t)
	for seed := uint64(1); seed < 20; seed++ {
		d := simdisk.New(simdisk.Options{Seed: seed})
		opts := smallJournal(pool)
		opts.MaxInFlight = 4
		j, _, _ := openJournal(t, d, opts, 0)
		w := newWriter(t, d, j)
		for range 4 {
			for j.InFlight() < 4 {
				if err := w.append(testStreams[0], 10); err != nil {
					t.Fatal(err)
				}
				j.Seal()
			}
			if err := w.append(testStreams[1], 10); err != nil {
				t.Fatal(err)
			}
			if j.CanSeal() || j.Seal() != 0 {
				t.Fatal("a fifth round was sealed")
			}
			d.Poll()
			j.Seal()
		}
		d.Poll()
		if !slices.Equal(w.flushed, w.sealed) {
			t.Fatalf("seed %d: flushed %v", seed, w.flushed)
		}
		w.close()
	}
}

// Rounds that wait for the device together take one write and one flush, and count in their order. A round that lies
// elsewhere takes another.
func TestJournal_CoupledRoundsAreOneWrite(t *testing.T) {
	d := simdisk.New(simdisk.Options{})
	opts := smallJournal(waltest.Pool(t))
	opts.FileBytes, opts.MaxFiles = 64<<10, 3
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	var writes []int
	d.OnStep(func(op *ring.Op) {
		if op.Kind == ring.WriteSync {
			writes = append(writes, len(op.Buf))
		}
	})
	couple := func(sizes ...int) {
		t.Helper()
		writes = nil
		j.Couple()
		for _, n := range sizes {
			if err := w.append(testStreams[0], n); err != nil {
				t.Fatal(err)
			}
			if j.Seal() == 0 {
				t.Fatal("a round was not sealed")
			}
		}
		if d.InFlight() > 0 {
			t.Error("something is at the device before Uncouple")
		}
		j.Uncouple()
		for j.InFlight() > 0 {
			if err := d.WaitOne(); err != nil {
				t.Fatal(err)
			}
		}
	}
	couple(10, 5000, 10)
	if !slices.Equal(writes, []int{4 * ring.BlockSize}) {
		t.Errorf("three rounds were written as %v bytes", writes)
	}
	couple(10)
	if !slices.Equal(writes, []int{ring.BlockSize}) {
		t.Errorf("one round was written as %v bytes", writes)
	}
	for range 8 { // over the end of a file, and of the memory
		couple(3000)
		j.Trim(j.Flushed())
	}
	if !slices.Equal(w.flushed, w.sealed) || len(w.failed) > 0 {
		t.Errorf("flushed %v, failed %v", w.flushed, w.failed)
	}
	w.close()
}

func TestJournal_FullLeavesTheReserveToLedgerAndMetadata(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	opts := smallJournal(pool)
	opts.MaxFiles = 2
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	fill := func(s format.StreamID) {
		t.Helper()
		for {
			err := w.append(s, 3000)
			if errors.Is(err, format.ErrJournalFull) {
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			w.round(0)
		}
	}
	fill(testStreams[0])
	used, capacity := j.Usage()
	if capacity != 2*60<<10 || capacity-used < capacity/4 || capacity-used > capacity/4+4096 {
		t.Fatalf("messages filled %d of %d bytes", used, capacity)
	}
	fill(testStreams[2])
	if used, capacity = j.Usage(); capacity-used != ring.BlockSize {
		t.Fatalf("the ledger filled %d of %d bytes, which doesn't leave one block", used, capacity)
	}
	if err := w.append(testStreams[3], 10); !errors.Is(err, format.ErrJournalFull) {
		t.Fatalf("append to a journal with one free block: %v", err)
	}
	// It opens: on a full disk, and after that in a file that is made for the START round.
	d2 := d.Crash(nil)
	d2.Inject(simdisk.Fault{Kind: ring.Allocate, Err: syscall.ENOSPC})
	for range 2 {
		j2, rec, list := openJournal(t, d2, opts, 0)
		if !slices.Equal(list, w.flushed) || rec.Last < j.Flushed() {
			t.Fatalf("recovered up to %d, flushed %d", rec.Last, j.Flushed())
		}
		j2.releaseMemory()
		d2 = d2.Crash(nil) // and without the fault
	}
	// Trimming up to the newest round keeps the file that has it.
	j.Trim(j.Flushed())
	if used, _ := j.Usage(); used != 60<<10-ring.BlockSize {
		t.Fatalf("%d bytes are used after everything was trimmed, want one file but for the free block", used)
	}
	w.round(10, testStreams...) // into the free block
	j.Trim(j.Flushed())
	w.round(10, testStreams...)
	if used, _ := j.Usage(); used != 4096 {
		t.Fatalf("%d bytes are used, want one round", used)
	}
	w.close()
}

// TestJournal_NewestDurableRoundIsNeverOverwritten: its file must stay while only rounds in flight follow.
func TestJournal_NewestDurableRoundIsNeverOverwritten(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	opts := smallJournal(pool)
	opts.FileBytes, opts.MaxRoundBytes, opts.MaxFiles, opts.MaxInFlight = 16<<10, 12<<10, 2, 4
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	ledger := testStreams[2]
	w.round(7000, ledger) // fills the first file
	d.Hold(func(op *ring.Op) bool { return op.Kind == ring.WriteSync })
	if err := w.append(ledger, 7000); err != nil { // fills the second, but for the block of a START round
		t.Fatal(err)
	}
	j.Seal()
	j.Trim(j.Flushed())
	if err := w.append(ledger, 10); !errors.Is(err, format.ErrJournalFull) {
		t.Fatalf("append while the newest durable round is in the only other file: %v", err)
	}
	d.Hold(nil)
	d.Poll()
	if err := w.append(ledger, 10); err != nil {
		t.Fatalf("append after the round behind it was flushed: %v", err)
	}
	w.close()
}

func TestJournal_RefusesWhatDoesNotFitARound(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	j, _, _ := openJournal(t, d, smallJournal(pool), 0)
	w := newWriter(t, d, j)
	if err := w.append(testStreams[0], format.MaxValueLen+1); !errors.Is(err, ErrRecordTooLarge) {
		t.Errorf("a value beyond the format's limit: %v", err)
	}
	// Larger than MaxRoundBytes by itself: a round of its own.
	if err := w.append(testStreams[0], 40<<10); err != nil {
		t.Fatal(err)
	}
	if err := w.append(testStreams[0], 1); !errors.Is(err, format.ErrRoundFull) {
		t.Errorf("a record behind one that is larger than a round: %v", err)
	}
	w.round(0)
	if err := w.append(testStreams[0], 10); err != nil {
		t.Fatal(err)
	}
	if err := w.append(testStreams[0], 16<<10); !errors.Is(err, format.ErrRoundFull) {
		t.Errorf("a record that makes the round too large: %v", err)
	}
	w.round(0)
	w.close()
	j, _, list := openJournal(t, d, smallJournal(pool), 0)
	if !slices.Equal(list, w.sealed) {
		t.Error("recovered something else")
	}
	j.releaseMemory()
}

func TestJournal_TakesARecordThatNoFileHolds(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	opts := smallJournal(pool)
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	w.round(10, testStreams[0])
	onceThereIsRoom(t, d, j, func() error { return w.append(testStreams[0], 3*int(opts.FileBytes)) })
	w.round(0)
	w.round(10, testStreams[0])
	w.close()
	j, _, list := openJournal(t, d.Crash(nil), opts, 0)
	if !slices.Equal(list, w.flushed) || len(list) != 3 {
		t.Error("recovered something else")
	}
	j.releaseMemory()
}

// One read that returns wrong bytes must not lose a round.
func TestRecoverJournal_OneWrongReadCutsNothingOff(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	opts := smallJournal(pool)
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	for range 10 { // into the second file
		w.round(5000, testStreams[0])
	}
	for skip, hit := 0, true; hit; skip++ {
		d2 := d.Crash(nil)
		hit = false
		d2.Inject(simdisk.Fault{Kind: ring.Read, Path: "*.mmj", Misdirect: 4 * ring.BlockSize, Skip: skip, Count: 1, Hit: func() { hit = true }})
		j2, _, list := openJournal(t, d2, opts, 0)
		if !slices.Equal(list, w.flushed) {
			t.Errorf("read %d is wrong: recovered %d of %d rounds", skip, len(list), len(w.flushed))
		}
		j2.releaseMemory()
	}
	j.releaseMemory()
}

func TestJournal_HoldsTheLargestValue(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{SectorBytes: 4096})
	opts := smallJournal(pool)
	opts.FileBytes, opts.MaxRoundBytes = 24<<20, 1<<20
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	w.round(10, testStreams[0])
	w.round(format.MaxValueLen, testStreams[0])
	w.round(10, testStreams[0])
	w.close()
	j, _, list := openJournal(t, d.Crash(nil), opts, 0)
	if !slices.Equal(list, w.flushed) || len(list) != 3 {
		t.Error("recovered something else")
	}
	j.releaseMemory()
}

func TestJournal_OutgrownArenaMovesTheRound(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{SectorBytes: 4096})
	opts := smallJournal(pool)
	opts.FileBytes, opts.MaxRoundBytes = 16<<20, 1<<20
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	for range 60 {
		for range 12 {
			if err := w.append(testStreams[0], 10000); err != nil {
				t.Fatal(err)
			}
		}
		w.round(0)
		if n := pool.InUse(); n > 2*arenaBytes+64<<10 {
			t.Fatalf("%d bytes in use though every round was released", n)
		}
	}
	w.close()
	j, _, list := openJournal(t, d, opts, 0)
	if !slices.Equal(list, w.flushed) {
		t.Error("recovered something else")
	}
	j.releaseMemory()
}

func TestJournal_PoolAtItsLimitRefusesTheAppend(t *testing.T) {
	pool := ring.NewPool(4 << 20)
	d := simdisk.New(simdisk.Options{})
	j, _, _ := openJournal(t, d, smallJournal(pool), 0)
	w := newWriter(t, d, j)
	j.dropArena()
	var held []*ring.Slab
	for s := pool.Get(4096); s != nil; s = pool.Get(4096) {
		held = append(held, s)
	}
	if err := w.append(testStreams[0], 10); !errors.Is(err, format.ErrNoMemory) {
		t.Fatalf("append without memory: %v", err)
	}
	for _, s := range held {
		s.Release()
	}
	w.round(10, testStreams[0])
	w.close()
	if n := pool.InUse(); n != 0 {
		t.Errorf("%d bytes of slabs were not released", n)
	}
}

func TestJournal_WriteErrorIsFinal(t *testing.T) {
	for _, errno := range []error{syscall.EIO, syscall.ENOSPC} {
		pool := waltest.Pool(t)
		d := simdisk.New(simdisk.Options{})
		opts := smallJournal(pool)
		opts.MaxInFlight = 4
		j, _, _ := openJournal(t, d, opts, 0)
		w := newWriter(t, d, j)
		w.round(10, testStreams[0])
		acked := slices.Clone(w.flushed)
		d.Inject(simdisk.Fault{Kind: ring.WriteSync, Skip: 1, Count: 1, Err: errno})
		for range 4 {
			if err := w.append(testStreams[0], 10); err != nil {
				t.Fatal(err)
			}
			j.Seal()
		}
		if err := w.append(testStreams[0], 10); err != nil {
			t.Fatal(err)
		}
		// They complete in any order; the one before the failed one still counts.
		d.Hold(func(op *ring.Op) bool { return op.Kind == ring.WriteSync && op.Off < j.writeOffset-3*4096 })
		d.Poll()
		var failed *format.FailedError
		if !errors.As(j.Err(), &failed) || !errors.Is(j.Err(), errno) || failed.Path != j.currentFile.path {
			t.Fatalf("Err() = %v", j.Err())
		}
		if len(w.flushed) != 1 || len(w.failed) != 0 {
			t.Fatalf("a round behind one in flight was answered: %v, %v", w.flushed, w.failed)
		}
		d.Hold(nil)
		d.Poll()
		if len(w.flushed) != 2 || len(w.failed) != 3 {
			t.Fatalf("%d rounds flushed, %d failed, want 2 and 3", len(w.flushed), len(w.failed))
		}
		for _, err := range w.failed {
			if !errors.Is(err, format.ErrFailed) || !errors.Is(err, errno) {
				t.Errorf("a round after the failed one got %v", err)
			}
		}
		if j.CanSeal() || j.Seal() != 0 || !errors.Is(w.append(testStreams[0], 1), format.ErrFailed) || j.Step(time.Hour) != Never {
			t.Error("a failed journal goes on")
		}
		if err := j.Close(d); !errors.Is(err, format.ErrFailed) {
			t.Errorf("Close of a failed journal: %v", err)
		}
		// A restart finds what was acknowledged, and perhaps more.
		j2, _, list := openJournal(t, d.Crash(nil), smallJournal(pool), 0)
		if len(list) < len(acked)+1 || !slices.Equal(list, w.sealed[:len(list)]) {
			t.Errorf("recovered %v", list)
		}
		j2.releaseMemory()
	}
}

func TestJournal_MarkIsWrittenWhenQuiet(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	j, _, _ := openJournal(t, d, smallJournal(pool), 0)
	w := newWriter(t, d, j)
	w.round(10, testStreams[0])
	if next := j.Step(time.Second); next != time.Second+markIdleDelay || d.InFlight() != 0 {
		t.Fatalf("Step at 1 s: next %v, %d in flight", next, d.InFlight())
	}
	w.round(10, testStreams[0])
	if next := j.Step(time.Second + 9*time.Millisecond); next != time.Second+19*time.Millisecond {
		t.Fatalf("Step after another round: next %v", next)
	}
	if err := w.append(testStreams[0], 10); err != nil {
		t.Fatal(err)
	}
	if next := j.Step(time.Second + 18*time.Millisecond); next != time.Second+28*time.Millisecond {
		t.Fatalf("Step while a round gathers: next %v", next)
	}
	w.round(0)
	if next := j.Step(time.Second + 28*time.Millisecond); next != time.Second+38*time.Millisecond {
		t.Fatalf("Step after that round: next %v", next)
	}
	if next := j.Step(time.Second + 38*time.Millisecond); next != Never || d.InFlight() != 1 || j.Idle() {
		t.Fatalf("Step after 10 ms of quiet: next %v, %d in flight", next, d.InFlight())
	}
	d.Poll()
	if next := j.Step(time.Minute); next != Never || d.InFlight() != 0 || !j.Idle() {
		t.Fatalf("Step after the mark was written: next %v, %d in flight", next, d.InFlight())
	}
	w.round(10, testStreams[0])
	d.Inject(simdisk.Fault{Kind: ring.WriteSync, Path: MarkName, Err: syscall.EIO})
	j.Step(time.Minute)
	j.Step(time.Minute + markIdleDelay)
	d.Poll()
	if !errors.Is(j.Err(), syscall.EIO) {
		t.Fatalf("Err() after the mark could not be written: %v", j.Err())
	}
	_ = j.Close(d)
}

func TestJournal_GrowsPastUncommittedRoundsOnlyOnRequest(t *testing.T) {
	for _, c := range []struct {
		requested, committed bool
		wantFiles            int
	}{{false, false, 2}, {true, true, 2}, {true, false, 3}} {
		d, opts := simdisk.New(simdisk.Options{}), smallJournal(waltest.Pool(t))
		opts.MaxFiles = 2
		j, _, _ := openJournal(t, d, opts, 0)
		w := newWriter(t, d, j)
		for j.admitRound(format.Messages, 4000) == nil {
			w.round(3000, testStreams[2])
		}
		if c.committed {
			j.SetCommitted(j.Flushed())
		}
		if c.requested {
			j.GrowPastUncommitted()
		}
		for j.Step(0); d.Poll() > 0; {
			j.Step(0)
		}
		if j.fileCount() != c.wantFiles {
			t.Errorf("%+v: the journal has %d files", c, j.fileCount())
		}
		w.close()
	}
}

func TestJournal_GrowsOnDemandAndSurvivesAFullDisk(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	opts := smallJournal(pool)
	opts.MaxFiles = 3
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	now := time.Duration(0)
	settle := func() time.Duration {
		for {
			next := j.Step(now)
			if d.Poll() == 0 {
				return next
			}
		}
	}
	for j.freeBytesForMessages() >= 120<<10/growThresholdDivisor {
		j.Step(now)
		if j.grower.maker != nil {
			t.Fatal("another file is made though there is room")
		}
		w.round(3000, testStreams[2])
	}
	j.HoldGrowth(true)
	settle()
	if j.grower.maker != nil || j.fileCount() != 2 {
		t.Fatal("another file is made though the journal was told not to grow")
	}
	j.HoldGrowth(false)
	d.SetCapacity(d.Used() + 10<<10)
	settle()
	now += markIdleDelay
	if next := settle(); next != growRetryDelay {
		t.Fatalf("after a failed attempt Step wants to be called at %v, not %v", next, growRetryDelay)
	}
	if j.Err() != nil {
		t.Fatalf("no space for a further file failed the journal: %v", j.Err())
	}
	if slices.ContainsFunc(d.Paths(), func(p string) bool { return strings.HasSuffix(p, format.TmpSuffix) }) {
		t.Fatalf("the attempt left something behind: %v", d.Paths())
	}
	w.round(10, testStreams[2])
	d.SetCapacity(0)
	now += growRetryDelay
	settle()
	if _, capacity := j.Usage(); capacity != 3*60<<10 || len(j.freeFiles) != 1 {
		t.Fatalf("capacity %d, %d free files", capacity, len(j.freeFiles))
	}
	for len(j.freeFiles) > 0 || j.freeBytesForMessages() > 0 {
		w.round(10000, testStreams[2])
	}
	settle()
	if now += growRetryDelay; settle() != Never {
		t.Error("a journal with all its files wants another")
	}
	w.close()
	j2, _, list := openJournal(t, d.Crash(nil), opts, 0)
	if !slices.Equal(list, w.flushed) {
		t.Error("recovered something else")
	}
	j2.releaseMemory()
}

// TestJournal_LargeRecordsAlwaysFindRoomAgain: where a record has no place even once everything is trimmed, another
// file is made for it, and no more of them than that takes.
func TestJournal_LargeRecordsAlwaysFindRoomAgain(t *testing.T) {
	for _, c := range []struct {
		name          string
		before, after int64 // the size of files at creation, and now
		maxFiles      int
		size, want    int
	}{
		{"it leaves too little", 64 << 10, 64 << 10, 4, 40 << 10, 3},
		{"it leaves too little of all files", 64 << 10, 64 << 10, 2, 40 << 10, 3},
		{"files were smaller", 32 << 10, 128 << 10, 4, 100 << 10, 4},
		{"files were smaller, and there are no more", 32 << 10, 128 << 10, 2, 100 << 10, 4},
		{"files were larger", 128 << 10, 32 << 10, 4, 100 << 10, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := simdisk.New(simdisk.Options{})
			opts := smallJournal(waltest.Pool(t))
			opts.FileBytes, opts.MaxFiles = c.before, c.maxFiles
			j, _, _ := openJournal(t, d, opts, 0)
			newWriter(t, d, j).close()
			opts.FileBytes = c.after
			j, _, _ = openJournal(t, d, opts, 0)
			j.HoldGrowth(true) // this must not block a file that a record needs
			w := newWriter(t, d, j)
			now := time.Duration(0)
			for i := range 20 {
				for tries := 0; ; tries++ {
					err := w.append(testStreams[0], c.size)
					if err == nil {
						break
					}
					if !errors.Is(err, format.ErrJournalFull) || tries == 1000 {
						t.Fatalf("record %d: %v", i, err)
					}
					j.Trim(j.Flushed())
					now += time.Millisecond
					j.Step(now)
					d.Poll()
				}
				w.round(0)
			}
			if j.fileCount() != c.want {
				t.Errorf("%d files, want %d", j.fileCount(), c.want)
			}
			w.close()
			j, _, list := openJournal(t, d.Crash(nil), opts, j.trimmedUpTo)
			if len(list) == 0 || list[len(list)-1] != w.flushed[19] {
				t.Error("recovered something else")
			}
			j.releaseMemory()
		})
	}
}

// TestJournal_ZeroesAtItsPaceUnlessRoomRunsOut counts the zeros written per simulated second.
func TestJournal_ZeroesAtItsPaceUnlessRoomRunsOut(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{SectorBytes: 4096})
	opts := smallJournal(pool)
	opts.FileBytes, opts.MaxRoundBytes, opts.ZeroBytesPerSec, opts.MaxFiles = 16*zeroChunkBytes, 64<<10, zeroChunkBytes, 3
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	for j.freeBytesForMessages() >= 2*(16*zeroChunkBytes-FileHeaderLen)/growThresholdDivisor {
		w.round(60<<10, testStreams[2])
	}
	now := time.Duration(0)
	run := func(until time.Duration) {
		for now <= until {
			next := j.Step(now)
			if d.Poll() == 0 {
				now = next
			}
		}
	}
	run(5 * time.Second)
	if j.grower.maker == nil {
		t.Fatal("no further file is being made")
	}
	if z := j.grower.maker.zeroedBytes; z < 5*zeroChunkBytes || z > 7*zeroChunkBytes {
		t.Fatalf("%d chunks were zeroed in 5 s at a pace of one per second", z/zeroChunkBytes)
	}
	for j.freeBytesForMessages() > 0 {
		w.round(60<<10, testStreams[2])
	}
	for range 100 {
		j.Step(now)
		d.Poll()
	}
	if j.fileCount() != 3 {
		t.Fatalf("the room ran out and the file wasn't made in time")
	}
	w.close()
}

func TestJournal_AppendDoesNotAllocate(t *testing.T) {
	pool := ring.NewPool(64 << 20)
	d := simdisk.New(simdisk.Options{})
	opts := smallJournal(pool)
	opts.FileBytes = 1 << 20
	j, _, _ := openJournal(t, d, opts, 0)
	null := &nullDisk{}
	j.SetDisk(null)
	var held [8]*Round
	flushed := 0
	j.OnFlushed(func(r *Round, err error) {
		if err != nil {
			t.Fatal(err)
		}
		if old := held[flushed%len(held)]; old != nil {
			old.Release()
		}
		held[flushed%len(held)] = r
		flushed++
		j.Trim(r.Number)
	})
	rec := format.Record{Key: []byte("key"), Value: make([]byte, 100)}
	round := func() {
		for i := range 32 {
			rec.Sequence++
			if err := j.Append(testStreams[i%4], &rec); err != nil {
				t.Fatal(err)
			}
		}
		j.Seal()
		null.Poll()
		j.Step(time.Duration(flushed) * time.Second)
		null.Poll()
	}
	for range 1000 {
		round()
	}
	if n := testing.AllocsPerRun(2000, round); n != 0 {
		t.Errorf("%v allocations per round of 32 records", n)
	}
	for _, r := range held {
		r.Release()
	}
	j.releaseMemory()
	if n := pool.InUse(); n != 0 {
		t.Errorf("%d bytes of slabs were not released", n)
	}
}

// nullDisk completes everything and keeps nothing.
type nullDisk struct{ ops []*ring.Op }

func (d *nullDisk) Submit(op *ring.Op) { d.ops = append(d.ops, op) }

func (d *nullDisk) Poll() int {
	n := len(d.ops)
	for _, op := range d.ops {
		op.N, op.Err = len(op.Buf), nil
		op.Done(op)
	}
	d.ops = d.ops[:0]
	return n
}

func TestJournalOptions_ReportEveryProblem(t *testing.T) {
	_, err := JournalOptions{ID: -1, MinFiles: 1, FileBytes: 5000, MaxInFlight: 1000, MaxRoundBytes: 5}.withDefaults()
	for _, want := range []string{"no directory", "no buffer pool", "id -1", "5000 bytes", "1 to 8 files", "1000 rounds", "5 bytes"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not mention %q", err, want)
		}
	}
	o, err := JournalOptions{Dir: "d", Pool: ring.NewPool(1)}.withDefaults()
	if err != nil || o.FileBytes != DefaultFileBytes || o.MinFiles != 2 || o.MaxFiles != 8 || o.MaxInFlight != 1 {
		t.Errorf("%+v, %v", o, err)
	}
}

// The frozen bytes of a file header, a mark and a round: they are on disks.
const (
	goldenFileHeader = "4d4d4a4c" + "01" + "00" + "0007" + // magic, version, zero, journal
		"00000003" + "00000000" + "0000000000010000" + // file number, zero, file size
		"1122334455667788" + "0000000000000000" + // key, zero
		"c7c8b61a115f4e8a" // xxhash64 of the 40 bytes before
	goldenMark = "4d4d4a4d" + "01" + "00" + "0007" + // magic, version, zero, journal
		"00000005" + "00000000" + "0000000000000009" + // epoch, zero, generation
		"2122232425262728" + "3132333435363738" + "4142434445464748" + // round, its checksum, nonce
		"0000000000000000" + "967d50515432d18c" // zero, xxhash64 of the 56 bytes before
	goldenRound = "4d524e44" + "01" + "00" + "0007" + // marker, type, zero, journal
		"0000012f" + "00000002" + "0000000000000051" + // length, entries, round
		"2be5b24af33a140c" + "6162636465666768" + // checksum, the previous round's
		"4142434445464748" + "00000005" + "00000000" + // nonce, epoch, zero
		"0000000000000050" + "000000000000004f" + "6f49d3e0e10b4209" + // flushed, committed, header checksum
		// Entry: kind, zero, topic, partition, zero, records, length, first sequence.
		"01" + "00" + "0102" + "0304" + "0000" + "00000002" + "00000072" + "0000000000000008" +
		"00000036f0002586000100010000000100000000000000080000000000000000" +
		"000000000000000000000000000000000000000000000000" + "6b76" +
		"00000034a8a4a50c000000000000000000000000000000090000000000000000" +
		"000000000000000000000000000000000000000000000000" +
		"02" + "00" + "0000" + "0000" + "0000" + "00000001" + "0000003d" + "0000000000000001" +
		"0000003986bfd451000000000000000500000000000000010000000000000000" +
		"000000000000000000000000000000000000000000000000" + "6576656e74"
)

func TestJournalFormat_FrozenBytes(t *testing.T) {
	b := make([]byte, FileHeaderLen)
	f := &File{Number: 3, Size: 64 << 10, Key: 0x1122334455667788}
	PutFileHeader(b, 7, f)
	checkGolden(t, "file header", b[:fileHeaderUsedBytes], goldenFileHeader)
	if g, err := DecodeFileHeader("f", b, 7, 3); err != nil || g.Size != f.Size || g.Key != f.Key || g.Number != 3 {
		t.Errorf("decoded %+v, %v", g, err)
	}
	m := Mark{Generation: 9, Round: 0x2122232425262728, Epoch: 5, Sum: 0x3132333435363738, Nonce: 0x4142434445464748}
	b = make([]byte, MarkSlotLen)
	PutMark(b, 7, &m)
	checkGolden(t, "mark", b[:markUsedBytes], goldenMark)
	if g, ok, err := DecodeMark("f", b, 7); err != nil || !ok || g != m {
		t.Errorf("decoded %+v, %v, %v", g, ok, err)
	}
	r := NewTestRound(waltest.Pool(t), 1, 1,
		TestRun{format.StreamID{Kind: format.Messages, Topic: 0x0102, Partition: 0x0304}, []format.Record{{Sequence: 8, Key: []byte("k"), Value: []byte("v")}, {Sequence: 9}}},
		TestRun{format.StreamID{Kind: format.Ledger}, []format.Record{{Sequence: 1, Value: []byte("event")}}})
	r.seal(RoundSeal{Journal: 7, Number: 0x51, Epoch: 5, Nonce: 0x4142434445464748, Prev: 0x6162636465666768,
		Flushed: 0x50, Committed: 0x4F, Key: f.Key})
	checkGolden(t, "round", r.buf[:r.encodedBytes], goldenRound)
	r.Release()
}

func checkGolden(t *testing.T, what string, b []byte, want string) {
	t.Helper()
	if got := hex.EncodeToString(b); got != want {
		t.Errorf("%s: encoded\n%s\nwant\n%s", what, got, want)
	}
}

func TestJournal_RunsOnARealRing(t *testing.T) {
	// A ring is driven by one thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	pool := waltest.Pool(t)
	rg, err := ring.New(ring.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer rg.Close()
	opts := smallJournal(pool)
	opts.Dir = path.Join(t.TempDir(), "data", "journal", "0")
	opts.FileBytes, opts.MaxRoundBytes, opts.MaxFiles = 4<<20, 1<<20, 3
	var sealed []testRecordInfo
	for start := range 3 {
		d := ringWaiter{rg}
		var list []testRecordInfo
		j, rec, err := Recover(d, opts, Replay{Round: func(r *Round) error {
			list = append(list, roundRecords(r)...)
			return nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(list, sealed) || rec.Torn != nil || int(j.Epoch()) != start+1 {
			t.Fatalf("start %d: %+v, recovered %d records of %d", start, rec, len(list), len(sealed))
		}
		w := newWriter(t, nil, j)
		for _, g := range sealed {
			w.next[g.stream] = g.seq
		}
		w.sealed = sealed
		for i := range 200 {
			err := w.append(testStreams[i%4], i*100)
			for errors.Is(err, format.ErrJournalFull) { // until the next file is made
				j.Step(time.Duration(i) * time.Millisecond)
				if _, err := rg.Wait(time.Millisecond); err != nil {
					t.Fatal(err)
				}
				err = w.append(testStreams[i%4], i*100)
			}
			if err != nil {
				t.Fatal(err)
			}
			j.Seal()
			for j.InFlight() > 0 {
				if err := d.WaitOne(); err != nil {
					t.Fatal(err)
				}
				j.Step(time.Duration(i) * time.Millisecond)
			}
		}
		if err := j.Close(d); err != nil {
			t.Fatal(err)
		}
		sealed = w.sealed
	}
}

// ringWaiter is a ring that can be waited for.
type ringWaiter struct{ *ring.Ring }

func (r ringWaiter) WaitOne() error {
	_, err := r.Wait(-1)
	return err
}

func TestJournal_AppendPanicsForWhatRecoveryWouldRefuse(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	j, _, _ := openJournal(t, d, smallJournal(pool), 0)
	defer j.releaseMemory()
	for name, x := range map[string]struct {
		s format.StreamID
		r format.Record
	}{
		"no sequence":       {testStreams[0], format.Record{}},
		"unknown flag":      {testStreams[0], format.Record{Sequence: 1, Flags: 1 << 15}},
		"replication flags": {testStreams[0], format.Record{Sequence: 1, ReplFlags: 4}},
		"no stream":         {format.StreamID{}, format.Record{Sequence: 1}},
		"ledger of a topic": {format.StreamID{Kind: format.Ledger, Topic: 1}, format.Record{Sequence: 1}},
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s: no panic", name)
				}
			}()
			_ = j.Append(x.s, &x.r)
		}()
	}
	if records, _ := j.Gathered(); records != 0 {
		t.Errorf("%d records were gathered", records)
	}
}

func TestBatch_MalformedRecordsAndEntriesAreRefused(t *testing.T) {
	for name, r := range map[string]format.Record{
		"no messages": testBatch(p0, 1, 0, 10),
		"too many":    testBatch(p0, 1, format.MaxBatchCount+1, 10),
		"no count":    {Flags: format.FlagBatch, Sequence: 1, Value: []byte{1, 0, 0}},
	} {
		if _, err := format.DecodeRecord(encodeRecord(r), &r); !errors.Is(err, format.ErrRecordBatch) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, e := range []format.Entry{{Stream: p0, First: 1, Count: 4}, {Stream: p0, First: 1, Count: 6}, {Stream: le, First: 1, Count: 5}} {
		if _, err := checkEntry(encodeRecord(testBatch(p0, 1, 5, 10)), &e); err == nil {
			t.Errorf("entry %+v was accepted for a batch of 5 messages", e)
		}
	}
}
