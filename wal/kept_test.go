package wal

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/inspect"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const keptRecordBytes = 5000

// segmentsNamed returns the segments whose paths contain part.
func segmentsNamed(d *simdisk.Disk, part string) []string {
	return slices.DeleteFunc(d.Paths(), func(path string) bool {
		return !strings.Contains(path, part) || !strings.HasSuffix(path, format.SegmentSuffix)
	})
}

// filledPartition returns a follower with so many records in p0. The last one is only in the journal.
func filledPartition(t *testing.T, records int, segmentBytes int64) *restartPower {
	p := newRestartPower(t)
	p.o.Store.SegmentMaxBytes = segmentBytes
	p.open(simdisk.New(simdisk.Options{SectorBytes: 4096}))
	t.Cleanup(func() { p.d.OnStep(nil); p.f.kill() })
	p.refill(records - 1)
	p.fill(keptRecordBytes, p0)
	return p
}

// refill adds records to p0 and checkpoints them.
func (p *restartPower) refill(records int) {
	for range records {
		p.fill(keptRecordBytes, p0)
	}
	p.f.sweep()
	p.f.settle()
}

// ruin damages p0's first segment beyond repair, and has the store find that.
func (p *restartPower) ruin(off int64) {
	p.d.Damage(segmentPath(p0, 1), off, 0xFF)
	if _, err := p.f.readAll(p0, 1, 0); !errors.Is(err, ErrCorrupt) {
		p.t.Fatalf("read of a damaged segment: %v", err)
	}
	p.f.settle()
}

func (p *restartPower) replace(first Sequence) {
	done := false
	p.f.s.Replace(p0, first, func() { done = true })
	p.wait(&done)
	p.may[p0], p.f.acked[p0] = []contents{{first: first}}, nil
}

// wantInSegments recovers a disk, and checks that some segment has each of p0's records from first to last.
func (p *restartPower) wantInSegments(d *simdisk.Disk, first, last Sequence) {
	f, err := openFollower(p.t, d, p.o, p.pool)
	if err != nil {
		p.t.Fatal(err)
	}
	defer f.kill()
	f.sweep()
	f.settle()
	for seq := first; seq <= last; seq++ {
		value := testRecord(p0, seq, keptRecordBytes).Value
		holds := func(path string) bool { return bytes.Contains(d.ReadFile(path), value) }
		if !slices.ContainsFunc(segmentsNamed(d, ""), holds) {
			p.t.Fatalf("record %d is in none of %v", seq, segmentsNamed(d, ""))
		}
	}
}

// crashAtEveryStep checks the records after a power cut, one that the newest change survives, and a kill.
func (p *restartPower) crashAtEveryStep(first, last Sequence) {
	p.d.OnStep(func(op *ring.Op) {
		if !slices.Contains([]ring.Kind{ring.Link, ring.Remove, ring.SyncDir, ring.WriteSync}, op.Kind) {
			return
		}
		p.wantInSegments(p.d.Crash(nil), first, last)
		p.wantInSegments(p.d.Clone(), first, last)
		newest := len(p.d.Pending()) - 1
		p.wantInSegments(p.d.Crash(func(i int, _ simdisk.Item) simdisk.Fate {
			if i == newest {
				return simdisk.Keep
			}
			return simdisk.Drop
		}), first, last)
	})
}

func TestReplace_KeepsEachSegmentUntilItIsCheckpointedAgain(t *testing.T) {
	p := filledPartition(t, 6, 16<<10)
	p.ruin(format.SegmentHeaderLen + 100)
	p.crashAtEveryStep(2, 6)
	p.replace(1)
	all := len(segmentsNamed(p.d, keptPrefix))
	p.refill(4)
	if left := len(segmentsNamed(p.d, keptPrefix)); left == 0 || left >= all {
		t.Errorf("%d of %d segments are kept when 4 of 6 records are back", left, all)
	}
	p.refill(2)
	if slices.ContainsFunc(p.d.Paths(), func(path string) bool { return strings.Contains(path, keptPrefix) }) {
		t.Errorf("files are kept after the repair: %v", p.d.Paths())
	}
}

func TestSkip_KeepsSegmentsUntilTheyAreTrimmed(t *testing.T) {
	p := filledPartition(t, 6, 16<<10)
	p.crashAtEveryStep(1, 6)
	done := false
	p.f.s.Skip(p0, 100, func() { done = true })
	p.wait(&done)
	p.may[p0], p.f.acked[p0] = []contents{{first: 100}}, nil
	p.refill(1)
	p.d.OnStep(nil)
	p.f.close()
	p.open(p.d)
	p.f.s.Trim(p0, 6)
	p.f.settle()
	p.wantInSegments(p.d.Clone(), 6, 6)
	p.f.s.Trim(p0, 100)
	p.f.settle()
	if len(segmentsNamed(p.d, keptPrefix)) > 0 {
		t.Errorf("trimmed segments are kept: %v", p.d.Paths())
	}
}

func TestReplace_LosesNothingWhenLinksFail(t *testing.T) {
	for _, cause := range []error{syscall.ENOSPC, syscall.EPERM} {
		t.Run(cause.Error(), func(t *testing.T) {
			p := filledPartition(t, 6, 16<<10)
			p.ruin(format.SegmentHeaderLen + 100)
			remove := p.d.Inject(simdisk.Fault{Kind: ring.Link, Skip: 1, Err: cause})
			done := false
			p.f.s.Replace(p0, 1, func() { done = true })
			p.f.settle()
			if done == NoSpace(cause) {
				t.Errorf("done is %t", done)
			}
			p.wantInSegments(p.d.Crash(nil), 2, 6)
			remove()
			p.wait(&done)
			p.wantInSegments(p.d.Crash(nil), 2, 6)
		})
	}
}

func TestReadKept_ReturnsAllButTheDamagedBlock(t *testing.T) {
	const records = 45
	p := filledPartition(t, records, 1<<20)
	p.ruin(format.IndexBlock * 3 / 2)
	p.replace(1)
	var missing []Sequence
	for seq := Sequence(1); seq <= records; seq++ {
		done := false
		p.f.s.ReadKept(p0, seq, func(b []byte) {
			var r Record
			if done = true; b == nil {
				missing = append(missing, seq)
			} else if it := Records(b); !it.Next(&r) || !bytes.Equal(r.Value, testRecord(p0, seq, keptRecordBytes).Value) {
				t.Errorf("record %d came for %d", r.Sequence, seq)
			}
		})
		p.wait(&done)
	}
	if n := len(missing); n == 0 || n > format.IndexBlock/keptRecordBytes+2 || missing[0] == 1 {
		t.Errorf("the unreadable records are %v", missing)
	}
	p.f.s.DropTopic(p0.Topic)
	p.refill(0)
	if len(p.f.s.Kept()) > 0 || len(segmentsNamed(p.d, "")) > 0 {
		t.Errorf("the deleted topic has left %v", p.d.Paths())
	}
}

func TestReclaimSetAside_RemovesOnlyWhatIsReplaced(t *testing.T) {
	p := filledPartition(t, 6, 16<<10)
	p.f.close()
	if err := SetAside(p.d, testDataDir, SetAsidePrefix+"1", nil); err != nil {
		t.Fatal(err)
	}
	all := len(segmentsNamed(p.d, SetAsidePrefix))
	p.open(p.d)
	clear(p.may)
	p.refill(5)
	if len(segmentsNamed(p.d, SetAsidePrefix)) != all {
		t.Error("segments were removed without a request")
	}
	p.f.s.ReclaimSetAside(testDataDir)
	p.f.settle()
	if len(segmentsNamed(p.d, SetAsidePrefix)) != 1 {
		t.Errorf("with one record missing there are %v", segmentsNamed(p.d, SetAsidePrefix))
	}
	p.wantInSegments(p.d.Clone(), 1, 6)
	p.refill(1)
	if len(segmentsNamed(p.d, SetAsidePrefix)) > 0 {
		t.Errorf("after the resync there are %v", segmentsNamed(p.d, SetAsidePrefix))
	}
}

func TestOpen_SavesTheRoundsAfterACorruptOne(t *testing.T) {
	v := newFlushedLog(t, waltest.Pool(t), 1)
	d, at, allow := v.d.Clone(), v.places[2], func(error) error { return nil }
	d.Damage(at.path, at.off+at.size-1, 1)
	remove := d.Inject(simdisk.Fault{Kind: ring.Write, Err: syscall.ENOSPC})
	if _, err := v.open(t, d, "on a full disk", allow); !NoSpace(err) {
		t.Fatalf("opening on a full disk: %v", err)
	}
	remove()
	f, err := v.open(t, d, "with space", allow)
	if err != nil {
		t.Fatal(err)
	}
	defer f.kill()
	left := d.Crash(nil)
	var saved []Sequence
	for _, path := range left.Paths() {
		if !strings.Contains(path, "/quarantine-") || !strings.HasSuffix(path, ".mmj") {
			continue
		}
		file := filepath.Join(t.TempDir(), filepath.Base(path))
		err := errors.Join(os.WriteFile(file, left.ReadFile(path), 0o600), inspect.File(file, func(found inspect.Finding) error {
			if r, ok := found.(*inspect.RecordFound); ok && r.Stream == p0 {
				saved = append(saved, r.Record.Sequence)
			}
			return nil
		}))
		if err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(saved)
	if !slices.Equal(saved, []Sequence{4, 5, 6, 7, 8}) {
		t.Errorf("the saved records are %v", saved)
	}
}

func TestOpen_KeepsSegmentTailsWhenTheJournalIsCorrupt(t *testing.T) {
	p := filledPartition(t, 2, 24<<10)
	for range 4 { // the rest of the checkpointed segment, and another one
		p.fill(keptRecordBytes, p0)
	}
	p.f.now += DefaultWriteOutEvery
	p.f.settle()
	d := p.d.Clone()
	for _, path := range d.Paths() {
		at := bytes.Index(d.ReadFile(path), testRecord(p0, 2, keptRecordBytes).Value)
		if at >= 0 && strings.HasSuffix(path, ".mmj") {
			d.Damage(path, int64(at), 0xFF)
		}
	}
	p.f.kill()
	p.o.Suspect = func(error) error { return nil }
	p.open(d)
	if p.f.rec.Suspect == nil || len(segmentsNamed(d, keptPrefix)) != 2 {
		t.Fatalf("the journal's damage is %v, and the files are %v", p.f.rec.Suspect, d.Paths())
	}
	p.wantInSegments(d.Crash(nil), 1, 6)
	p.may[p0] = []contents{{first: 2}}
	p.refill(5)
	if len(segmentsNamed(d, keptPrefix)) > 0 {
		t.Errorf("files are kept after the resync: %v", d.Paths())
	}
}

func TestRaiseKeeping_KeepsSegmentsUntilTheyAreTrimmed(t *testing.T) {
	p := filledPartition(t, 3, 1<<20)
	p.refill(0)
	p.crashAtEveryStep(1, 3)
	if raised, err := p.f.s.RaiseKeeping(p0, 10); !raised || err != nil {
		t.Fatalf("raised: %v, error: %v", raised, err)
	}
	for range 3 {
		p.refill(0)
	}
	p.d.OnStep(nil)
	p.wantInSegments(p.d.Crash(nil), 1, 3)
	p.f.s.Trim(p0, 10)
	p.refill(0)
	if len(segmentsNamed(p.d, "")) > 0 {
		t.Errorf("after the trim: %v", segmentsNamed(p.d, ""))
	}
}

func TestRaiseKeeping_ContinuesWhenLinksFail(t *testing.T) {
	for _, fault := range []simdisk.Fault{{Err: syscall.EPERM}, {Err: syscall.ENOSPC, Count: 1}} {
		p := filledPartition(t, 3, 1<<20)
		p.refill(0)
		fault.Kind = ring.Link
		p.d.Inject(fault)
		if raised, err := p.f.s.RaiseKeeping(p0, 10); !raised || err != nil {
			t.Fatalf("raised: %v, error: %v", raised, err)
		}
		for range 4 {
			p.f.now += shortageRetryInterval
			p.refill(0)
		}
		if left := segmentsNamed(p.d, ""); len(left) != 1 || !strings.Contains(left[0], keptPrefix) {
			t.Errorf("after %v the segments are %v", fault.Err, left)
		}
		p.wantInSegments(p.d.Crash(nil), 1, 3)
	}
}

func TestOpen_CopiesRunFilesAsideWithoutHardLinks(t *testing.T) {
	v := newFlushedLog(t, waltest.Pool(t), 1)
	d, at, runs := v.d.Clone(), v.places[2], bytes.Repeat([]byte("run"), 100_000)
	d.Damage(at.path, at.off+at.size-1, 1)
	create := ring.Op{Kind: ring.Open, Path: testJournalDir + "/run-000001.mmr", Flags: ring.Create}
	if _, err := diskio.NewBlocking(d).Run(create); err != nil {
		t.Fatal(err)
	}
	d.WriteFile(create.Path, runs)
	d.Inject(simdisk.Fault{Kind: ring.Link, Err: syscall.EPERM})
	f, err := v.open(t, d, "without hard links", func(error) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	defer f.kill()
	left := d.Crash(nil)
	if !slices.ContainsFunc(left.Paths(), func(path string) bool {
		return strings.Contains(path, "/quarantine-") && bytes.Equal(left.ReadFile(path), runs)
	}) {
		t.Errorf("no copy of the run file among %v", left.Paths())
	}
}
