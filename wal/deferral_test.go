package wal

import (
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// trickle publishes one small message at a time to many partitions in turn, on a simulated clock. Its disk takes no
// time, so operations that end at the same instant were started together.
type trickle struct {
	*node
	o          OpenOptions
	partitions int
	every      time.Duration
	published  int
	// ops counts the finished operations by kind, and opsAt by kind and instant.
	ops   map[ring.Kind]int
	opsAt map[ring.Kind]map[time.Duration]int
	// The most memory that unwritten rounds have held, and the longest time without a checkpoint.
	maxHeldBytes           int64
	maxCheckpointGap       time.Duration
	lastCheckpointAt       time.Duration
	lastCheckpointedNumber RoundNumber
}

const trickleWriteOutMost = 8 << 20

// newTrickle returns a load whose rounds reach trickleWriteOutMost in 24 s, as 1,000 messages a second do with the
// engine's defaults.
func newTrickle(t *testing.T, edit func(*OpenOptions)) *trickle {
	o := smallStore(waltest.Pool(t))
	o.Journal.FileBytes, o.Journal.MinFiles, o.Journal.MaxFiles = 8<<20, 6, 6
	o.Store.SegmentMaxBytes, o.Store.LogRollBytes = 64<<20, 4<<20
	o.Store.WriteOutMost, o.Store.SweepMost = trickleWriteOutMost, 24<<20
	if edit != nil {
		edit(&o)
	}
	l := &trickle{node: openNode(t, simdisk.New(simdisk.Options{}), o), o: o, partitions: 300, every: 12 * time.Millisecond}
	l.settle()
	l.resetCounts()
	l.d.OnStep(func(op *ring.Op) {
		l.ops[op.Kind]++
		if l.opsAt[op.Kind] == nil {
			l.opsAt[op.Kind] = map[time.Duration]int{}
		}
		l.opsAt[op.Kind][l.now]++
	})
	return l
}

func (l *trickle) resetCounts() {
	l.ops, l.opsAt = map[ring.Kind]int{}, map[ring.Kind]map[time.Duration]int{}
}

// mostAtOnce returns the largest number of operations of a kind at one instant.
func (l *trickle) mostAtOnce(kind ring.Kind) (most int) {
	for _, n := range l.opsAt[kind] {
		most = max(most, n)
	}
	return most
}

// publishNext commits a message, and lets the store work until the next one is due.
func (l *trickle) publishNext() {
	l.t.Helper()
	due := l.now + l.every
	l.publish(100, StreamID{Kind: Messages, Topic: 1, Partition: uint16(l.published % l.partitions)})
	l.published++
	l.s.SetJournalSpace(l.j.SpaceForMessages())
	for l.now < due {
		if !l.step() {
			l.now = max(l.now, min(l.s.Step(l.now), due))
		}
	}
	l.maxHeldBytes = max(l.maxHeldBytes, int64(l.j.Flushed()-l.s.Written())*ring.BlockSize)
	if l.s.Durable() != l.lastCheckpointedNumber {
		l.lastCheckpointedNumber, l.lastCheckpointAt = l.s.Durable(), l.now
	}
	l.maxCheckpointGap = max(l.maxCheckpointGap, l.now-l.lastCheckpointAt)
}

func (l *trickle) runFor(d time.Duration) {
	l.t.Helper()
	for end := l.now + d; l.now < end; {
		l.publishNext()
	}
}

// runUntil publishes until done, and returns the time that it took.
func (l *trickle) runUntil(done func() bool) time.Duration {
	l.t.Helper()
	from := l.now
	for !done() {
		if l.now > from+10*time.Minute {
			l.t.Fatal("it takes more than 10 minutes")
		}
		l.publishNext()
	}
	return l.now - from
}

// runIntoSpreadPass publishes until a spread pass has written a few of its files.
func (l *trickle) runIntoSpreadPass() {
	l.t.Helper()
	l.runUntil(func() bool { return l.s.deferral.spreadsPass && l.s.writer.pass.nextStream > 10 })
}

// cutPowerAndCheck checks that every acknowledged message survives a power cut now.
func (l *trickle) cutPowerAndCheck() {
	l.t.Helper()
	d := l.d.Crash(nil)
	l.kill()
	n := l.reopen(d, l.o)
	n.sweep()
	n.check()
	n.close()
}

func TestDeferral_ManyQuietPartitionsAreVisitedOncePerSweepAndOneAtATime(t *testing.T) {
	t.Parallel()
	for name, fileLimit := range map[string]int{"enough descriptors": 0, "few descriptors": 100} {
		t.Run(name, func(t *testing.T) {
			l := newTrickle(t, func(o *OpenOptions) { o.Store.FileLimit = fileLimit })
			l.runFor(2 * time.Minute)
			// A checkpoint adds a few operations of its own.
			const sweeps, perCheckpoint = 5, 3
			for _, kind := range []ring.Kind{ring.Write, ring.Sync} {
				if got := l.ops[kind]; got < l.partitions || got > sweeps*(l.partitions+perCheckpoint) {
					t.Errorf("%d operations of kind %v for %d partitions", got, kind, l.partitions)
				}
			}
			for _, kind := range []ring.Kind{ring.Sync, ring.SyncDir, ring.Mkdir, ring.Open, ring.Close} {
				if most := l.mostAtOnce(kind); most > 1+perCheckpoint {
					t.Errorf("%d operations of kind %v at once", most, kind)
				}
			}
			if l.maxHeldBytes > 2*trickleWriteOutMost || l.maxCheckpointGap > DefaultSweepEvery+time.Second {
				t.Errorf("rounds held %d bytes, and checkpoints were %v apart", l.maxHeldBytes, l.maxCheckpointGap)
			}
			l.cutPowerAndCheck()
		})
	}
}

func TestDeferral_FewPartitionsAreWrittenEverySecond(t *testing.T) {
	l := newTrickle(t, nil)
	l.partitions = DefaultSliceFiles
	l.runFor(10 * time.Second)
	if perSecond := int64(time.Second/l.every) * ring.BlockSize; l.maxHeldBytes > 2*perSecond {
		t.Errorf("rounds held %d bytes, and %d are added in a second", l.maxHeldBytes, perSecond)
	}
	l.close()
}

func TestDeferral_ThePaceFollowsTheLoad(t *testing.T) {
	t.Parallel()
	// At the second rate, the usual gap between two files would take too long. At the third, any gap would.
	for _, every := range []time.Duration{12 * time.Millisecond, 1200 * time.Microsecond, 100 * time.Microsecond} {
		t.Run(every.String(), func(t *testing.T) {
			l := newTrickle(t, nil)
			l.partitions = 900
			l.runIntoSpreadPass()
			l.every = every
			upTo := l.s.writer.pass.upTo.Round
			l.runUntil(func() bool { return l.s.Durable() >= upTo })
			if l.maxHeldBytes > 2*trickleWriteOutMost || l.j.SpaceForMessages() < 1<<20 {
				t.Errorf("rounds held %d bytes, and the journal has %d left", l.maxHeldBytes, l.j.SpaceForMessages())
			}
			l.cutPowerAndCheck()
		})
	}
}

func TestDeferral_ASweepEndsWithinTheJournalsSpace(t *testing.T) {
	l := newTrickle(t, nil)
	l.partitions = 900
	l.runFor(15 * time.Second)
	const space = 2 << 20 // half of it lasts for 3 s, and the longest gap between the files would take 4.5 s
	l.s.SetJournalSpace(space)
	l.s.ScheduleSweep()
	l.s.Step(l.now)
	upTo := l.j.Flushed()
	l.runUntil(func() bool { return l.s.Written() >= upTo })
	if used := int64(l.j.Flushed()-upTo) * ring.BlockSize; used < space/4 || used > space/2+4*ring.BlockSize {
		t.Errorf("%d bytes were published during the sweep's writeback", used)
	}
	l.close()
}

func TestDeferral_EndsWhenSomeoneWaits(t *testing.T) {
	t.Parallel()
	for name, wait := range map[string]func(*Store){
		"a sweep": (*Store).RequestSweep, "memory": (*Store).FreeMemory, "a catch-up": (*Store).EndDeferral,
		"the journal": func(s *Store) { s.Hurry(); s.RequestSweep() },
	} {
		t.Run(name, func(t *testing.T) {
			l := newTrickle(t, nil)
			check := func(when string, upTo RoundNumber) {
				wait(l.s)
				if took := l.runUntil(func() bool { return l.s.Written() >= upTo }); took > 2*DefaultWriteOutEvery {
					t.Errorf("%s: writeback took %v", when, took)
				}
			}
			l.runFor(10 * time.Second)
			if l.s.Written() == l.j.Flushed() || l.s.PendingBytes() < 5*int64(time.Second/l.every)*100 {
				t.Fatal("writeback is not deferred")
			}
			check("while deferred", l.j.Flushed())
			l.partitions = 900 // 4.5 s at the longest gap
			l.runIntoSpreadPass()
			check("while spread", l.s.writer.pass.upTo.Round)
			l.close()
		})
	}
}

func TestDeferral_EndsForAReadOfAPendingRecordOnly(t *testing.T) {
	t.Parallel()
	l := newTrickle(t, nil)
	read := func(req ReadRequest) (found bool) {
		req.Stream = p0
		c, err := l.read(req)
		if err != nil {
			t.Fatal(err)
		}
		if c != nil {
			c.Release()
		}
		return c != nil
	}
	for _, when := range []string{"without a segment", "after the segment's end"} {
		l.runFor(10 * time.Second)
		_, last, _ := l.s.Bounds(p0)
		written := l.s.Written()
		read(ReadRequest{From: last + 1})
		read(ReadRequest{From: last, ByTime: true})
		l.runFor(2 * time.Second)
		if l.s.Written() != written {
			t.Errorf("%s: reads that wait for nothing ended the deferral", when)
		}
		if took := l.runUntil(func() bool { return read(ReadRequest{From: last}) }); took == 0 || took > 2*DefaultWriteOutEvery {
			t.Errorf("%s: the record could be read after %v", when, took)
		}
		l.runUntil(func() bool { return !l.s.writer.pass.active })
	}
	l.close()
}

func TestDeferral_EndsWhenCommitsStop(t *testing.T) {
	l := newTrickle(t, nil)
	l.runFor(10 * time.Second)
	if took := l.until(func() bool { return l.s.Written() == l.j.Flushed() }); took > 4*time.Second {
		t.Errorf("writeback took %v", took)
	}
	l.check()
	l.close()
}

func TestDeferral_AShutdownLeavesNothingToReplay(t *testing.T) {
	l := newTrickle(t, nil)
	l.runIntoSpreadPass()
	l.close() // the clock stands still
	n := l.reopen(l.d, l.o)
	if n.rec.Bytes != 0 && n.rec.Rounds > 1 {
		t.Errorf("%d rounds were replayed", n.rec.Rounds)
	}
	n.check()
	n.close()
}

func TestDeferral_AFailedFlushPreventsTheCheckpoint(t *testing.T) {
	l := newTrickle(t, nil)
	l.runIntoSpreadPass()
	durable, queue := l.s.Durable(), l.s.writer.pass.queue
	last := queue[len(queue)-1].id
	l.d.Inject(simdisk.Fault{Kind: ring.Sync, Path: segmentPath(last, 1), Count: 1, Err: unix.EIO})
	l.runUntil(func() bool { return l.s.Err() != nil })
	l.runFor(time.Second)
	if !errors.Is(l.s.Err(), unix.EIO) || l.s.Durable() != durable {
		t.Errorf("the store reports %v, and its checkpoint moved from round %d to %d", l.s.Err(), durable, l.s.Durable())
	}
	l.cutPowerAndCheck()
}

func TestFilePace_SideFilesAndRemovalsAreSpread(t *testing.T) {
	t.Parallel()
	l := newTrickle(t, func(o *OpenOptions) {
		o.Store.SegmentMaxBytes, o.Store.PaceRemovals = 2*format.SegmentHeaderLen, true // each sweep rolls every partition
	})
	l.partitions = 100
	l.runFor(70 * time.Second)
	if l.ops[ring.Rename] < 2*l.partitions || l.mostAtOnce(ring.Rename) > 4 {
		t.Errorf("%d side files were written, %d of them at once", l.ops[ring.Rename], l.mostAtOnce(ring.Rename))
	}
	for p := range l.partitions {
		l.publish(100, StreamID{Kind: Messages, Topic: 2, Partition: uint16(p)})
	}
	l.sweep()
	l.resetCounts()
	l.drop(2)
	took := l.runUntil(func() bool { return len(l.s.drops.list) == 0 })
	if l.ops[ring.Remove] < 2*l.partitions || l.mostAtOnce(ring.Remove) > 2 || took > 5*time.Second {
		t.Errorf("%d removals took %v, with %d at once", l.ops[ring.Remove], took, l.mostAtOnce(ring.Remove))
	}
	for _, path := range l.d.Paths() {
		if strings.Contains(path, format.DeletedPrefix) {
			t.Errorf("%s is left", path)
		}
	}
	l.close()
}

func TestFilePace_ATrimGoesOnWhenItsSideFileIsWritten(t *testing.T) {
	t.Parallel()
	l := newTrickle(t, func(o *OpenOptions) { o.Store.SegmentMaxBytes = 2 * format.SegmentHeaderLen })
	l.runFor(time.Minute)
	durable := l.s.Durable()
	l.runUntil(func() bool { return l.s.Durable() > durable }) // it queues a checkpoint file for each partition
	durable = l.s.Durable()
	countTrimmed := func() (n int) {
		for _, st := range l.s.streamList {
			if st.id.Kind == Messages && st.first > 1 {
				n++
			}
		}
		return n
	}
	for p := range l.partitions {
		l.s.Trim(StreamID{Kind: Messages, Topic: 1, Partition: uint16(p)}, 12)
	}
	if n := countTrimmed(); n > l.partitions/2 {
		t.Fatalf("%d trims were not blocked", n)
	}
	l.runUntil(func() bool { return !l.s.atomicWrites.busy() })
	if n := countTrimmed(); n != l.partitions || l.s.Durable() != durable {
		t.Errorf("%d partitions are trimmed, and the checkpoint moved from round %d to %d", n, durable, l.s.Durable())
	}
	l.close()
}

// Two streams count as many here, so that a power cut can be tried at every step of a spread sweep.
func TestDeferral_SurvivesPowerCutsAtEveryStep(t *testing.T) {
	t.Parallel()
	o := smallStore(ring.NewPool(512 << 20))
	o.Store.SliceFiles, o.Store.SegmentMaxBytes = 1, 12<<10
	o.Journal.FileBytes = 128 << 10
	p := &storePower{t: t, o: o, every: testsize.Pick(t, 10, 1), seen: map[uint64]bool{}}
	p.open(simdisk.New(simdisk.Options{SectorBytes: 4096}))
	n := p.n
	for range 3 {
		n.publish(3000, p0, p1, p2, le)
		n.s.ScheduleSweep()
		n.step()
		if !n.s.deferral.flushesFiles || (n.s.nextFileAt == Never && n.s.pauseUntil <= n.now) {
			t.Fatal("the sweep is not spread")
		}
		n.publish(100, p2) // after the sweep's round
		n.settle()
	}
	if n.s.Durable()+1 != n.j.Flushed() {
		t.Errorf("round %d is checkpointed, and %d is flushed", n.s.Durable(), n.j.Flushed())
	}
	n.close()
}
