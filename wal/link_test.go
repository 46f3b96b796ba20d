package wal

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/inspect"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const (
	runSize        = 2500
	runFiles       = "run-*.mmr"
	removalRecords = "runs-removed-*"
	tablePath      = testJournalDir + "/" + format.TableFile
)

// runStore returns options with which two records make a run file that is worth linking.
func runStore(pool *ring.Pool) OpenOptions {
	o := smallStore(pool)
	o.Journal.Runs = RunOptions{FileBytes: 32 << 10, WindowBytes: 32 << 10, BusyBytes: 2 * runSize, RunBytes: 1000}
	return o
}

func keepAll(int, simdisk.Item) simdisk.Fate { return simdisk.Keep }

// busyNode returns a new node whose next records of p0 go to a run file.
func busyNode(t *testing.T) (*node, OpenOptions) {
	o := runStore(ring.NewPool(256 << 20))
	n := openNode(t, simdisk.New(simdisk.Options{SectorBytes: 4096}), o)
	n.becomeBusy(p0)
	return n, o
}

// becomeBusy has the next records of the partitions go to run files.
func (n *node) becomeBusy(partitions ...StreamID) {
	n.j.AllowRunFiles(true)
	n.publishRun(slices.Concat(partitions, partitions)...)
	n.endWindow()
}

func (n *node) publishRun(streams ...StreamID) {
	n.publish(runSize, streams...)
	n.settle()
}

func (n *node) endWindow() {
	n.settle()
	n.now += journal.WindowAge
	n.settle()
}

// linkWithoutCheckpoint leaves a linked segment of the partition, whose run file the journal still needs.
func (n *node) linkWithoutCheckpoint(id StreamID) {
	n.t.Helper()
	n.becomeBusy(id)
	n.sweep()
	n.s.OnSweepStart(func(RoundNumber) {}) // the next sweep waits for its snapshot
	before := n.s.LinkedBytes()
	n.publishRun(id)
	n.publishRun(id)
	n.endWindow()
	if n.s.LinkedBytes() == before {
		n.t.Fatal("nothing was linked")
	}
}

func (n *node) journalPaths(pattern string) []string {
	return slices.DeleteFunc(n.d.Paths(), func(p string) bool {
		ok, _ := path.Match(path.Join(testJournalDir, pattern), p)
		return !ok
	})
}

func (n *node) journalFiles(pattern string) int { return len(n.journalPaths(pattern)) }

// writtenRunFile returns the path of the oldest run file that has records.
func (n *node) writtenRunFile() string {
	n.t.Helper()
	for _, p := range n.journalPaths(runFiles) {
		if !format.AllZero(n.d.ReadFile(p)) {
			return p
		}
	}
	n.t.Fatal("no run file has records")
	return ""
}

func TestRuns_AreWrittenOnceAndLeaveNothingBehind(t *testing.T) {
	n, o := busyNode(t)
	n.sweep()
	const rounds = 30
	for range rounds {
		n.publishRun(p0)
		n.s.RequestSweep() // it must not break a window up
	}
	n.publishRun(p0)
	n.endWindow()
	size := format.RecordSize(1, len(n.acked[p0][2]))
	if got := n.s.LinkedBytes(); got != uint64((rounds+1)*size) {
		t.Errorf("%d of %d bytes were linked", got, (rounds+1)*size)
	}
	n.check()
	n.endWindow()
	n.sweep()
	if files := n.journalPaths(runFiles); len(files) != 0 || n.j.RunFileBytes() != 0 {
		t.Errorf("an idle journal has the run files %v, and counts %d bytes", files, n.j.RunFileBytes())
	}
	n.close()
	for _, p := range n.d.Paths() {
		err := inspect.Bytes(p, n.d.ReadFile(p), func(f inspect.Finding) error {
			if d, ok := f.(*inspect.Damage); ok {
				return d.Err
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
	n = n.reopen(n.d, o)
	n.check()
	n.close()
	if used := o.Store.Pool.InUse(); used != 0 {
		t.Errorf("%d bytes of slabs were not released", used)
	}
}

func TestRuns_OfASlowOrUnbatchedProducerMakeNoSegments(t *testing.T) {
	for name, produce := range map[string]func(*node){
		"slow": func(n *node) { n.publishRun(p0) },
		"unbatched": func(n *node) {
			n.publish(1200, p0)
			for range 12 {
				n.publish(400, p0)
				n.settle()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := runStore(ring.NewPool(256 << 20))
			n := openNode(t, simdisk.New(simdisk.Options{}), o)
			n.j.AllowRunFiles(true)
			for range 4 {
				produce(n)
				n.endWindow()
				if n.journalFiles(runFiles) != 0 {
					t.Fatal("a run file was made")
				}
			}
		})
	}
	n, _ := busyNode(t)
	n.publishRun(p0)
	n.writtenRunFile()
	n.endWindow()
	if n.s.LinkedBytes() != 0 {
		t.Error("a file with one small run became a segment")
	}
	n.check()
}

func TestRuns_GoThroughTheJournalWhenFilesCannotBeMadeOrLinked(t *testing.T) {
	for name, fault := range map[string]simdisk.Fault{
		"another device": {Kind: ring.Link, Err: syscall.EXDEV},
		"no space":       {Kind: ring.Allocate, Path: runFiles, Err: syscall.ENOSPC},
		"no descriptors": {Kind: ring.Open, Path: runFiles, Err: syscall.EMFILE},
	} {
		t.Run(name, func(t *testing.T) {
			o := runStore(ring.NewPool(256 << 20))
			n := openNode(t, simdisk.New(simdisk.Options{}), o)
			hits := 0
			fault.Hit = func() { hits++ }
			n.d.Inject(fault)
			n.becomeBusy(p0)
			for range 20 {
				n.publishRun(p0)
			}
			n.sweep()
			if hits != 1 || n.s.LinkedBytes() != 0 || n.journalFiles(runFiles) != 0 {
				t.Errorf("%d attempts, %d bytes linked, files %v", hits, n.s.LinkedBytes(), n.journalPaths(runFiles))
			}
			n.check()
		})
	}
}

func TestRuns_AFailedWriteFailsItsRound(t *testing.T) {
	n, o := busyNode(t)
	n.publishRun(p0)
	acked := len(n.acked[p0])
	n.d.Inject(simdisk.Fault{Path: runFiles, Kind: ring.WriteSync, Err: syscall.EIO})
	n.publish(runSize, p0, le)
	if !errors.Is(n.j.Err(), syscall.EIO) || len(n.acked[p0]) != acked || len(n.acked[le]) != 0 {
		t.Fatalf("the round was acknowledged; the journal's error is %v", n.j.Err())
	}
	n = n.reopen(n.d.Crash(nil), o)
	n.check()
	if len(n.h.records[le]) != 0 {
		t.Error("half of the round was recovered")
	}
}

func TestRuns_ThatAKilledProcessLeftInACacheAreFlushed(t *testing.T) {
	n, o := busyNode(t)
	n.append(p0, runSize)
	n.j.Seal()
	n.acked[p0] = n.sealed[p0]
	n = n.reopen(n.d.Clone(), o) // the writes have not completed
	n.check()
	n.reopen(n.d.Crash(nil), o).check()
}

func TestRuns_DamageAboveTheCheckpointIsCorruption(t *testing.T) {
	for name, damage := range map[string]func(n *node, file string){
		"flipped bit": func(n *node, file string) { n.d.Damage(file, format.SegmentHeaderLen+100, 1) },
		"through the segment's name": func(n *node, _ string) {
			n.d.Damage(segmentPath(p0, n.s.streams.get(p0).active.base), format.SegmentHeaderLen+100, 1)
		},
		"missing file": func(n *node, file string) { n.d.RemoveFile(file) },
	} {
		t.Run(name, func(t *testing.T) {
			n, o := busyNode(t)
			n.linkWithoutCheckpoint(p0)
			damage(n, n.writtenRunFile())
			d := n.d.Clone()
			if _, err := tryNode(t, d, o); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("the start returned %v", err)
			}
			if !slices.Equal(d.Paths(), n.d.Paths()) {
				t.Errorf("a refused start changed the files from %v to %v", n.d.Paths(), d.Paths())
			}
		})
	}
	t.Run("missing file of a round that nothing proves", func(t *testing.T) {
		n, o := busyNode(t)
		n.publish(runSize, p0)
		n.d.RemoveFile(n.writtenRunFile())
		if _, err := tryNode(t, n.d.Clone(), o); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("the start returned %v", err)
		}
	})
}

func TestRuns_SurviveARecoveryThatRewritesTheirSegment(t *testing.T) {
	n, o := busyNode(t)
	n.linkWithoutCheckpoint(p0)
	linked := segmentPath(p0, n.s.streams.get(p0).active.base)
	o.Store.SegmentMaxBytes = 12 << 10 // the segment before is full, so recovery begins one of the same name
	for range 2 {
		n = n.reopen(n.d.Crash(keepAll), o)
		if !slices.Contains(n.d.Paths(), linked) || n.rec.Rounds == 0 {
			t.Fatalf("%d rounds were replayed, and the files are %v", n.rec.Rounds, n.d.Paths())
		}
	}
	n.check()
}

func TestRuns_SurviveACopyThatBreaksHardLinks(t *testing.T) {
	n, o := busyNode(t)
	n.linkWithoutCheckpoint(p0)
	copied := simdisk.New(simdisk.Options{})
	for _, p := range n.d.Paths() {
		create := []ring.Op{{Kind: ring.Mkdir, Path: path.Dir(p)}, {Kind: ring.Open, Path: p, Flags: ring.Create}}
		for _, op := range create {
			if _, err := diskio.NewBlocking(copied).Run(op); err != nil {
				t.Fatal(err)
			}
		}
		copied.WriteFile(p, n.d.ReadFile(p))
	}
	n.reopen(copied, o).check()
}

func TestRuns_ThatWereRemovedAreNotMissedWithoutTheNewestCheckpoint(t *testing.T) {
	for name, lose := range map[string]func(n *node){
		"whole table": func(n *node) { n.d.RemoveFile(tablePath) },
		"newer slot": func(n *node) {
			n.d.Damage(tablePath, int64(n.s.table.generation%2)*int64(n.s.table.slotBytes)+20, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n, o := busyNode(t)
			n.sweep()
			n.publishRun(p0, le)
			n.publishRun(p0)
			file := n.writtenRunFile()
			n.endWindow()
			if slices.Contains(n.d.Paths(), file) {
				t.Fatalf("%s was not removed", file)
			}
			lose(n)
			for range 2 {
				n = n.reopen(n.d.Crash(keepAll), o)
				n.check()
				if len(n.rec.Quarantined) > 0 || len(n.h.records[le]) != 1 {
					t.Fatalf("quarantined: %v; ledger: %d records", n.rec.Quarantined, len(n.h.records[le]))
				}
			}
		})
	}
}

func TestRuns_StayWhileTheOlderSlotNeedsThem(t *testing.T) {
	for _, replicated := range []bool{false, true} {
		pool := ring.NewPool(256 << 20)
		o := runStore(pool)
		o.Replicated = replicated
		o.Journal.FileBytes = 1 << 20 // no round is overwritten
		d := simdisk.New(simdisk.Options{})
		var n *node
		publish := func() { n.publishRun(p0) }
		if replicated {
			f, err := openFollower(t, d, o, pool)
			if err != nil {
				t.Fatal(err)
			}
			n, publish = f.node, func() {
				i := LogIndex(len(f.written))
				f.write(position(1, i+1, Epoch(min(i, 1)), i), runSize, true, p0)
				f.commitTo(i + 1)
				f.settle()
			}
		} else {
			n = openNode(t, d, o)
		}
		n.j.AllowRunFiles(true)
		behind := 0 // how often the older slot was, once files had been removed
		for range 50 {
			publish()
			if n.s.table.generation < 2 {
				continue
			}
			for _, spoil := range []func([]byte){func(slot []byte) { clear(slot) }, func(slot []byte) { slot[20]++ }} {
				left, w := d.Clone(), &n.s.table
				table := left.ReadFile(tablePath)
				spoil(table[int(w.generation%2)*w.slotBytes:][:w.slotBytes])
				left.WriteFile(tablePath, table)
				m, err := tryNode(t, left, o)
				if err != nil {
					t.Fatalf("without the newer slot, replicated %t: %v", replicated, err)
				}
				if m.s.Durable() < n.s.Durable() && n.journalFiles(removalRecords) > 0 {
					behind++
				}
				// A replica does not know that its last round is committed.
				if got := m.mustReadAll(p0, "older slot"); len(got) < len(n.acked[p0])-1 {
					t.Fatalf("without the newer slot: %d of %d records", len(got), len(n.acked[p0]))
				}
				m.kill()
			}
		}
		if behind == 0 {
			t.Errorf("replicated %t: the slots never differed", replicated)
		}
	}
}

func TestRuns_TornInTheFirstRoundOfAFileKeepTheEpochRising(t *testing.T) {
	pool := ring.NewPool(256 << 20)
	o := runStore(pool)
	o.Replicated = true // only the journal knows the epoch
	d := simdisk.New(simdisk.Options{})
	f, err := openFollower(t, d, o, pool)
	if err != nil {
		t.Fatal(err)
	}
	var torn *simdisk.Disk
	inRunFile := func(it simdisk.Item) bool { return it.InFlight && path.Ext(it.Path) == ".mmr" }
	beginsFile := func(it simdisk.Item) bool { return path.Ext(it.Path) == ".mmj" && it.Offset == journal.FileHeaderLen }
	d.OnStep(func(*ring.Op) {
		items := d.Pending()
		if torn == nil && slices.ContainsFunc(items, inRunFile) && slices.ContainsFunc(items, beginsFile) {
			torn = d.Crash(func(_ int, it simdisk.Item) simdisk.Fate {
				if inRunFile(it) {
					return simdisk.Drop
				}
				return simdisk.Keep
			})
		}
	})
	f.j.AllowRunFiles(true)
	for i := LogIndex(0); torn == nil; i++ {
		if i == 100 {
			t.Fatal("no split round began a file")
		}
		f.write(position(1, i+1, Epoch(min(i, 1)), i), runSize, true, p0, p0)
		f.commitTo(i + 1)
		f.endWindow()
		f.sweep()
	}
	m, err := openFollower(t, torn, o, pool)
	if err != nil {
		t.Fatal(err)
	}
	if m.rec.Torn == nil || m.rec.Epoch <= f.j.Epoch() {
		t.Fatalf("epoch %d follows epoch %d; torn: %v", m.rec.Epoch, f.j.Epoch(), m.rec.Torn)
	}
}

func TestRuns_TheRecordOfRemovalsDoesNotOutliveItsJournal(t *testing.T) {
	n, o := busyNode(t)
	for range 12 {
		n.publishRun(p0)
	}
	n.endWindow()
	n.close()
	if n.journalFiles(removalRecords) != 1 {
		t.Fatalf("the files are %v", n.d.Paths())
	}
	for _, p := range slices.Concat(n.journalPaths("*.mm[jcd]*"), n.journalPaths(journal.MarkName)) {
		n.d.RemoveFile(p)
	}
	n = n.reopen(n.d, o)
	n.publish(runSize, p0)
	n.reopen(n.d.Crash(keepAll), o).check()
}

func TestRuns_AResetInMidWindowCoversEveryRound(t *testing.T) {
	n, o := busyNode(t)
	n.publishRun(p0)
	n.publishRun(p0)
	done := false
	n.s.Reset(p0, 1, func() { done = true })
	n.settle()
	if !done || n.s.Durable() != n.j.Flushed() {
		t.Fatalf("the reset is done: %t; the checkpoint covers %d of %d rounds", done, n.s.Durable(), n.j.Flushed())
	}
	n.acked[p0], n.sealed[p0] = nil, nil
	n.publishRun(p0) // to the same run file
	n.publishRun(p0)
	n.endWindow()
	n.check()
	n.reopen(n.d.Crash(nil), o).check()
}

func TestInspect_ChecksRunsAgainstTheirFiles(t *testing.T) {
	n, _ := busyNode(t)
	n.publishRun(p0, le)
	file, dir := n.writtenRunFile(), t.TempDir()
	inspect := func() (runs, records, damage int) {
		for _, p := range n.journalPaths("*") {
			if err := os.WriteFile(filepath.Join(dir, path.Base(p)), n.d.ReadFile(p), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, p := range n.journalPaths("*") {
			err := inspect.File(filepath.Join(dir, path.Base(p)), func(f inspect.Finding) error {
				switch f := f.(type) {
				case *inspect.RoundFound:
					runs += len(f.Runs)
				case *inspect.RecordFound:
					records++
				case *inspect.Damage:
					damage++
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		return runs, records, damage
	}
	if runs, records, damage := inspect(); runs != 1 || records != 4 || damage != 0 {
		t.Errorf("found %d runs, %d records and %d damaged places, want 1, 4 and 0", runs, records, damage)
	}
	n.d.Damage(file, format.SegmentHeaderLen+100, 1)
	if _, _, damage := inspect(); damage != 1 {
		t.Errorf("found %d damaged places, want 1", damage)
	}
}
