package wal

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func TestScrub_RepairsJournalDamageThatWouldFailTheNextStart(t *testing.T) {
	for name, c := range map[string]struct {
		file int
		off  int64
	}{
		"the key in the header":     {0, 25},
		"an unused file's header":   {1, 2000},
		"the first round":           {0, 4096 + 20},
		"a message":                 {0, 2*4096 + 300},
		"a round that spans pieces": {0, scrubReadBytes + 20_000},
	} {
		t.Run(name, func(t *testing.T) {
			o := scrubOptions(t)
			o.Journal.FileBytes, o.Store.ScrubJournal = 2<<20, true
			renew := false
			o.Store.Renew = func(SnapshotKind) { renew = true }
			n := openNode(t, simdisk.New(simdisk.Options{SectorBytes: 4096}), o)
			n.publish(500, p0)
			n.publish(scrubReadBytes+30_000, p0)
			n.close()
			n = n.reopen(n.d, o)
			n.d.Damage(n.journalPaths("*.mmj")[c.file], c.off, 1)
			if _, _, _, err := Open(o, n.d.Clone(), newMemory()); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("a start before the scrub: %v", err)
			}
			for range 120 {
				n.runFor(time.Second)
				if renew {
					renew = false
					n.publish(10, le)
				}
			}
			n.runFor(time.Hour)
			if n.s.Scrubbed().Damaged != 1 {
				t.Errorf("two passes should find the damage once: %+v", n.s.Scrubbed())
			}
			n.kill()
			n = n.reopen(n.d.Crash(nil), o)
			n.sweep()
			n.check()
			n.close()
		})
	}
}

func TestScrub_RaisesNoAlarmWhileTheJournalIsRecycled(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	o := runStore(scrubOptions(t).Store.Pool)
	o.Store.ScrubAfter, o.Store.ScrubEvery, o.Store.ScrubJournal = 1, 1, true
	n := openNode(t, simdisk.New(simdisk.Options{SectorBytes: 4096}), o)
	for range 4 {
		n.becomeBusy(p0)
		for range 40 {
			for range rng.IntN(12) {
				n.publish(1+rng.IntN(9000), p0)
			}
			n.s.Trim(p0, Sequence(len(n.acked[p0]))) // keeps the passes short
			for range rng.IntN(100) {
				n.now += maxScrubPostponement
				n.step()
			}
		}
		if got := n.s.Scrubbed(); got.Bytes == 0 || got.Damaged+got.Failed > 0 {
			t.Fatalf("%+v", got)
		}
		n.close()
		n = n.reopen(n.d, o)
	}
	n.close()
}

// These files are not scrubbed, so damage to them must cost nothing.
func TestOpen_SurvivesDamageToRedundantFiles(t *testing.T) {
	o := scrubOptions(t)
	n, _ := withSegments(t, o)
	n.close()
	index := n.s.streams.get(p0).indexPath(1)
	for _, file := range []string{"data/topics/1/0/checkpoint.mqc", index, "data/journal/0/mark"} {
		for _, off := range []int64{0, 4, 5, 20} { // magic, version, contents
			d := n.d.Clone()
			d.Damage(file, off, 0x10)
			m := n.reopen(d, o)
			m.check()
			m.close()
		}
	}
}
