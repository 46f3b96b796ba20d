package wal

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// longWindowNode returns a new node whose windows do not fill up.
func longWindowNode(t *testing.T) (*node, OpenOptions) {
	o := runStore(ring.NewPool(256 << 20))
	o.Journal.Runs.FileBytes, o.Journal.Runs.WindowBytes = 256<<10, 256<<10
	n := openNode(t, simdisk.New(simdisk.Options{SectorBytes: 4096}), o)
	n.j.AllowRunFiles(true)
	return n, o
}

// runFileContents returns what has been written to run files.
func (n *node) runFileContents() (all []byte) {
	for _, p := range n.journalPaths(runFiles) {
		if data := n.d.ReadFile(p); !format.AllZero(data) {
			all = append(all, data...)
		}
	}
	return all
}

// countSplitRounds publishes rounds of one record each, and returns how many of them wrote to a run file.
func (n *node) countSplitRounds(rounds, size int, id StreamID) (split int) {
	for range rounds {
		before := n.runFileContents()
		n.publish(size, id)
		if !bytes.Equal(before, n.runFileContents()) {
			split++
		}
		n.settle()
	}
	return split
}

func TestRuns_EndWhenRoundsBecomeSmall(t *testing.T) {
	n, o := longWindowNode(t)
	for burst := range 2 {
		if split := n.countSplitRounds(10, runSize, p0); split < 3 {
			t.Fatalf("burst %d: only %d rounds went to a run file", burst, split)
		}
		linked, split := n.s.LinkedBytes(), 0
		for range 20 {
			split += n.countSplitRounds(1, 100, p0)
			n.countSplitRounds(1, 100, le) // as when a consumer acknowledges
		}
		if split > 3 {
			t.Errorf("burst %d: %d of 20 small rounds went to a run file", burst, split)
		}
		n.sweep()
		if n.s.LinkedBytes() == linked {
			t.Errorf("burst %d was not linked", burst)
		}
	}
	n.check()
	n.reopen(n.d.Crash(nil), o).check()
}

func TestRuns_ContinuePastAFewSmallRoundsAndOtherPartitions(t *testing.T) {
	n, _ := longWindowNode(t)
	n.becomeBusy(p0)
	for i := range 3 {
		if n.countSplitRounds(1, runSize, p0) != 1 {
			t.Fatalf("large round %d went to the journal file", i)
		}
		n.countSplitRounds(3, 100, p0)
		if split := n.countSplitRounds(5, 100, p1); split != 0 {
			t.Errorf("%d rounds of a quiet partition went to a run file", split)
		}
	}
	n.endWindow()
	n.check()
}

func TestRuns_DoNotBeginWithASmallRound(t *testing.T) {
	n, _ := busyNode(t)
	if n.countSplitRounds(1, 100, p0) != 0 || n.countSplitRounds(1, runSize, p0) != 1 {
		t.Error("the run file did not begin with the first large round")
	}
	n.endWindow()
	n.check()
}

func TestRuns_DoNotBeginWhereSmallRoundsWouldSoonEndThem(t *testing.T) {
	n, _ := longWindowNode(t)
	for range 6 {
		n.countSplitRounds(3, runSize, p0) // enough for the average of a busy partition
		if n.journalFiles(runFiles) != 0 {
			t.Fatal("a run file was made")
		}
		n.countSplitRounds(4, 100, p0)
	}
}
