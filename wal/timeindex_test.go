package wal

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const (
	timedSegmentBytes = 4 << 20
	timedRecordBytes  = 12 << 10
	// cheapLookupBytes allows for the index files and a few blocks around each restart.
	cheapLookupBytes = 512 << 10
)

// timedLog is a store whose partition p0 has one message in each record. Their times rise, but not in order.
type timedLog struct {
	*node
	o     OpenOptions
	rng   *rand.Rand
	times []int64 // by sequence, from 1
}

func newTimedLog(t *testing.T, seed uint64) *timedLog {
	l := &timedLog{o: smallStore(ring.NewPool(256 << 20)), rng: rand.New(rand.NewPCG(seed, 0))}
	l.o.Store.SegmentMaxBytes, l.o.Store.ScrubBytes = timedSegmentBytes, -1
	l.o.Journal.FileBytes = 2 << 20
	l.node = openNode(t, simdisk.New(simdisk.Options{}), l.o)
	return l
}

// write publishes about n bytes and writes them back.
func (l *timedLog) write(n int) {
	l.edit = func(r *Record) {
		timeMs := 10*int64(r.Sequence) + l.rng.Int64N(500)
		l.times = append(l.times, timeMs)
		var b batch.Builder
		b.Add(&batch.Message{Value: r.Value, TimeMs: timeMs})
		r.Flags, r.Key, r.Value = FlagBatch|FlagCreateTime, nil, b.Finish(nil, batch.None)
	}
	for range n / timedRecordBytes {
		l.publish(timedRecordBytes/2+l.rng.IntN(timedRecordBytes), p0)
	}
	for l.settle(); l.s.PendingBytes() > 0; l.settle() {
		l.now += DefaultWriteOutEvery
	}
}

func (l *timedLog) start(d *simdisk.Disk) {
	l.node = l.reopen(d, l.o)
	l.sweep()
}

func (l *timedLog) restart() {
	l.close()
	l.start(l.d)
}

// crash restarts the store on a disk whose unflushed changes each have one of the fates.
func (l *timedLog) crash(fates ...simdisk.Fate) {
	l.kill()
	l.start(l.d.Crash(func(int, simdisk.Item) simdisk.Fate { return fates[l.rng.IntN(len(fates))] }))
}

// lookUp checks that the index leads to the first message of at least timeMs, and returns how many bytes it read.
func (l *timedLog) lookUp(timeMs int64) (readBytes int) {
	l.t.Helper()
	l.d.OnStep(func(op *ring.Op) {
		if op.Kind == ring.Read {
			readBytes += len(op.Buf)
		}
	})
	defer l.d.OnStep(nil)
	q, skippedMs := TimeLookup{AtLeastMs: timeMs, Next: 1, ScanTo: 1}, int64(-1)
	for q.Next == q.ScanTo {
		if _, err := l.read(ReadRequest{Stream: p0, From: q.ScanTo, Times: &q}); err != nil {
			l.t.Fatal(err)
		}
		skippedMs = max(skippedMs, q.SkippedMs)
	}
	l.settle()
	want := Sequence(1 + slices.IndexFunc(l.times, func(ms int64) bool { return ms >= timeMs }))
	if want == 0 && (q.Next != Sequence(len(l.times)+1) || skippedMs != slices.Max(l.times)) {
		l.t.Fatalf("got %+v after %d, want to skip %d messages up to %d", q, skippedMs, len(l.times), slices.Max(l.times))
	}
	const recordsPerEntry = 2*format.IndexBlock/timedRecordBytes + 1
	if want != 0 && (want < q.Next || want >= q.ScanTo || q.ScanTo-q.Next > recordsPerEntry) {
		l.t.Fatalf("got %+v, want a short range around %d", q, want)
	}
	return readBytes
}

// wantCost checks what a lookup through the whole partition reads, and then the results of others.
func (l *timedLog) wantCost(when string, least, most int) {
	l.t.Helper()
	if n := l.lookUp(math.MaxInt64); n < least || n > most {
		l.t.Fatalf("%s, a lookup read %d bytes, want %d to %d", when, n, least, most)
	}
	for _, timeMs := range l.times {
		l.lookUp(timeMs)
	}
	l.check()
}

func (l *timedLog) indexFiles() []string {
	return slices.DeleteFunc(l.d.Paths(), func(p string) bool { return !strings.Contains(p, format.IndexSuffix) })
}

// restartWithOldIndexes restarts the store with its index files in the format from below feature level 6.
func (l *timedLog) restartWithOldIndexes() {
	l.close()
	for _, path := range l.indexFiles() {
		b := l.d.ReadFile(path)
		base := Sequence(binary.BigEndian.Uint64(b[16:]))
		x, err := format.DecodeIndex(b, p0, base)
		if err != nil || x.Partial() { // that format has no partial indexes
			l.d.RemoveFile(path)
			continue
		}
		x.StoresTimes = false
		b = make([]byte, format.IndexSize(x))
		format.PutIndex(b, p0, base, x)
		l.d.WriteFile(path, b)
	}
	l.start(l.d)
}

func TestTimeIndex_TheFirstLookupReadsLittle(t *testing.T) {
	l := newTimedLog(t, 1)
	l.write(6 << 20)
	l.wantCost("after writing", 0, 0)
	l.restart()
	l.wantCost("after a restart", 1, 16<<10)
	l.write(5 << 20)
	l.sweep()
	l.crash(simdisk.Keep)
	l.wantCost("after a kill", 1, cheapLookupBytes+saveIndexEveryBytes)
	l.write(3 << 19)
	l.crash(simdisk.Keep)
	l.crash(simdisk.Keep)
	l.wantCost("after a kill between a roll and its checkpoint", 1, cheapLookupBytes+saveIndexEveryBytes)
}

func TestTimeIndex_EarlierSegmentsAreScannedOnce(t *testing.T) {
	l := newTimedLog(t, 1)
	l.write(10 << 20)
	l.restartWithOldIndexes()
	l.write(2 << 20)
	l.wantCost("the first time", 9<<20, 13<<20)
	l.wantCost("the second time", 0, 0)
	l.restart()
	l.wantCost("after the next restart", 1, 16<<10)
}

func TestTimeIndex_ABadFileIsRebuilt(t *testing.T) {
	other := newTimedLog(t, 2)
	other.write(2 << 20)
	other.sweep()
	stale := other.d.ReadFile(other.indexFiles()[0])
	for name, spoil := range map[string]func(d *simdisk.Disk, path string){
		"missing": (*simdisk.Disk).RemoveFile,
		"empty":   func(d *simdisk.Disk, path string) { d.WriteFile(path, nil) },
		"damaged": func(d *simdisk.Disk, path string) { d.Damage(path, format.IndexHeaderLen+30, 1) },
		"stale":   func(d *simdisk.Disk, path string) { d.WriteFile(path, stale) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newTimedLog(t, 1)
			for _, segment := range []string{"the active segment", "a full segment"} {
				l.write(3 << 20)
				l.close()
				spoil(l.d, l.indexFiles()[0])
				l.start(l.d)
				l.wantCost("without the index of "+segment, 2<<20, 5<<20)
				l.restart()
				l.wantCost("after the rebuild", 1, 16<<10)
			}
		})
	}
}

func TestTimeIndex_AnActiveSegmentsIndexIsNotFlushed(t *testing.T) {
	l := newTimedLog(t, 1)
	l.d.Inject(simdisk.Fault{Kind: ring.Sync, Path: "*.mqi*", Err: unix.EIO, Hit: func() { t.Error("it was flushed") }})
	l.write(3 << 20)
	l.sweep()
	if files := l.indexFiles(); len(files) != 1 {
		t.Fatalf("the index files are %v", files)
	}
}

func TestTimeIndex_AFullDiskLeavesNoOrphans(t *testing.T) {
	l := newTimedLog(t, 1)
	l.d.Inject(simdisk.Fault{Kind: ring.Write, Path: "*.mqi.tmp", Err: unix.ENOSPC})
	l.write(6 << 20)
	l.sweep()
	l.wantCost("while no index can be written", 0, 0)
	l.crash(simdisk.Keep)
	if len(l.indexFiles()) == 0 {
		t.Fatal("the failed writes left no temporary files")
	}
	l.s.Trim(p0, Sequence(len(l.times)+1))
	for range 4 {
		l.sweep()
	}
	if files := l.indexFiles(); len(files) > 0 {
		t.Fatalf("%v outlived their segments", files)
	}
}

func TestTimeIndex_MatchesAModelThroughCrashes(t *testing.T) {
	for seed := range uint64(8) {
		l := newTimedLog(t, seed)
		for step := range 16 {
			if step == 6 && seed%2 == 1 {
				l.restartWithOldIndexes()
			}
			l.write(timedRecordBytes + l.rng.IntN(3<<19))
			switch l.rng.IntN(6) {
			case 0:
				l.restart()
			case 1:
				l.crash(simdisk.Keep)
			case 2:
				l.crash(simdisk.Keep, simdisk.Drop)
			case 3:
				l.lookUp(l.rng.Int64N(11 * int64(len(l.times))))
			default:
				l.sweep()
			}
		}
		l.wantCost("at the end", 0, math.MaxInt)
		l.restart()
		l.wantCost("once every index is whole", 1, 32<<10)
		l.close()
	}
}
