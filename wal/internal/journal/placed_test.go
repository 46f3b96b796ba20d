package journal

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// placingWriter drives a journal with run files. It keeps its newest rounds, as consumers would, in a pool that poisons
// what is released.
type placingWriter struct {
	*writer
	opts JournalOptions
	now  time.Duration
	held []*Round
	// placedWrites counts the writes to run files that came straight from where the records were encoded.
	placedWrites int
}

const placingPoolBytes = 64 << 20

func newPlacingWriter(t *testing.T, seed uint64) *placingWriter { return newPlacingLog(t, seed, false) }

// newPlacingLog returns a writer whose journal is a replicated log if stamped is set.
func newPlacingLog(t *testing.T, seed uint64, stamped bool) *placingWriter {
	pool := ring.NewPool(placingPoolBytes)
	pool.SetPoison(true)
	t.Cleanup(pool.Trim)
	opts := smallJournal(pool)
	opts.FileBytes, opts.MaxFiles, opts.MaxRoundBytes = 16<<20, 8, 1<<20
	opts.Stamped = stamped
	opts.Runs = RunOptions{FileBytes: 8 << 20, WindowBytes: 8 << 20, BusyBytes: 256 << 10, RunBytes: 4 << 10}
	d := simdisk.New(simdisk.Options{Seed: seed, SectorBytes: ring.BlockSize})
	j, _, _ := openJournal(t, d, opts, 0)
	j.AllowRunFiles(true)
	w := &placingWriter{writer: newWriter(t, d, j), opts: opts}
	j.OnFlushed(func(r *Round, err error) {
		if err != nil {
			t.Fatal(err)
		}
		w.held = append(w.held, r)
		w.release(8)
	})
	return w
}

// release reads and releases the oldest rounds until only keep are held.
func (w *placingWriter) release(keep int) {
	for len(w.held) > keep {
		w.flushed = append(w.flushed, withoutPositions(roundRecords(w.held[0]))...)
		w.held[0].Release()
		w.held = w.held[1:]
	}
}

func withoutPositions(records []testRecordInfo) []testRecordInfo {
	return slices.DeleteFunc(records, func(r testRecordInfo) bool { return r.stream == replicaStream })
}

func (w *placingWriter) step() {
	w.now += time.Millisecond
	w.j.Step(w.now)
	w.d.Poll()
}

// seal seals the gathering round, if there is one, without waiting for its writes.
func (w *placingWriter) seal() *Round {
	for w.j.Busy() {
		w.step()
	}
	r := w.j.SealRound()
	for i := 0; r != nil && r.isSplit() && i < len(r.split.ops); i++ {
		isSource := func(run placedRun) bool { return &run.buf[0] == &r.split.ops[i].Buf[0] }
		if slices.ContainsFunc(r.placed, isSource) {
			w.placedWrites++
		}
	}
	return r
}

// becomeBusy publishes until the next round places the records of p0 and p1.
func (w *placingWriter) becomeBusy() {
	for range 100 {
		w.round(64<<10, p0, p1)
		w.step()
		if len(w.j.splitter.placer.arenas) == 2 {
			return
		}
	}
	w.t.Fatal("the partitions did not get run files")
}

// mustAppend appends a record of n bytes to each stream.
func (w *placingWriter) mustAppend(n int, streams ...format.StreamID) {
	for _, s := range streams {
		if err := w.append(s, n); err != nil {
			w.t.Fatal(err)
		}
	}
}

// exhaustPool takes all the pool's memory until the returned function is called.
func (w *placingWriter) exhaustPool() (release func()) {
	var taken []*ring.Slab
	for size := arenaBytes; size >= ring.BlockSize; size /= 2 {
		for slab := w.opts.Pool.Get(size); slab != nil; slab = w.opts.Pool.Get(size) {
			taken = append(taken, slab)
		}
	}
	return func() {
		for _, slab := range taken {
			slab.Release()
		}
	}
}

// verify checks that consumers, and a start after a power cut, get exactly what was appended.
func (w *placingWriter) verify() {
	w.t.Helper()
	w.seal()
	for w.j.InFlight() > 0 {
		w.step()
	}
	w.release(0)
	cut := w.d.Crash(nil)
	w.close()
	j, _, recovered := openJournal(w.t, cut, w.opts, 0)
	recovered = withoutPositions(recovered)
	if !slices.Equal(w.flushed, w.sealed) || !slices.Equal(recovered, w.sealed) {
		w.t.Errorf("the %d records flushed or the %d recovered differ from the %d appended",
			len(w.flushed), len(recovered), len(w.sealed))
	}
	if err := j.Close(cut); err != nil || w.opts.Pool.InUse() != 0 {
		w.t.Errorf("%d bytes of slabs were not released: %v", w.opts.Pool.InUse(), err)
	}
}

func TestPlaced_RecordsAreWrittenFromWhereTheyWereEncoded(t *testing.T) {
	w := newPlacingWriter(t, 0)
	w.becomeBusy()
	before, arenaOff := w.placedWrites, w.j.arenaOff
	w.mustAppend(100, le)
	w.mustAppend(50<<10, p0, p1, p0)
	w.mustAppend(100, md)
	r := w.seal()
	if w.placedWrites != before+2 {
		t.Errorf("%d of 2 runs were written without a copy", w.placedWrites-before)
	}
	if took, copies := w.j.arenaOff-arenaOff, len(r.split.slab.Bytes()); took+copies != 2*ring.BlockSize {
		t.Errorf("besides its runs, the round takes %d bytes of the arena and %d for its writes", took, copies)
	}

	whole := &Round{buf: append(make([]byte, RoundHeaderLen), r.Payload()...), encodedBytes: r.encodedBytes}
	if err := whole.loadEntries(); err != nil || len(whole.Entries) != len(r.Entries) {
		t.Fatalf("the payload has %d of %d entries: %v", len(whole.Entries), len(r.Entries), err)
	}
	for i := range r.Entries {
		if !bytes.Equal(whole.Data(&whole.Entries[i]), r.Data(&r.Entries[i])) {
			t.Errorf("entry %d differs in the payload", i)
		}
	}
	w.verify()
}

func TestPlaced_RecordsReturnToTheJournalFile(t *testing.T) {
	for name, between := range map[string]func(w *placingWriter) (undo func()){
		"run files are turned off": func(w *placingWriter) func() {
			w.j.AllowRunFiles(false)
			w.step()
			return func() {}
		},
		"the window ends": func(w *placingWriter) func() {
			for range 2 { // nothing is busy after an empty window
				w.now += WindowAge
				w.step()
			}
			return func() {}
		},
		"memory runs out": (*placingWriter).exhaustPool,
	} {
		t.Run(name, func(t *testing.T) {
			w := newPlacingWriter(t, 0)
			w.becomeBusy()
			w.mustAppend(20<<10, p0, le, p1, p0, md)
			if w.j.gatheringRound.placedBytes == 0 {
				t.Fatal("nothing was placed")
			}
			undo := between(w)
			w.mustAppend(20<<10, p1, le)
			if r := w.seal(); r.isSplit() || len(r.placed) > 0 {
				t.Errorf("the round is split, or has %d placed runs", len(r.placed))
			}
			undo()
			w.verify()
		})
	}
}

func TestPlaced_ARunOutgrowsItsArena(t *testing.T) {
	for _, hasMemory := range []bool{true, false} {
		w := newPlacingWriter(t, 0)
		w.becomeBusy()
		for w.j.splitter.placer.arenaOf(p0).usedBytes < arenaBytes*3/4 {
			w.round(64<<10, p0)
		}
		w.j.dropArena() // so that only the run needs more memory
		w.mustAppend(64<<10, p0, p1)
		r, undo := w.j.gatheringRound, func() {}
		first := r.placedRunOf(p0).slab
		if !hasMemory {
			undo = w.exhaustPool()
		}
		w.mustAppend(700<<10, p0)
		if run := r.placedRunOf(p0); (run != nil) != hasMemory || (hasMemory && run.slab == first) {
			t.Errorf("with memory %t, the run is placed: %t", hasMemory, run != nil)
		}
		undo()
		w.verify()
	}
}

// appendTogether appends one small record to each stream with AppendAll.
func (w *placingWriter) appendTogether(streams ...format.StreamID) error {
	var list []Append
	for _, s := range streams {
		list = append(list, Append{s, testRecord(s, w.next[s]+1, 3000)})
	}
	if err := w.j.AppendAll(list, false); err != nil {
		return err
	}
	for _, a := range list {
		w.next[a.Stream]++
		info := testRecordInfo{w.j.NextRound(), a.Stream, a.Record.Sequence, string(a.Record.Value)}
		w.sealed = append(w.sealed, info)
	}
	return nil
}

func TestPlaced_RandomTrafficKeepsEveryRecord(t *testing.T) {
	for seed := range waltest.Seeds(t, 10) {
		w, rng := newPlacingWriter(t, seed+1), rand.New(rand.NewPCG(seed, 0))
		w.becomeBusy()
		for range 600 {
			var err error
			switch n := rng.IntN(200); {
			case n < 110:
				err = w.append(testStreams[rng.IntN(2)], 1+rng.IntN(100<<10))
			case n < 130:
				err = w.append(testStreams[rng.IntN(len(testStreams))], 1+rng.IntN(200))
			case n < 140:
				err = w.appendTogether(p1, le, p0)
			case n < 141:
				err = w.append(p0, w.opts.MaxRoundBytes+rng.IntN(arenaBytes))
			case n < 143:
				w.now += WindowAge
			case n < 170:
				w.seal()
			default:
				w.step()
			}
			if errors.Is(err, format.ErrRoundFull) || errors.Is(err, format.ErrJournalFull) {
				w.seal()
			} else if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		w.verify()
		if w.placedWrites == 0 {
			t.Errorf("seed %d: nothing was written from placed memory", seed)
		}
	}
}
