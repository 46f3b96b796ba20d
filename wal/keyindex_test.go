package wal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/inspect"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

var keyedStream = StreamID{Kind: Messages, Topic: 1}

const testKeys = 7

// keyed is a store whose message n has the key n mod testKeys. Two of three records are batches, whose messages also
// have the id n.
type keyed struct {
	*shelf
	indexed bool
	prefix  string
}

func newKeyed(t *testing.T, indexed bool, memory int) *keyed {
	k := &keyed{shelf: &shelf{o: smallStore(ring.NewPool(256 << 20))}, indexed: indexed, prefix: "key-"}
	k.o.Store.Keys = KeyOptions{MemoryBytes: memory, Indexed: func(uint16) (bool, bool) { return k.indexed, true }}
	k.open(t, simdisk.New(simdisk.Options{}))
	return k
}

func (k *keyed) open(t testing.TB, d *simdisk.Disk) {
	was := k.node
	k.node = openNode(t, d, k.o)
	if was != nil {
		k.acked, k.sealed = was.acked, was.sealed
	}
	k.edit = k.withKeys
	k.s.ReviewKeys()
}

func (k *keyed) key(seq Sequence) []byte { return fmt.Append(nil, k.prefix, int(seq%testKeys)) }

func (k *keyed) withKeys(r *Record) {
	r.Key = k.key(r.Sequence)
	if r.Sequence%3 == 0 {
		return
	}
	var b batch.Builder
	for seq := r.Sequence; seq < r.Sequence+4; seq++ {
		id := batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.IDHeader, fmt.Append(nil, int(seq)))
		b.Add(&batch.Message{Key: k.key(seq), Value: r.Value[:len(r.Value)/4], Headers: id})
	}
	r.Flags, r.Key, r.Value = FlagBatch, nil, b.Finish(nil, []batch.Codec{batch.None, batch.Snappy}[r.Sequence%2])
}

// catchUp lets time pass until the indexer has nothing to do.
func (k *keyed) catchUp() {
	k.t.Helper()
	for range 10_000 {
		k.settle()
		next := k.s.sideFiles.keys.nextStepAt()
		if next == Never {
			return
		}
		k.now = max(k.now, next)
	}
	k.t.Fatal("the indexer never comes to rest")
}

// lookUp returns the candidates for a hash, and how many sequences the index left to a scan. It fails if the index
// rules out a sequence for which matches is true.
func (k *keyed) lookUp(hash uint64, matches func(Sequence) bool) (candidates []Sequence, scanned int) {
	k.t.Helper()
	first, last, _ := k.s.Bounds(keyedStream)
	q := &KeyLookup{Hash: hash}
	for from := first; from <= last; from = q.ScanTo {
		if _, err := k.read(ReadRequest{Stream: keyedStream, From: from, Keys: q}); err != nil || q.ScanTo <= from {
			k.t.Fatalf("lookup from %d: %+v, %v", from, q, err)
		}
		for seq := from; seq < q.Next; seq++ {
			if matches(seq) != slices.Contains(q.Candidates, seq) {
				k.t.Fatalf("lookup from %d is wrong about sequence %d: %+v", from, seq, q)
			}
		}
		candidates, scanned = append(candidates, q.Candidates...), scanned+int(min(q.ScanTo, last+1)-q.Next)
	}
	return candidates, scanned
}

// unindexed checks lookups of all keys and returns the most sequences that one left to a scan.
func (k *keyed) unindexed() (most int) {
	k.t.Helper()
	for n := range Sequence(testKeys) {
		_, scanned := k.lookUp(HashKey(k.key(n)), func(seq Sequence) bool { return seq%testKeys == n })
		most = max(most, scanned)
	}
	return most
}

func (k *keyed) wantComplete() {
	k.t.Helper()
	k.catchUp()
	if n, st := k.unindexed(), k.s.KeyStats(); n != 0 || st.PendingSegments != 0 {
		k.t.Fatalf("%d sequences are not indexed: %+v", n, st)
	}
}

func (k *keyed) keyFiles() []string {
	return slices.DeleteFunc(k.d.Paths(), func(p string) bool { return !strings.HasSuffix(p, format.KeyIndexSuffix) })
}

func (k *keyed) restart() {
	k.t.Helper()
	k.close()
	k.open(k.t, k.d)
}

func TestKeyIndex_CoversWritebackWithoutReadingSegments(t *testing.T) {
	k := newKeyed(t, true, 0)
	k.d.Inject(simdisk.Fault{Kind: ring.Read, Path: "*.mqs", Err: unix.EIO, Hit: func() { t.Error("a segment was read") }})
	k.fill(40, keyedStream)
	k.wantComplete()
	if got, _ := k.lookUp(HashID([]byte("2")), func(seq Sequence) bool { return seq == 2 }); len(got) != 1 {
		t.Errorf("id 2 has the candidates %v", got)
	}
	k.lookUp(HashKey([]byte("2")), func(Sequence) bool { return false })
	if files, segments := len(k.keyFiles()), len(k.files(keyedStream)); files != segments-1 || files < 2 {
		t.Errorf("%d files for %d segments", files, segments)
	}
}

func TestKeyIndex_IsBuiltAndRemovedWhenTheSettingChanges(t *testing.T) {
	k := newKeyed(t, false, 0)
	k.fill(30, keyedStream)
	if n := k.unindexed(); n != len(k.acked[keyedStream]) || len(k.keyFiles()) != 0 {
		t.Fatalf("without an index, %d sequences are scanned and there are the files %v", n, k.keyFiles())
	}
	k.indexed = true
	k.s.ReviewKeys()
	k.wantComplete()
	k.indexed = false // while it is down
	k.restart()
	k.catchUp()
	if files, st := k.keyFiles(), k.s.KeyStats(); len(files) != 0 || st.MemoryBytes != 0 {
		t.Errorf("left over: %v, %+v", files, st)
	}
}

func TestKeyIndex_CleanRestartIndexesNothingAgain(t *testing.T) {
	k := newKeyed(t, true, 0)
	k.fill(30, keyedStream)
	k.restart()
	k.wantComplete()
	if st := k.s.KeyStats(); st.Entries != 0 || st.Rebuilds != 0 {
		t.Errorf("%+v", st)
	}
	k.fill(10, keyedStream)
	k.restart()
	k.wantComplete()
}

func TestKeyIndex_AnyDamageIsRebuiltAndNeverHidesAMessage(t *testing.T) {
	k := newKeyed(t, true, 0)
	k.fill(20, keyedStream)
	k.catchUp()
	path := k.keyFiles()[0]
	good := k.d.ReadFile(path)
	damages := []func(){
		func() { k.d.RemoveFile(path) },
		func() { k.d.WriteFile(path, good[:len(good)-1]) },
		func() { k.d.WriteFile(path, make([]byte, len(good))) },
		func() { k.d.WriteFile(path, k.d.ReadFile(k.keyFiles()[1])) },
	}
	for off := 0; off < len(good); off += 5 {
		damages = append(damages, func() { k.d.Damage(path, int64(off), 0x10) })
	}
	for i, damage := range damages {
		for _, running := range []bool{true, false} {
			damage()
			if !running {
				k.restart()
			}
			k.unindexed()
			k.wantComplete()
			if got := k.d.ReadFile(path); !running && !slices.Equal(got, good) {
				t.Fatalf("damage %d: the file was not rebuilt", i)
			}
			k.d.WriteFile(path, good)
		}
	}
}

// The files fit the segments in name, topic and sequences, as after restoring an older backup and publishing again.
func TestKeyIndex_FileOfAnotherHistoryIsNotTrusted(t *testing.T) {
	other, k := newKeyed(t, true, 0), newKeyed(t, true, 0)
	other.prefix = "old-"
	other.fill(20, keyedStream)
	other.close()
	k.fill(20, keyedStream)
	k.close()
	for _, path := range other.keyFiles() {
		k.d.WriteFile(path, other.d.ReadFile(path))
	}
	k.open(t, k.d)
	k.wantComplete()
	if st := k.s.KeyStats(); int(st.Rebuilds) != len(other.keyFiles()) {
		t.Errorf("%+v", st)
	}
}

func TestKeyIndex_SurvivesPowerCuts(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		k := newKeyed(t, true, 256) // many runs in a file
		for range 4 {
			for range rng.IntN(15) {
				k.publish(4000, keyedStream)
				k.now += DefaultWriteOutEvery
				for range rng.IntN(30) {
					k.step()
				}
			}
			k.open(t, k.d.Crash(simdisk.RandomFates(rng)))
			k.fill(1, keyedStream)
			k.unindexed()
		}
		k.wantComplete()
	}
}

func TestKeyIndex_FailingWritesBoundMemoryAndStopNothingElse(t *testing.T) {
	k := newKeyed(t, true, 512)
	repair := k.d.Inject(simdisk.Fault{Kind: ring.Write, Path: "*.mqk", Err: unix.EIO})
	k.fill(100, keyedStream)
	if n, st := k.unindexed(), k.s.KeyStats(); n == 0 || st.MemoryBytes > 4*512 {
		t.Errorf("%d sequences are not indexed: %+v", n, st)
	}
	repair()
	k.now += time.Minute
	k.wantComplete()
	k.check()
}

func TestKeyIndex_GoesWithItsSegment(t *testing.T) {
	k := newKeyed(t, true, 0)
	k.fill(40, keyedStream)
	bases := k.files(keyedStream)
	k.s.Trim(keyedStream, bases[2])
	k.clean()
	k.wantComplete()
	if files := k.keyFiles(); len(files) != len(bases)-3 || !strings.Contains(files[0], format.SequenceName(bases[2])) {
		t.Errorf("segments %v, of which two were trimmed, have the files %v", bases, files)
	}
	k.s.DropTopic(keyedStream.Topic)
	k.s.ReviewKeys()
	k.clean()
	if files, st := k.keyFiles(), k.s.KeyStats(); len(files) != 0 || st.MemoryBytes != 0 {
		t.Errorf("left over: %v, %+v", files, st)
	}
}

func TestKeyIndex_LookupOfAFrequentKeyIsBounded(t *testing.T) {
	k := newKeyed(t, true, 0)
	k.edit = nil // every message has the key "k"
	for range 30 {
		k.publish(1, slices.Repeat([]StreamID{keyedStream}, 100)...)
	}
	k.sweep()
	k.catchUp()
	q := &KeyLookup{Hash: HashKey([]byte("k"))}
	k.read(ReadRequest{Stream: keyedStream, From: 1, Keys: q})
	if len(q.Candidates) != maxKeyCandidates || q.Next != maxKeyCandidates+1 {
		t.Errorf("%d candidates before %d", len(q.Candidates), q.Next)
	}
	if got, _ := k.lookUp(q.Hash, func(Sequence) bool { return true }); len(got) != 3000 {
		t.Errorf("%d candidates in all", len(got))
	}
	q.UntilMs = testTime(2)
	k.read(ReadRequest{Stream: keyedStream, From: 1, Keys: q})
	if !q.Past || q.Next != k.files(keyedStream)[1] {
		t.Errorf("a lookup of the first milliseconds ends at %d, past: %t", q.Next, q.Past)
	}
}

// FuzzInspectKeyIndex checks that no file makes the decoders panic, and that a changed bit is reported.
func FuzzInspectKeyIndex(f *testing.F) {
	var table format.KeyTable
	for seq := range Sequence(600) {
		r := Record{Sequence: seq + 1, Key: fmt.Append(nil, int(seq))}
		encoded := make([]byte, RecordSize(len(r.Key), 0))
		PutRecord(encoded, &r)
		if _, err := table.Add(&r, encoded, nil); err != nil {
			f.Fatal(err)
		}
	}
	start := format.KeyChainStart(keyedStream, 1)
	run := start.Follow(&table)
	good := make([]byte, run.End())
	run.Put(good, &table)
	inspect := func(b []byte) (damage error) {
		err := inspect.Bytes(format.SequenceName(1)+format.KeyIndexSuffix, b, func(f inspect.Finding) error {
			if d, ok := f.(*inspect.Damage); ok {
				damage = d.Err
			}
			return nil
		})
		return errors.Join(err, damage)
	}
	if err := inspect(good); err != nil || run.Buckets() != 4 {
		f.Fatalf("%d buckets: %v", run.Buckets(), err)
	}
	for _, bit := range []uint{0, 100, 600, 700, 30_000} {
		f.Add(good, bit)
	}
	f.Fuzz(func(t *testing.T, b []byte, bit uint) {
		_ = inspect(b)
		changed := slices.Clone(good)
		if changed[bit/8%uint(len(good))] ^= 1 << (bit % 8); inspect(changed) == nil {
			t.Errorf("bit %d was changed unnoticed", bit)
		}
	})
}
