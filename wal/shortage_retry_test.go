package wal

import (
	"bytes"
	"errors"
	"log/slog"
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

// TestStore_OutOfDescriptorsWaitsAndGoesOn lets every opening of a file fail for lack of descriptors: the store gives
// back what it can, waits and loses nothing, and goes on by itself.
func TestStore_OutOfDescriptorsWaitsAndGoesOn(t *testing.T) {
	for _, err := range []error{syscall.EMFILE, syscall.ENFILE} {
		t.Run(err.Error(), func(t *testing.T) {
			o := smallStore(waltest.Pool(t))
			var logged bytes.Buffer
			o.Store.Logger = slog.New(slog.NewTextHandler(&logged, nil))
			n := lived(t, o)
			n.publish(3000, p0, p1) // written, and so kept open
			n.now += DefaultWriteOutEvery
			n.settle()
			if n.s.files.openCount == 0 {
				t.Fatal("the test needs open files")
			}

			remove := n.d.Inject(simdisk.Fault{Kind: ring.Open, Err: err})
			for range 4 {
				n.publish(3000, p0, p1, p2, le, md)
			}
			n.s.SaveSnapshot(SnapshotCursors, uint64(len(n.acked[le])), n.j.Epoch(), []byte("cursors"))
			n.now += DefaultWriteOutEvery
			n.settle()
			done := false
			req := ReadRequest{Stream: p0, From: 1, Done: func(*ReadRequest) { done = true }}
			n.s.Read(&req)
			for range 30 {
				n.s.RequestSweep()
				n.now += shortageRetryInterval
				n.settle()
			}
			if n.s.Err() != nil || done {
				t.Fatalf("failed with %v, the read with %v", n.s.Err(), req.Err)
			}
			if n.s.files.openCount > 0 {
				t.Errorf("%d files are kept open", n.s.files.openCount)
			}
			if got := strings.Count(logged.String(), "out of file descriptors"); got != 1 {
				t.Errorf("logged %d times:\n%s", got, logged.String())
			}

			remove()
			n.now += shortageRetryInterval
			n.settle()
			if !done || req.Err != nil || req.Chunk == nil {
				t.Fatalf("the read that waited: %v, %v", req.Chunk, req.Err)
			}
			req.Chunk.Release()
			n.now += shortageOverAfter
			n.sweep()
			if !strings.Contains(logged.String(), "file descriptors are available again") || n.s.sweep.hasUnsweptData() {
				t.Errorf("it isn't over, unswept %v:\n%s", n.s.sweep.hasUnsweptData(), logged.String())
			}
			n.check()
			n.close()
			n = n.reopen(n.d, o)
			if n.rec.Rounds > 1 {
				t.Errorf("%d rounds were replayed after an orderly end", n.rec.Rounds)
			}
			n.check()
			n.close()
		})
	}
}

// TestStore_OutOfDescriptorsWhileFailed has a read wait for a descriptor when the store fails: reads go on, so does
// this one.
func TestStore_OutOfDescriptorsWhileFailed(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := lived(t, o)
	n.s.files.closeIdle()
	n.settle()
	remove := n.d.Inject(simdisk.Fault{Kind: ring.Open, Err: syscall.EMFILE})
	done := false
	req := ReadRequest{Stream: p0, From: 1, Done: func(*ReadRequest) { done = true }}
	n.s.Read(&req)
	n.publish(100, p0)
	n.now += DefaultWriteOutEvery
	n.settle()
	n.s.fail("test", "file", errors.New("broken"))
	remove()
	if next := n.s.Step(n.now); next > n.now+shortageRetryInterval {
		t.Fatalf("wants to be called in %v", next-n.now)
	}
	n.now += shortageRetryInterval
	n.settle()
	if !done || req.Err != nil || req.Chunk == nil {
		t.Fatalf("the read that waited: %v, %v", req.Chunk, req.Err)
	}
	req.Chunk.Release()
	n.closeStore()
	n.closeJournal()
}

// TestOpen_OutOfDescriptorsIsAnError gives the descriptors of a start to others: it says so, and works once they are
// back.
func TestOpen_OutOfDescriptorsIsAnError(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := lived(t, o)
	n.kill()
	d := n.d.Crash(nil)
	remove := d.Inject(simdisk.Fault{Kind: ring.Open, Path: "*" + format.SegmentSuffix, Err: syscall.EMFILE})
	if _, err := tryNode(t, d, o); !errors.Is(err, syscall.EMFILE) {
		t.Fatalf("opened with %v", err)
	}
	remove()
	n = n.reopen(d, o)
	n.check()
	n.close()
}

// TestShortage_IsLoggedRarely has a shortage for an hour, tried again each second.
func TestShortage_IsLoggedRarely(t *testing.T) {
	var logged bytes.Buffer
	s := &Store{log: slog.New(slog.NewTextHandler(&logged, nil))}
	w := &retryQueue{beginMessage: "nothing left", endMessage: "there is some again"}
	fail := true
	var try func()
	try = func() {
		if fail {
			w.wait(s, "write", syscall.ENOSPC, try)
		}
	}
	try()
	for ; s.now < time.Hour; s.now += shortageRetryInterval {
		w.step(s)
	}
	if got := strings.Count(logged.String(), "nothing left"); got != 7 { // at 0, 1, 2, 4, 8, 16 and 32 minutes
		t.Errorf("logged %d times:\n%s", got, logged.String())
	}
	if strings.Contains(logged.String(), w.endMessage) {
		t.Error("it was called over")
	}
	fail = false
	for range 60 {
		s.now += shortageRetryInterval
		w.step(s)
	}
	if got := strings.Count(logged.String(), w.endMessage); got != 1 || w.nextStepAt() != Never {
		t.Errorf("its end was logged %d times, next step at %v", got, w.nextStepAt())
	}
}

// TestStore_FlushesOfOneFileMayEndInAnyOrder has a file flushed early, for its descriptor, and by a sweep that is done
// first.
func TestStore_FlushesOfOneFileMayEndInAnyOrder(t *testing.T) {
	n := lived(t, smallStore(waltest.Pool(t)))
	n.publish(3000, p0)
	n.now += DefaultWriteOutEvery
	n.settle()
	var early *ring.Op
	n.d.Hold(func(op *ring.Op) bool {
		if early == nil && op.Kind == ring.Sync {
			early = op
		}
		return op == early
	})
	n.s.files.reclaimDescriptors()
	if n.s.files.flushesInFlight != 1 {
		t.Fatalf("%d files are flushed early", n.s.files.flushesInFlight)
	}
	n.s.RequestSweep()
	for before := n.s.Durable(); n.s.Durable() == before; n.now += time.Millisecond {
		n.s.Step(n.now)
		n.d.Poll()
	}
	n.d.Hold(nil)
	n.settle()
	if n.s.files.dirtyBytes != 0 {
		t.Errorf("%d bytes count as written and not flushed, although all are flushed", n.s.files.dirtyBytes)
	}
	n.publish(3000, p0)
	n.sweep()
	n.check()
	n.close()
}

// TestStore_OutOfDescriptorsForADirectory lets directories find no descriptor to be flushed or listed with: nothing has
// failed to be flushed then, so that everything goes on once there is one.
func TestStore_OutOfDescriptorsForADirectory(t *testing.T) {
	for _, c := range []struct {
		name string
		do   func(n *node)
	}{
		{"a sweep", func(n *node) { n.publish(100, p2) }},
		{"a deletion", func(n *node) { n.drop(p0.Topic) }},
		{"a partition that restarts", func(n *node) {
			n.s.Reset(p0, 1, nil)
			delete(n.acked, p0)
		}},
		{"a larger checkpoint table", func(n *node) {
			var many []StreamID
			for i := range format.MinTableRows {
				many = append(many, StreamID{Kind: Messages, Topic: 3, Partition: uint16(i)})
			}
			n.publish(1, many...)
		}},
	} {
		for _, kind := range []ring.Kind{ring.SyncDir, ring.ReadDir} {
			t.Run(c.name, func(t *testing.T) {
				n := lived(t, smallStore(waltest.Pool(t)))
				for skip := range 6 {
					remove := n.d.Inject(simdisk.Fault{Kind: kind, Skip: skip, Err: syscall.EMFILE})
					if skip == 0 {
						c.do(n)
					} else {
						n.publish(10, StreamID{Kind: Messages, Topic: 4, Partition: uint16(skip)})
					}
					n.s.RequestSweep()
					for range 3 {
						n.settle()
						n.now += shortageRetryInterval
					}
					remove()
				}
				n.settle()
				n.sweep()
				if n.s.Durable() != n.j.Flushed() || len(n.s.drops.list)+len(n.s.resets.list) > 0 {
					t.Errorf("durable up to %d of %d, %d deletions and %d restarts are under way", n.s.Durable(), n.j.Flushed(),
						len(n.s.drops.list), len(n.s.resets.list))
				}
				if slices.ContainsFunc(n.d.Paths(), func(p string) bool { return strings.Contains(p, format.DeletedPrefix) }) {
					t.Error("files of the deleted topic are left")
				}
				n.check()
				n.close()
			})
		}
	}
}

func TestStore_FileLimitBoundsFilesWithUnflushedWrites(t *testing.T) {
	const limit, inFlight = 64, 64
	o := smallStore(waltest.Pool(t))
	o.Store.FileLimit, o.Journal.FileBytes = limit, 4<<20 // no checkpoint flushes the files
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	most := 0
	n.d.OnStep(func(*ring.Op) { most = max(most, n.s.files.openCount) })
	for range 2 { // the files are created, then reopened
		for p := range uint16(400) {
			n.publish(10, StreamID{Kind: Messages, Topic: 1, Partition: p})
		}
		n.until(func() bool { return n.s.Written() == n.j.Flushed() })
	}
	n.check()
	if most > limit+inFlight {
		t.Errorf("%d files were open at once with a limit of %d", most, limit)
	}
	n.kill()
	n = n.reopen(n.d.Crash(nil), o)
	n.sweep()
	n.check()
	n.close()
}
