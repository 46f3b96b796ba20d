package wal

import (
	"errors"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// A disk that gives one read of a start other bytes than those that are there takes nothing away unsaid: another
// place's, or those of before.
func TestOpen_OneWrongReadLosesNothing(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	faults := []simdisk.Fault{{Misdirect: ring.BlockSize}, {Misdirect: 16 * ring.BlockSize}}
	for stage := range 3 {
		for range 4 {
			n.publish(4000, p0, p1, le, md)
			if stage > 0 {
				n.publish(4000, p2, le)
			}
			faults = append(faults, simdisk.Fault{Stale: n.d.Clone()})
		}
		if stage < 2 {
			n.sweep()
			faults = append(faults, simdisk.Fault{Stale: n.d.Clone()})
		}
	}
	n.kill()
	for i, fault := range faults {
		for skip, hit := 0, true; hit; skip++ {
			d := n.d.Clone()
			hit = false
			fault.Kind, fault.Skip, fault.Count, fault.Hit = ring.Read, skip, 1, func() { hit = true }
			d.Inject(fault)
			again, err := tryNode(t, d, o)
			if errors.Is(err, ErrCorrupt) {
				continue // a start that is refused has lost nothing
			}
			if err != nil {
				t.Fatalf("fault %d, read %d: %v", i, skip, err)
			}
			n.compare(again, func(id StreamID, have int, err error) {
				t.Errorf("fault %d, read %d: %v has %d of %d records, and nothing is reported: %v", i, skip, id, have, len(n.acked[id]), err)
			})
			again.kill()
		}
	}
}

// A start that relied on the outdated table would remove segments that the real one lists, and a power cut before
// their replay would lose them.
func TestOpen_DoesNotRelyOnAnOutdatedTableThatWasReadTwice(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.publish(100, p0)
	n.sweep()
	old := n.d.Clone()
	n.publish(100, p0, p1)
	n.sweep()
	want := n.s.Durable()
	n.kill()

	d, hits := n.d.Clone(), 0
	d.Inject(simdisk.Fault{Kind: ring.Read, Path: format.TableFile, Stale: old, Count: 2, Hit: func() { hits++ }})
	again := openNode(t, d, o)
	defer again.kill()
	if got := again.s.Durable(); hits != 2 || got != want {
		t.Errorf("after %d stale reads, the start relies on the checkpoint of round %d, want %d", hits, got, want)
	}
	n.compare(again, func(id StreamID, have int, err error) { t.Errorf("%v has only %d records: %v", id, have, err) })
}

// compare calls missing for each stream of which another start has less than was acknowledged here, and doesn't say so.
func (n *node) compare(again *node, missing func(id StreamID, have int, err error)) {
	for id, want := range n.acked {
		if id.Kind != Messages {
			if last := int(again.rec.LastSequences[id]); last != len(want) && again.rec.Metadata == nil {
				missing(id, last, nil)
			}
			continue
		}
		if got, err := again.readAll(id, 1, 0); !errors.Is(err, ErrCorrupt) && (err != nil || !slices.Equal(got, want)) {
			missing(id, len(got), err)
		}
	}
}
