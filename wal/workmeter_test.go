package wal

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// workTotals has a store's figures for one kind of work.
type workTotals struct {
	count  uint64
	atDisk time.Duration
}

func (n *node) workTotals() (all [stat.WorkLimit]workTotals) {
	for _, w := range stat.Works {
		all[w].count, all[w].atDisk = n.s.o.Work.Load(w)
	}
	return all
}

// settleSlowly is settle on a disk whose operations take a millisecond.
func (n *node) settleSlowly() {
	n.d.SetTiming(simdisk.Options{
		Now:     func() time.Duration { return n.now },
		Latency: func(*ring.Op, *rand.Rand) time.Duration { return time.Millisecond },
	})
	defer n.d.SetTiming(simdisk.Options{})
	for n.s.Step(n.now); n.d.InFlight() > 0; n.s.Step(n.now) {
		n.now += time.Millisecond
		n.d.Poll()
	}
}

func TestWorkMeter_ChargesEachTaskToItsKind(t *testing.T) {
	r := newTrashRig(t)
	for _, task := range []struct {
		name   string
		start  func()
		counts [stat.WorkLimit]uint64
	}{
		{"a pass", r.s.FreeMemory, [stat.WorkLimit]uint64{stat.WorkWriteback: 1, stat.WorkSegmentRoll: 1}},
		{"a sweep", r.s.RequestSweep,
			[stat.WorkLimit]uint64{stat.WorkWriteback: 1, stat.WorkSweep: 1, stat.WorkCheckpoint: 1}},
		{"a removal", func() { r.s.Discard(testDataDir + "/old") }, [stat.WorkLimit]uint64{stat.WorkRemoval: 1}},
	} {
		r.create(testDataDir+"/old", make([]byte, obsoleteBytes))
		r.publish(100, p0)
		before := r.workTotals()
		task.start()
		r.settleSlowly()
		after := r.workTotals()
		for _, w := range stat.Works {
			count, atDisk := after[w].count-before[w].count, after[w].atDisk-before[w].atDisk
			if count != task.counts[w] || (count > 0) != (atDisk > 0) {
				t.Errorf("%s: %v counts %d in %v, want %d", task.name, w, count, atDisk, task.counts[w])
			}
		}
	}
}

func TestWorkMeter_LeavesOutThePausesOfATask(t *testing.T) {
	r := newTrashRig(t)
	r.discard("a")
	before := r.workTotals()[stat.WorkRemoval].atDisk
	steps := r.s.TrashBytes() / removalStepBytes
	for r.s.TrashBytes() > 0 {
		r.now += maxRemovalPause
		r.settleSlowly()
	}
	// The last operation removes the trash's directory.
	got, want := r.workTotals()[stat.WorkRemoval].atDisk-before, time.Duration(steps+1)*time.Millisecond
	if steps == 0 || got != want {
		t.Errorf("%d steps were at the disk for %v, want %v", steps, got, want)
	}
}
