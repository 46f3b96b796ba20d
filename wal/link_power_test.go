package wal

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// TestRuns_SurvivePowerCutsAtEveryStep covers split rounds, linking, copying, the removal of run files and the deletion
// of a topic in mid-window, and then a kill and a power cut that leave a linked segment which no checkpoint names.
func TestRuns_SurvivePowerCutsAtEveryStep(t *testing.T) {
	t.Parallel()
	p := &storePower{t: t, o: runStore(ring.NewPool(512 << 20)), every: testsize.Pick(t, 20, 3), seen: map[uint64]bool{}}
	p.o.Deleted = func(topic uint16) bool {
		_, _, dropped := p.sets()
		return dropped[topic]
	}
	p.open(simdisk.New(simdisk.Options{SectorBytes: 4096}))
	n := p.n
	n.becomeBusy(p0, p2)
	for range 5 { // more than a window
		n.publishRun(p0, le, p2, p0)
	}
	linked := n.s.LinkedBytes()
	n.publishRun(p0, p1, p2)
	n.drop(2)
	n.settle()
	n.publishRun(p0)
	n.endWindow()
	if linked == 0 || n.journalFiles(removalRecords) != 1 {
		t.Fatalf("%d bytes were linked, and the files are %v", linked, n.d.Paths())
	}
	for _, end := range []func() *simdisk.Disk{
		func() *simdisk.Disk { return p.d.Clone() },
		func() *simdisk.Disk { return p.d.Crash(keepAll) },
	} {
		p.n.linkWithoutCheckpoint(p0)
		p.n.kill()
		d := end()
		p.leave()
		p.open(d)
		p.n.sweep()
	}
	p.n.close()
	t.Logf("%d steps, %d power cuts, %d of them twice, %d alike", p.steps, p.crashes, p.reopens, p.skipped)
}

// TestRuns_OfAReplicaSurvivePowerCutsAtEveryStep covers runs that a later leader replaces at the end and in the
// middle of a file, and runs that are pending across a restart and a checkpoint.
func TestRuns_OfAReplicaSurvivePowerCutsAtEveryStep(t *testing.T) {
	t.Parallel()
	pool := ring.NewPool(512 << 20)
	o := runStore(pool)
	o.Replicated = true
	p := &replicaPower{t: t, o: o, pool: pool, every: testsize.Pick(t, 20, 3), seen: map[uint64]bool{}}
	p.start(simdisk.New(simdisk.Options{SectorBytes: 4096}))
	f := p.f
	write := func(pos LogPosition, streams ...StreamID) {
		f.j.AllowRunFiles(true)
		f.write(pos, runSize, pos.Point.Epoch == 2, streams...)
		f.settle()
	}
	write(opening(position(1, 1, 0, 0)), p0, p0)
	f.endWindow()
	write(position(1, 2, 1, 1), p0)
	write(position(1, 3, 1, 2), p0, le)
	write(position(1, 4, 1, 3), p0)
	f.commitTo(4)
	f.endWindow()
	linked := f.s.LinkedBytes()

	// The file ends with a run that is never committed.
	write(position(1, 5, 1, 4), p0)
	write(position(1, 6, 1, 5), p0)
	write(position(1, 7, 1, 6), p0)
	f.commitTo(6)
	f.endWindow()
	f.sweep()
	// The next one has a replaced run in its middle.
	write(opening(position(2, 7, 1, 6)), p0)
	write(position(2, 8, 2, 7), p0)
	write(opening(position(3, 8, 2, 7)), p0)
	write(position(3, 9, 3, 8), p0)
	f.commitTo(9)
	f.endWindow()
	if linked == 0 || f.s.LinkedBytes() != linked {
		t.Fatalf("%d bytes were linked before runs were replaced, and %d after", linked, f.s.LinkedBytes())
	}

	write(position(3, 10, 3, 9), p0)
	write(position(3, 11, 3, 9), p0)
	f.writtenRunFile()
	p.start(p.leave(func() *simdisk.Disk { return p.d.Crash(nil) }))
	f = p.f
	f.commitTo(10)
	f.sweep()
	p.start(p.leave(func() *simdisk.Disk { return p.d.Clone() }))
	f = p.f
	write(opening(position(4, 12, 3, 10)), md)
	f.commitTo(12)
	f.sweep()
	if n := f.journalFiles(runFiles); n != 0 {
		t.Errorf("%d run files are left after a checkpoint", n)
	}
	f.close()
	if n := pool.InUse(); n != 0 {
		t.Errorf("%d bytes of slabs were not released", n)
	}
	t.Logf("%d steps, %d power cuts, %d of them twice, %d alike", p.steps, p.crashes, p.reopens, p.skipped)
}
