package wal

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path"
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

func scrubOptions(t *testing.T) OpenOptions {
	t.Helper()
	o := smallStore(waltest.Pool(t))
	o.Store.ScrubAfter, o.Store.ScrubEvery, o.Store.FindGaps = time.Minute, time.Hour, true
	return o
}

// withSegments returns a node with several segments of p0, and the sequences that they begin with.
func withSegments(t *testing.T, o OpenOptions) (n *node, bases []Sequence) {
	t.Helper()
	n = openNode(t, simdisk.New(simdisk.Options{}), o)
	for range 70 {
		n.publish(2000, p0)
	}
	n.sweep()
	for _, seg := range n.s.streams.get(p0).segs {
		bases = append(bases, seg.base)
	}
	return n, bases
}

// saveState saves the snapshot that replaces a log, and returns the log.
func (n *node) saveState(kind SnapshotKind) StreamID {
	id, _ := logStreamForSnapshot(kind)
	n.s.SaveSnapshot(kind, uint64(len(n.acked[id])), n.j.Epoch(), bytes.Repeat([]byte("state"), 20))
	return id
}

func TestScrub_FindsDamageInTheNewestSegment(t *testing.T) {
	for _, restart := range []bool{false, true} {
		for _, off := range []int64{4, 20, 4096, 4098, 4200, 8191} { // header, length, value, padding
			o := scrubOptions(t)
			n := openNode(t, simdisk.New(simdisk.Options{}), o)
			n.publish(500, p0, p1)
			n.sweep()
			if restart {
				n.close()
				n = n.reopen(n.d, o)
			}
			n.d.Damage(segmentPath(p0, 1), off, 0x10)
			n.runFor(2 * time.Minute)
			got := n.s.Scrubbed()
			if got.Damaged != 1 || n.s.streams.get(p0).quarantineErr == nil || n.s.streams.get(p1).quarantineErr != nil {
				t.Errorf("offset %d, restart %t: %+v", off, restart, got)
			}
			n.close()
		}
	}
}

func TestScrub_DecodesRecordsLargerThanItsPieces(t *testing.T) {
	o := scrubOptions(t)
	o.Journal.FileBytes = 8 << 20
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.publish(scrubReadBytes-5000, le)
	n.publish(2*scrubReadBytes, le)
	n.runFor(2 * time.Minute)
	if got := n.s.Scrubbed(); got.Bytes < 3*scrubReadBytes || got.Damaged+got.Failed > 0 {
		t.Errorf("intact: %+v", got)
	}
	n.d.Damage("data/ledger/0/delivery.mql", 3*scrubReadBytes-10_000, 1)
	n.runFor(time.Hour)
	if n.s.Scrubbed().Damaged != 1 {
		t.Errorf("damaged: %+v", n.s.Scrubbed())
	}
	n.close()
}

func TestScrub_ReplacesDamagedStateFiles(t *testing.T) {
	for _, c := range []struct {
		pattern string
		off     int64 // -1 removes the file
	}{
		{"delivery.mql", 4200}, {"mmml-*", 4200}, {"cursor.mqc", 40}, {"mmms-*", 40}, {"dedup.mmdd", 40},
		{"*.mmck", 70}, {"*.mmck", 4096 + 70}, {"*.mmck", -1}, {"cursor.mqc", -1}, {"dedup.mmdd", -1}, {"mmms-*", -1},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			o := scrubOptions(t)
			var asked []SnapshotKind
			o.Store.Renew = func(kind SnapshotKind) { asked = append(asked, kind) }
			n := openNode(t, simdisk.New(simdisk.Options{}), o)
			n.publish(500, p0, le, md)
			n.saveState(SnapshotCursors)
			n.saveState(SnapshotMetadata)
			n.sweep()
			for _, file := range n.d.Paths() {
				if ok, _ := path.Match(c.pattern, path.Base(file)); ok && c.off < 0 {
					n.d.RemoveFile(file)
				} else if ok {
					n.d.Damage(file, c.off, 1)
				}
			}
			for range 120 {
				for n.runFor(time.Second); len(asked) > 0; asked = asked[1:] {
					n.publish(10, n.saveState(asked[0]))
				}
			}
			n.runFor(2 * time.Hour)
			if n.s.Scrubbed().Damaged != 1 {
				t.Errorf("three passes should find the damage once: %+v", n.s.Scrubbed())
			}
			n.kill()
			n = n.reopen(n.d.Clone(), o)
			if n.rec.Metadata != nil || n.rec.DedupLost != nil || len(n.h.snapshots) != 3 {
				t.Errorf("the next start: %+v", n.rec)
			}
			n.check()
			n.close()
		})
	}
}

func TestScrub_ReportsMissingSegmentsAfterTheStart(t *testing.T) {
	for _, indexes := range []bool{true, false} {
		for gone := range 3 {
			o := scrubOptions(t)
			n, bases := withSegments(t, o)
			n.close()
			n.d.RemoveFile(segmentPath(p0, bases[gone]))
			for _, file := range n.d.Paths() {
				if !indexes && strings.HasSuffix(file, format.IndexSuffix) {
					n.d.RemoveFile(file)
				}
			}
			n = n.reopen(n.d, o)
			n.runFor(2 * gapCheckAfter)
			want := fmt.Sprintf("sequences %d to %d are missing", bases[gone], bases[gone+1]-1)
			if err := n.s.streams.get(p0).quarantineErr; err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("indexes %t: got %v, want %q", indexes, err, want)
			}
			n.close()
		}
	}
}

func TestScrub_ResumesAfterARestart(t *testing.T) {
	for _, crash := range []bool{false, true} {
		o := scrubOptions(t)
		o.Store.ScrubBytes, o.Store.FindGaps = scrubMinChargeBytes/30, false // two files a minute
		n, bases := withSegments(t, o)
		last := segmentPath(p0, bases[len(bases)-1])
		n.d.Damage(last, 4200, 1)
		for starts := 1; ; starts++ {
			n.runFor(o.Store.ScrubAfter + 160*time.Second)
			if n.s.Scrubbed().Damaged > 0 {
				if starts == 1 {
					t.Error("one run was enough for a whole pass")
				}
				break
			}
			if starts > len(bases) {
				t.Fatalf("crash %t: the last segment is never reached", crash)
			}
			if crash {
				n.kill()
			} else {
				n.close()
			}
			n = n.reopen(n.d.Clone(), o)
			n.publish(10, le)
		}
		n.runFor(time.Minute)
		if b := n.d.ReadFile(n.s.scrub.progress.path()); !bytes.Contains(b, []byte(`"base_sequence":0`)) {
			t.Errorf("after the pass: %s", b)
		}
		n.close()
	}
}

func TestScrub_RaisesNoAlarmWhileFilesChange(t *testing.T) {
	for seed := range uint64(8) {
		rng := rand.New(rand.NewPCG(seed, 0))
		o := scrubOptions(t)
		o.Store.ScrubAfter, o.Store.ScrubEvery, o.Store.SegmentMaxBytes = 1, 1, 150<<10
		n := openNode(t, simdisk.New(simdisk.Options{}), o)
		for range 3 {
			for range 300 {
				n.publish(1+rng.IntN(3000), p0, p1, le, md)
				switch rng.IntN(12) {
				case 0:
					n.saveState(SnapshotCursors)
				case 1:
					n.saveState(SnapshotMetadata)
				case 2:
					n.s.Trim(p0, Sequence(len(n.acked[p0])+rng.IntN(2)))
				case 3:
					n.s.Reset(p2, Sequence(len(n.acked[p2])+1), nil)
					n.sweep()
					n.publish(100, p2)
				}
				for range rng.IntN(20) {
					n.now += maxScrubPostponement // so that it does not yield
					n.step()
				}
			}
			if got := n.s.Scrubbed(); got.Bytes < scrubReadBytes || got.Damaged+got.Failed > 0 {
				t.Fatalf("seed %d: %+v", seed, got)
			}
			n.close()
			n = n.reopen(n.d, o)
		}
		n.close()
	}
}

func TestScrub_WaitingForADescriptorSurvivesTheCloseOfAFailedStore(t *testing.T) {
	o := scrubOptions(t)
	n, _ := withSegments(t, o)
	n.close()
	n = n.reopen(n.d, o)
	remove := n.d.Inject(simdisk.Fault{Kind: ring.Open, Path: "*.mqs", Err: syscall.EMFILE})
	n.runFor(2 * time.Minute)
	if !n.s.scrub.busy {
		t.Fatal("the scrubber is not waiting")
	}
	remove()
	n.s.fail("write", "a file", syscall.EIO)
	n.s.StartClose()
	n.s.Step(n.now)
	n.now += shortageRetryInterval
	n.settle()
	if !n.s.Closed() {
		t.Error("the store does not close")
	}
	n.closeJournal()
}

// With the journal lost, only the segments have the records that follow a damaged one.
func TestOpen_KeepsWhatFollowsDamageWhenTheJournalIsLost(t *testing.T) {
	for _, off := range []int64{4200, 6300} { // in the first and in the second record
		for fromEnd := range 2 {
			o := scrubOptions(t)
			n, bases := withSegments(t, o)
			n.close()
			n.removeFiles(testDataDir + "/journal/")
			n.d.RemoveFile("data/topics/1/0/" + format.CheckpointFile)
			file := segmentPath(p0, bases[len(bases)-1-fromEnd])
			n.d.Damage(file, off, 0x11)
			for start := range 3 {
				if n = n.reopen(n.d, o); len(n.rec.Quarantined) != 1 {
					t.Fatalf("%s, offset %d: start %d serves a shortened partition", file, off, start)
				}
				n.publish(10, p1)
				n.close()
				if start > 0 {
					n.d.RemoveFile(n.rec.Quarantined[0].Report)
				}
			}
			n.d.Damage(file, off, 0x11) // the operator repairs it
			for range 2 {
				n = n.reopen(n.d, o)
				n.publish(10, p0)
				n.sweep()
				if got, err := n.readAll(p0, 1, 0); err != nil || !slices.Equal(got, n.acked[p0]) {
					t.Errorf("%s, offset %d: %d of %d records, %v", file, off, len(got), len(n.acked[p0]), err)
				}
				n.close()
			}
		}
	}
}
