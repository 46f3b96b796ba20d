package wal

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/inspect"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

var everyKind = []StreamID{p0, p1, le, md}

func loseJournal(d *simdisk.Disk) *simdisk.Disk {
	// Otherwise a power cut would bring back the files that the journal has just renamed or removed.
	_, _ = diskio.NewBlocking(d).Run(ring.Op{Kind: ring.SyncDir, Path: testJournalDir})
	d.RemoveAll(testDataDir + "/" + format.JournalDir)
	return d
}

func truncateFile(t testing.TB, d *simdisk.Disk, path string, size int64) {
	t.Helper()
	io := diskio.NewBlocking(d)
	op, err := io.Run(ring.Op{Kind: ring.Open, Path: path})
	if err != nil {
		t.Fatal(err)
	}
	fd := op.FD
	for _, kind := range []ring.Kind{ring.Truncate, ring.Sync, ring.Close} {
		if _, err := io.Run(ring.Op{Kind: kind, FD: fd, Size: size}); err != nil {
			t.Fatal(err)
		}
	}
}

// checkpointed returns how many records of each stream the checkpoint table covers.
func (n *node) checkpointed() map[StreamID]int {
	counts := map[StreamID]int{}
	for _, st := range n.s.streamList {
		counts[st.id] = int(max(st.durableCheckpoint.Next, 1) - 1)
	}
	return counts
}

// wantRecovered opens a disk that may have lost its newest records. Nothing may be quarantined, each stream must have
// at least so many records, and all must stay intact through further starts and publishes.
func (n *node) wantRecovered(d *simdisk.Disk, o OpenOptions, atLeast map[StreamID]int) {
	n.t.Helper()
	m := openNode(n.t, d, o)
	for id, values := range n.sealed {
		last := int(m.rec.LastSequences[id])
		if last < atLeast[id] {
			n.t.Fatalf("%v ends at %d, want at least %d; quarantined: %+v", id, last, atLeast[id], m.rec.Quarantined)
		}
		m.acked[id], m.sealed[id] = slices.Clone(values[:last]), slices.Clone(values[:last])
	}
	for start, publishes := range []bool{false, true, true, false} {
		if len(m.rec.Quarantined) > 0 || m.rec.Metadata != nil {
			n.t.Fatalf("start %d quarantined %+v and the metadata %+v", start, m.rec.Quarantined, m.rec.Metadata)
		}
		m.checkLogs()
		m.settle()
		if start != 1 {
			m.sweep()
		}
		m.check()
		if publishes {
			m.publish(100, everyKind...)
		}
		m.kill()
		m = m.reopen(m.d.Crash(nil), o)
	}
	m.kill()
}

// tornCopies returns the disk as a kill leaves it when it interrupts the write that has just extended a file.
func tornCopies(t *testing.T, d *simdisk.Disk, sizes map[string]int) (copies []*simdisk.Disk) {
	for _, path := range d.Paths() {
		if !slices.Contains([]string{".mqs", ".mql", ".log"}, filepath.Ext(path)) {
			continue
		}
		before, known := sizes[path]
		sizes[path] = len(d.ReadFile(path))
		for _, size := range []int{before + 2, (before + sizes[path]) / 2, format.SegmentHeaderLen + 20} {
			if known && before < size && size < sizes[path] {
				c := d.Clone()
				truncateFile(t, c, path, int64(size))
				copies = append(copies, c)
			}
		}
	}
	return copies
}

func TestOpen_AKillAndALostJournalCostOnlyTheNewestRecords(t *testing.T) {
	killEvery := testsize.Pick(t, 7, 2)
	for _, name := range []string{"messages", "batches", "run files"} {
		t.Run(name, func(t *testing.T) {
			o := runStore(ring.NewPool(256 << 20))
			o.Store.DirectBytes = -1 // one write at a time, so there are no holes
			n := openNode(t, simdisk.New(simdisk.Options{}), o)
			n.batches = name == "batches"
			n.j.AllowRunFiles(name == "run files")
			sizes, kills := map[string]int{}, 0
			n.d.OnStep(func(op *ring.Op) {
				if !slices.Contains([]ring.Kind{ring.Write, ring.Open, ring.Link, ring.Rename}, op.Kind) {
					return
				}
				for _, d := range append(tornCopies(t, n.d, sizes), n.d.Clone()) {
					if kills++; kills%killEvery == 0 {
						n.wantRecovered(loseJournal(d), o, n.checkpointed())
					}
				}
			})
			for i := range 24 {
				n.publish(runSize, p0, p0, p0, p0)
				n.publish([]int{10, 700, 3000}[i%3], p1, le, md)
				if i%8 == 5 { // ahead of the logs' files
					n.s.SaveSnapshot(SnapshotMetadata, uint64(len(n.acked[md])), n.j.Epoch(), []byte("metadata"))
					n.s.SaveSnapshot(SnapshotCursors, uint64(len(n.acked[le])), n.j.Epoch(), []byte("cursors"))
				}
				n.settle()
				if i%3 == 2 {
					n.endWindow()
					n.sweep()
				}
			}
			n.d.OnStep(nil)
			if linked := n.s.LinkedBytes() > 0; kills < 100 || linked != (name == "run files") {
				t.Errorf("%d kills; run files were linked: %v", kills, linked)
			}
			n.close()
		})
	}
}

// killedInWriteback returns a killed node, and the segment of p0 that ends with two records beyond the checkpoint.
func killedInWriteback(t *testing.T) (n *node, o OpenOptions, path string, checkpoint int64) {
	o = smallStore(waltest.Pool(t))
	n = lived(t, o)
	for n.s.streams.get(p0).writeOffset > 16<<10 {
		n.publish(3000, p0)
		n.sweep()
	}
	path, checkpoint = n.activePath(p0)
	n.publish(5000, p0, p0)
	n.s.FreeMemory()
	n.settle()
	if size := int64(len(n.d.ReadFile(path))); size < checkpoint+10000 {
		t.Fatalf("the segment has %d bytes, and its checkpoint is at %d", size, checkpoint)
	}
	n.kill()
	return n, o, path, checkpoint
}

func TestOpen_ATornEndIsCutEvenIfThatStartIsInterrupted(t *testing.T) {
	n, o, path, checkpoint := killedInWriteback(t)
	d, atLeast := loseJournal(n.d.Crash(keepAll)), map[StreamID]int{p0: len(n.acked[p0]) - 1}
	truncateFile(t, d, path, checkpoint+7000)
	d.OnStep(func(op *ring.Op) {
		if slices.Contains([]ring.Kind{ring.Truncate, ring.WriteSync, ring.Rename}, op.Kind) {
			for _, c := range []*simdisk.Disk{d.Clone(), d.Crash(nil)} {
				n.wantRecovered(c, o, atLeast)
			}
		}
	})
	m := openNode(t, d, o)
	m.sweep()
	d.OnStep(nil)
	m.close()
}

// What may hide intact records is never taken for a torn end. The operator can still cut the file there.
func TestOpen_DamageNearTheEndIsQuarantinedUntilTheFileIsTruncated(t *testing.T) {
	for name, damage := range map[string]func(b []byte){
		"a length beyond the end": func(b []byte) { b[1] = 1 },
		"a hole":                  func(b []byte) { clear(b[:ring.BlockSize]) },
		"a changed value":         func(b []byte) { b[1000]++ },
	} {
		t.Run(name, func(t *testing.T) {
			n, o, path, checkpoint := killedInWriteback(t)
			d := loseJournal(n.d.Clone())
			b := d.ReadFile(path)
			damage(b[checkpoint:])
			d.WriteFile(path, b)
			var report QuarantineReport
			for range 3 {
				m := openNode(t, d, o)
				m.settle()
				m.close()
				if len(m.rec.Quarantined) != 1 || !bytes.Equal(d.ReadFile(path), b) {
					t.Fatalf("the file has changed, or is not quarantined: %+v", m.rec.Quarantined)
				}
				report = m.rec.Quarantined[0]
				d.RemoveFile(report.Report)
			}
			truncateFile(t, d, report.Path, report.Offset)
			n.wantRecovered(d, o, map[StreamID]int{p0: len(n.acked[p0]) - 2})
		})
	}
}

func TestOpen_APartitionCanBeCutBeforeItsFirstRecord(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.publish(100, p0, p0, p1, le, md)
	n.sweep()
	n.kill()
	d := loseJournal(n.d.Clone())
	d.Damage(segmentPath(p0, 1), format.SegmentHeaderLen+80, 0xFF)
	m := openNode(t, d, o)
	m.settle()
	m.close()
	if len(m.rec.Quarantined) != 1 {
		t.Fatalf("quarantined: %+v", m.rec.Quarantined)
	}
	report := m.rec.Quarantined[0]
	d.RemoveFile(report.Report)
	truncateFile(t, d, report.Path, report.Offset)
	n.wantRecovered(d, o, map[StreamID]int{p1: 1})
}

// The journal shows that the record was durable, or the partition's checkpoint does.
func TestOpen_ATruncatedSegmentIsNotATornEnd(t *testing.T) {
	for _, journalLost := range []bool{false, true} {
		t.Run(fmt.Sprint("journal lost: ", journalLost), func(t *testing.T) {
			n, o, path, checkpoint := killedInWriteback(t)
			n = n.reopen(n.d.Clone(), o)
			for range 40 {
				n.publish(9000, p1)
			}
			n.close()
			if journalLost {
				loseJournal(n.d)
			} else {
				n.d.RemoveFile(tableTestPath)
				n.d.RemoveFile(format.StreamDir(testDataDir, 0, p0) + "/" + format.CheckpointFile)
			}
			truncateFile(t, n.d, path, checkpoint+7000)
			m := openNode(t, n.d, o)
			m.settle()
			m.close()
			if len(m.rec.Quarantined) != 1 || len(n.d.ReadFile(path)) != int(checkpoint)+7000 {
				t.Fatalf("the file has changed, or is not quarantined: %+v", m.rec.Quarantined)
			}
			if !journalLost { // deleting the report accepts the loss
				n.d.RemoveFile(m.rec.Quarantined[0].Report)
				n.wantRecovered(n.d, o, map[StreamID]int{p0: len(n.acked[p0]) - 1})
			}
		})
	}
}

func TestOpen_ADamagedFirstRecordOfTheLedgerIsNotATornEnd(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.publish(100, le, le)
	n.close()
	loseJournal(n.d).Damage(ledgerTestPath, format.SegmentHeaderLen+80, 0xFF)
	before := n.d.ReadFile(ledgerTestPath)
	if m, err := tryNode(t, n.d, o); err == nil {
		m.close()
		t.Error("the start was not refused")
	}
	if !bytes.Equal(n.d.ReadFile(ledgerTestPath), before) {
		t.Error("the ledger has changed")
	}
}

func TestInspect_TheRecordOfASkippedLogIsNotDamage(t *testing.T) {
	path := filepath.Join(t.TempDir(), format.SkippedName(Ledger, 7))
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := inspect.File(path, func(f inspect.Finding) error { return fmt.Errorf("found %+v", f) }); err != nil {
		t.Error(err)
	}
}
