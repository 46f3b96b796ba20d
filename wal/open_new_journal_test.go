package wal

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// withoutJournal returns a node that was closed after several starts and whose journal was moved away then, with the
// epoch of its last start.
func withoutJournal(t *testing.T, o OpenOptions) (*node, Epoch) {
	t.Helper()
	n, last := lived(t, o), Epoch(0)
	for range 3 {
		n.close()
		n = n.reopen(n.d, o)
		last = n.j.Epoch()
		for _, id := range []StreamID{p0, le, md} {
			n.sealed[id] = append(n.sealed[id], "opened")
			r := Record{Sequence: Sequence(len(n.sealed[id])), LeaderEpoch: last, Value: []byte("opened")}
			if err := n.j.Append(id, &r); err != nil {
				t.Fatal(err)
			}
		}
		n.publish(100, p1)
	}
	n.close()
	n.removeFiles(testDataDir + "/" + format.JournalDir + "/")
	return n, last
}

// TestOpen_NewJournalContinuesTheEpoch has nothing but the store's files, or one kind of them: records of this
// start must not look older than those of the starts before.
func TestOpen_NewJournalContinuesTheEpoch(t *testing.T) {
	for name, gone := range map[string][]string{
		"all files":     nil,
		"metadata only": {format.TopicsDir, format.LedgerDir},
		"ledger only":   {format.TopicsDir, format.MetadataDir},
		"messages only": {format.LedgerDir, format.MetadataDir},
	} {
		t.Run(name, func(t *testing.T) {
			o := smallStore(waltest.Pool(t))
			n, last := withoutJournal(t, o)
			for _, dir := range gone {
				n.removeFiles(testDataDir + "/" + dir + "/")
			}
			for i := range Epoch(3) {
				m, err := tryNode(t, n.d, o)
				if err != nil {
					t.Fatal(err)
				}
				if m.j.Epoch() != last+1+i || m.rec.Epoch != last+1+i {
					t.Errorf("start %d has epoch %d, the last one before had %d", i, m.j.Epoch(), last)
				}
				if i == 0 && m.rec.DedupLost == nil {
					t.Error("nothing says that the producers' windows are lost")
				}
				m.close()
			}
		})
	}
}

// TestOpen_NewJournalSurvivesPowerCuts ends the start that finds no journal, and what it takes from publishers then, at
// any time: nothing of the files is missing, and nothing that was acknowledged since.
func TestOpen_NewJournalSurvivesPowerCuts(t *testing.T) {
	cutEvery := testsize.Pick(t, 12, 1)
	o := smallStore(waltest.Pool(t))
	n, last := withoutJournal(t, o)
	d := n.d
	var live *node
	step := 0
	d.OnStep(func(op *ring.Op) {
		if op.Kind == ring.Read || op.Kind == ring.Stat || op.Kind == ring.Close {
			return // leaves nothing behind
		}
		if step++; step%cutEvery != 0 {
			return
		}
		from := n
		if live != nil {
			from = live
		}
		for _, fate := range []simdisk.Fate{simdisk.Drop, simdisk.Keep} {
			m := from.reopen(d.Crash(func(int, simdisk.Item) simdisk.Fate { return fate }), o)
			if len(m.rec.Quarantined) > 0 || m.rec.Metadata != nil {
				t.Fatalf("step %d: quarantined %+v, metadata %+v", step, m.rec.Quarantined, m.rec.Metadata)
			}
			if m.j.Epoch() <= last {
				t.Fatalf("step %d: epoch %d, it was %d", step, m.j.Epoch(), last)
			}
			for _, id := range []StreamID{p0, p1, le, md} {
				if got := m.rec.LastSequences[id]; int(got) < len(from.acked[id]) {
					t.Fatalf("step %d: %v ends with record %d of %d", step, id, got, len(from.acked[id]))
				}
			}
			if got, err := m.readAll(p0, 1, 0); err != nil || !slices.Equal(got[:len(from.acked[p0])], from.acked[p0]) {
				t.Fatalf("step %d: %d records read, %d acknowledged: %v", step, len(got), len(from.acked[p0]), err)
			}
			m.kill()
		}
	})
	live = n.reopen(d, o)
	for range 10 {
		live.publish(100, p0, p1, le, md)
	}
	live.sweep()
	live.publish(100, p0, p1, le, md)
	d.OnStep(nil)
	live.sweep()
	live.check()
	live.close()
	if step < 30 {
		t.Errorf("only %d steps", step)
	}
}

// TestOpen_ScansLargeRecordsAnywhere reads files without a journal whose records are larger than what is read at once,
// and end anywhere in the last block before the padding of a sweep.
func TestOpen_ScansLargeRecordsAnywhere(t *testing.T) {
	pool := ring.NewPool(256 << 20)
	o := smallStore(pool)
	o.Journal.FileBytes, o.Journal.MaxFiles, o.Journal.MaxRoundBytes = 16<<20, 4, 4<<20
	o.Store.SegmentMaxBytes = 64 << 20
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	for i := range 16 {
		n.publish(scanWindowBytes+i*513, p0)
		if i%2 == 1 {
			n.sweep()
		}
	}
	want := n.mustReadAll(p0, "before")
	n.close()
	n.removeFiles(testDataDir + "/" + format.JournalDir + "/")
	m := openNode(t, n.d, o)
	if got := m.mustReadAll(p0, "without the journal"); !slices.Equal(got, want) {
		t.Errorf("%d of %d messages are there", len(got), len(want))
	}
	m.close()
}
