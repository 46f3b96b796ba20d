package wal

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// directNode has a store that writes past the page cache, as one with the defaults does.
func directNode(t *testing.T, segmentBytes int64) *node {
	o := smallStore(waltest.Pool(t))
	o.Journal.FileBytes, o.Store.SegmentMaxBytes = 16<<20, segmentBytes
	o.Store.DirectBytes, o.Store.WriteOutBytes = DefaultDirectBytes, DefaultWriteOutBytes
	return openNode(t, simdisk.New(simdisk.Options{}), o)
}

// A pad after the last bytes of a block takes the next block, too, and so crosses the end of a piece.
func TestStore_ASegmentMayEndAnywhereBeforeTheEndOfAPiece(t *testing.T) {
	for short := range 6 {
		n := directNode(t, writeBufferBytes)
		n.publish(1000, p0)
		first := int(n.s.PendingBytes())
		n.publish(writeBufferBytes-short-format.SegmentHeaderLen-first-(first-1000), p0)
		if end := format.SegmentHeaderLen + int(n.s.PendingBytes()); end != writeBufferBytes-short {
			t.Fatalf("the first segment ends at %d", end)
		}
		for range 6 {
			n.publish(minWritePieceBytes, p0)
		}
		n.sweep()
		n.check()
		n.close()
	}
}

func TestStore_LargeWritesEndAtMultiplesOfAPiece(t *testing.T) {
	n := directNode(t, DefaultSegmentMaxBytes)
	n.publish(20_000, p0)
	n.sweep()
	for range 20 {
		n.publish(300_001, p0)
	}
	st, large := n.s.streams.get(p0), 0
	end := st.writeOffset + st.pendingBytes
	n.d.Hold(func(op *ring.Op) bool {
		if to := op.Off + int64(len(op.Buf)); op.Kind == ring.Write && op.FD == st.active.directFD && to < end {
			if large++; to%minWritePieceBytes != 0 {
				t.Errorf("a write from %d to %d", op.Off, to)
			}
		}
		return false
	})
	n.sweep()
	if large == 0 {
		t.Error("nothing was written past the page cache")
	}
	n.d.Hold(nil)
	n.check()
	n.close()
}

// Who waits for a writeback pass publishes nothing that would set its pace.
func TestStore_AWriteOutThatSomebodyWaitsForIsNotPaced(t *testing.T) {
	for name, wait := range map[string]func(*Store){
		"for memory":                func(s *Store) { s.FreeMemory() },
		"for memory, amid the pass": func(s *Store) { s.RequestSweep(); s.Step(s.now); s.FreeMemory() },
		"a catch-up":                func(s *Store) { s.Skip(p1, 100, func() {}) },
	} {
		t.Run(name, func(t *testing.T) {
			n := directNode(t, DefaultSegmentMaxBytes)
			for range 16 {
				n.publish(minWritePieceBytes, p0)
				n.now += time.Millisecond
			}
			wait(n.s)
			if took := n.until(func() bool { return n.s.PendingBytes() == 0 }); took > DefaultSlicePause {
				t.Errorf("it took %v of simulated time", took)
			}
			n.sweep()
			if n.s.writer.isUrgent() {
				t.Error("the next ones aren't paced either")
			}
			n.close()
		})
	}
}
