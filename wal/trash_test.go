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

	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const (
	removalStepBytes = ring.MinShrinkAlignment
	obsoleteBytes    = 3 * removalStepBytes
)

// trashRig is a node that paces its removals. Its segments take two steps to free.
type trashRig struct {
	*node
	o OpenOptions
}

func newTrashRig(t *testing.T) *trashRig {
	o := smallStore(ring.NewPool(256 << 20))
	o.Journal.FileBytes, o.Journal.MaxRoundBytes = 1<<20, 512<<10
	o.Store.SegmentMaxBytes, o.Store.PaceRemovals, o.Store.ScrubBytes = removalStepBytes+512<<10, true, -1
	r := &trashRig{openNode(t, simdisk.New(simdisk.Options{SectorBytes: 4096}), o), o}
	r.publish(100, p2)
	r.sweep()
	return r
}

func (r *trashRig) create(file string, content []byte) {
	io := diskio.NewBlocking(r.d)
	op, err := io.Run(ring.Op{Kind: ring.Open, Path: file, Flags: ring.Create})
	if err == nil {
		_, err = io.Run(ring.Op{Kind: ring.Close, FD: op.FD})
	}
	if err != nil {
		r.t.Fatal(err)
	}
	r.d.WriteFile(file, content)
}

// discard hands the store a new file, while there is live traffic.
func (r *trashRig) discard(name string) {
	r.create(path.Join(testDataDir, name), make([]byte, obsoleteBytes))
	r.publish(100, p2)
	r.s.Discard(path.Join(testDataDir, name))
	r.settle()
}

// emptyTrash lets time pass until the trash is gone.
func (n *node) emptyTrash() {
	n.t.Helper()
	for range 20 {
		n.now += maxRemovalPause
		n.settle()
	}
	inTrash := func(p string) bool { return strings.Contains(p, format.TrashName(0)) }
	if n.s.TrashBytes() != 0 || n.s.Err() != nil || slices.ContainsFunc(n.d.Paths(), inTrash) {
		n.t.Fatalf("%d bytes remain in the trash, among %v: %v", n.s.TrashBytes(), n.d.Paths(), n.s.Err())
	}
}

func TestTrash_FreesOneStepAfterEachPause(t *testing.T) {
	r := newTrashRig(t)
	r.discard("a")
	for want := int64(obsoleteBytes - removalStepBytes); want > 0; want -= removalStepBytes {
		used, next := r.d.Used(), r.s.Step(r.now)
		if r.s.TrashBytes() != want || next != r.now+minRemovalPause {
			t.Fatalf("%d bytes wait for %v, want %d for %v", r.s.TrashBytes(), next-r.now, want, minRemovalPause)
		}
		r.now = next
		r.settle()
		if used-r.d.Used() != removalStepBytes {
			t.Fatalf("a step freed %d bytes", used-r.d.Used())
		}
	}
	r.emptyTrash()
}

func TestTrash_SurvivesAPowerCutAtEveryStep(t *testing.T) {
	for name, remove := range map[string]func(s *Store){
		"deletion":  func(s *Store) { s.DropTopic(p0.Topic) },
		"retention": func(s *Store) { s.Trim(p0, 13) },
		"reset":     func(s *Store) { s.Reset(p0, 100, func() {}) },
		"repair": func(s *Store) {
			s.Replace(p0, 100, func() { s.Trim(p0, 100) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTrashRig(t)
			for range 13 {
				r.publish(400<<10, p0)
				r.sweep()
			}
			first := segmentPath(p0, 1)
			whole, rng := r.d.ReadFile(first), rand.New(rand.NewPCG(1, 2))
			var cuts []*simdisk.Disk
			shrinks := 0
			r.d.OnStep(func(op *ring.Op) {
				if op.Kind == ring.Shrink {
					shrinks++
				}
				if r.s.trash.busy || r.s.trash.moves > 0 {
					random := func(int, simdisk.Item) simdisk.Fate { return simdisk.Fate(rng.IntN(2)) }
					cuts = append(cuts, r.d.Worst(), r.d.Crash(random))
				}
			})
			remove(r.s)
			for range 3 {
				r.sweep()
			}
			r.emptyTrash()
			if shrinks == 0 || r.d.ReadFile(first) != nil {
				t.Fatalf("the segment was not removed in steps: %v", r.d.Paths())
			}
			r.dropped[p0.Topic] = true // check reads from sequence 1
			for i, d := range cuts {
				for _, p := range d.Paths() {
					isFirst := path.Base(p) == path.Base(first) && p != segmentPath(p2, 1)
					if isFirst && !bytes.Equal(d.ReadFile(p), whole) {
						t.Fatalf("cut %d: %s came back changed", i, p)
					}
				}
				n := r.reopen(d, r.o)
				if len(n.rec.Quarantined) > 0 {
					t.Fatalf("cut %d: %v", i, n.rec.Quarantined)
				}
				n.emptyTrash()
				n.check()
				n.kill()
			}
		})
	}
}

func TestSnapshot_ALargeOneIsFlushedAndFreedInPieces(t *testing.T) {
	r := newTrashRig(t)
	r.publish(100, le)
	r.sweep()
	older, newer := strings.Repeat("a", removalStepBytes), strings.Repeat("b", removalStepBytes)
	r.s.SaveSnapshot(SnapshotCursors, 1, r.j.Epoch(), []byte(older))
	r.settle()
	var cuts []*simdisk.Disk
	unflushed, mostUnflushed, shrinks := 0, 0, 0
	r.d.OnStep(func(op *ring.Op) {
		if op.Kind == ring.Write {
			unflushed += len(op.Buf)
			mostUnflushed = max(mostUnflushed, unflushed)
		}
		if op.Kind == ring.Sync {
			unflushed = 0
		}
		if op.Kind == ring.Shrink {
			shrinks++
		}
		if op.Path != "" && op.Kind != ring.StatFS {
			cuts = append(cuts, r.d.Worst(), r.d.Crash(keepAll))
		}
	})
	r.s.SaveSnapshot(SnapshotCursors, 1, r.j.Epoch(), []byte(newer))
	r.emptyTrash()
	if mostUnflushed > atomicWriteFlushBytes || shrinks == 0 {
		t.Errorf("%d bytes were flushed at once, and the old file was shrunk %d times", mostUnflushed, shrinks)
	}
	for i, d := range cuts {
		for range 2 { // before and after the trash is emptied
			n := r.reopen(d, r.o)
			if got := n.h.snapshots[SnapshotCursors]; got != older && got != newer {
				t.Fatalf("cut %d: the snapshot has changed, and has %d bytes", i, len(got))
			}
			n.emptyTrash()
			n.close()
		}
	}
}

func TestTrash_OnlyUnlinksWhatOthersHave(t *testing.T) {
	const file, link = testDataDir + "/a", testDataDir + "/b"
	content := bytes.Repeat([]byte{7}, obsoleteBytes)
	for _, share := range []ring.Op{{Kind: ring.Open, Path: file}, {Kind: ring.Link, Path: file, Path2: link}} {
		r := newTrashRig(t)
		r.create(file, content)
		op, err := diskio.NewBlocking(r.d).Run(share)
		if err != nil {
			t.Fatal(err)
		}
		r.s.Discard(file)
		r.emptyTrash()
		got := r.d.ReadFile(link)
		if share.Kind == ring.Open {
			got = make([]byte, obsoleteBytes)
			_, err = r.d.ReadCached(op.FD, got, 0)
		}
		if !bytes.Equal(got, content) || r.d.ReadFile(file) != nil {
			t.Errorf("after %v, the file has changed or is still there: %v", share.Kind, err)
		}
	}
}

func TestTrash_UnlinksAfterAFailure(t *testing.T) {
	for _, kind := range []ring.Kind{ring.Freeable, ring.Mkdir, ring.Rename, ring.Shrink} {
		r := newTrashRig(t)
		used := r.d.Used()
		r.d.Inject(simdisk.Fault{Kind: kind, Err: syscall.EPERM, Count: 1})
		r.discard("a")
		if r.d.Used() != used || r.s.TrashBytes() != 0 {
			t.Errorf("after a failed %v, %d more bytes are in use", kind, r.d.Used()-used)
		}
	}
}

func TestTrash_CountsAsFreeAndIsEmptiedWhenSpaceIsLow(t *testing.T) {
	r := newTrashRig(t)
	r.discard("a")
	r.discard("b")
	pending := r.s.TrashBytes()
	r.d.SetCapacity(r.d.Used()) // another program has filled the disk
	r.s.freeSpace.nextLookupAt = r.now
	for r.step() {
		if free := r.s.FreeBytes(); free < pending {
			t.Fatalf("%d bytes are reported free, though the trash had %d", free, pending)
		}
	}
	if pending == 0 || r.s.TrashBytes() != 0 {
		t.Errorf("%d of %d bytes wait for a pause to end", r.s.TrashBytes(), pending)
	}
}

// A quota does not show in the free space. Here one shard reaches it, while another has the trash.
func TestTrash_OfAnotherStoreIsEmptiedBeforeTheDiskCountsAsFull(t *testing.T) {
	owner := newTrashRig(t)
	o := owner.o
	o.Store.Budgets = owner.s.o.Budgets
	writer := openNode(t, simdisk.New(simdisk.Options{}), o)
	owner.discard("a")
	writer.d.Inject(simdisk.Fault{Kind: ring.Write, Path: "*.mqs", Err: syscall.EDQUOT})
	writer.publish(100, p0)
	writer.sweep()
	if len(writer.s.spaceWaiters.retries) == 0 || writer.s.FreeBytes() == 0 {
		t.Fatalf("%d writes wait, with %d bytes free", len(writer.s.spaceWaiters.retries), writer.s.FreeBytes())
	}
	owner.settle()
	if owner.s.TrashBytes() != 0 {
		t.Fatalf("%d bytes remain in the trash", owner.s.TrashBytes())
	}
	for range 2 {
		writer.now += shortageRetryInterval
		writer.settle()
	}
	if writer.s.FreeBytes() != 0 {
		t.Error("the disk does not count as full, though emptying the trash did not help")
	}
}

func TestTrash_IsResumedAfterAShutdown(t *testing.T) {
	for _, full := range []bool{false, true} {
		r := newTrashRig(t)
		r.discard("a")
		want := r.s.TrashBytes()
		r.close()
		if full {
			r.d.SetCapacity(r.d.Used())
			want = 0
		}
		r.node = r.reopen(r.d, r.o)
		if r.s.TrashBytes() != want || r.s.FreeBytes() < removalStepBytes {
			t.Errorf("full %t: %d bytes in the trash, want %d; %d free", full, r.s.TrashBytes(), want, r.s.FreeBytes())
		}
		r.emptyTrash()
	}
}

func TestTrash_TakesTheJournalsRunFiles(t *testing.T) {
	var n *node
	o, discarded := runStore(ring.NewPool(256<<20)), 0
	o.Store.PaceRemovals = true
	o.Journal.Discard = func(path string) {
		discarded++
		n.s.Discard(path)
	}
	n = openNode(t, simdisk.New(simdisk.Options{SectorBytes: 4096}), o)
	n.becomeBusy(p0)
	n.publishRun(p0, p0)
	for range 4 {
		n.endWindow()
		n.sweep()
	}
	left := slices.ContainsFunc(n.d.Paths(), func(p string) bool { return path.Ext(p) == path.Ext(runFiles) })
	if discarded == 0 || left || n.j.RunFileBytes() != 0 {
		t.Errorf("%d run files were discarded, and %d bytes remain: %v", discarded, n.j.RunFileBytes(), n.d.Paths())
	}
	n.check()
}

// The pause never ends, so only publishing makes the trash shrink.
func TestTrash_ShrinksFasterThanPublishersWrite(t *testing.T) {
	r := newTrashRig(t)
	r.discard("a")
	r.s.trash.pace.pauseUntil = time.Hour
	for left := r.s.TrashBytes() / 2; left > 0; left -= 400 << 10 {
		r.publish(400<<10, p0)
		r.sweep()
	}
	if r.s.TrashBytes() != 0 {
		t.Errorf("%d bytes remain", r.s.TrashBytes())
	}
}

func TestRemovalPace_KeepsUpWithAnyRate(t *testing.T) {
	for _, bytesPerMs := range []int64{500, 100 << 10, 4 << 20} {
		for _, stepTime := range []time.Duration{time.Millisecond, 100 * time.Millisecond} {
			t.Run(fmt.Sprint(bytesPerMs, "/", stepTime), func(t *testing.T) {
				p := removalPace{device: &throttle.Device{}, minStepBytes: removalStepBytes}
				var committed, backlog, freeing int64
				for now := time.Duration(0); now < 5*time.Minute; now += time.Millisecond {
					if now%(30*time.Second) == 0 { // retention removes what was published since its last check
						if backlog > 0 {
							t.Fatalf("at %v, %d bytes remain from the last check", now, backlog)
						}
						backlog = 30_000 * bytesPerMs
					}
					if freeing > 0 && now >= p.startedAt+stepTime {
						p.end(freeing)
						backlog, freeing = backlog-freeing, 0
					}
					committed += bytesPerMs
					p.device.Commits.Note(now)
					p.observe(now, committed, backlog)
					if freeing == 0 && now >= p.nextStepAt() {
						p.begin(now)
						freeing = min(p.stepBytes(), backlog)
					}
				}
			})
		}
	}
}

func TestRemovalPace_PausesByTheCostOfAStep(t *testing.T) {
	for took, want := range map[time.Duration]time.Duration{
		time.Microsecond:      minRemovalPause,
		20 * time.Millisecond: removalPauseFactor * 20 * time.Millisecond,
		time.Second:           maxRemovalPause,
		time.Minute:           0, // nothing was committed for so long
	} {
		p := removalPace{device: &throttle.Device{}, minStepBytes: removalStepBytes}
		p.device.Commits.Note(0)
		p.begin(0)
		p.end(removalStepBytes)
		p.observe(took, 0, 1<<30)
		if max(p.nextStepAt()-took, 0) != want {
			t.Errorf("a step of %v is followed by a pause of %v, want %v", took, p.nextStepAt()-took, want)
		}
	}
}

func TestRemovalPace_BeginsAStepAsACommitEnds(t *testing.T) {
	const pauseUntil = time.Second
	for lastCommitAt, want := range map[time.Duration]time.Duration{
		pauseUntil - time.Hour:       pauseUntil,                   // no commit is likely
		pauseUntil - maxCommitWait/2: pauseUntil + maxCommitWait/2, // unless a commit ends before
		pauseUntil + maxCommitWait/4: pauseUntil,                   // it has ended, so the step is due
	} {
		p := removalPace{minStepBytes: removalStepBytes, pauseUntil: pauseUntil}
		p.onCommit(lastCommitAt)
		if got := p.nextStepAt(); got != want {
			t.Errorf("after a commit at %v, the next step is at %v, want %v", lastCommitAt, got, want)
		}
	}
}

func TestTrash_LeavesForeignFilesAlone(t *testing.T) {
	r := newTrashRig(t)
	r.discard("a")
	foreign := path.Join(r.s.trash.dir, "notes.old")
	r.create(foreign, []byte("text"))
	r.close()
	r.node = r.reopen(r.d, r.o)
	for range 20 {
		r.now += maxRemovalPause
		r.settle()
	}
	if r.s.TrashBytes() != 0 || !slices.Contains(r.d.Paths(), foreign) {
		t.Errorf("%d bytes are in the trash, and the files are %v", r.s.TrashBytes(), r.d.Paths())
	}
}
