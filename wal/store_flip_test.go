package wal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// TestOpen_AnyDamageIsHarmless damages one file at a time, anywhere: flips a bit, cuts the file, zeroes a stretch, puts
// another file in its place or takes it away. The node starts or says why not; what it serves is what was committed.
func TestOpen_AnyDamageIsHarmless(t *testing.T) {
	o := smallStore(ring.NewPool(256 << 20))
	n := lived(t, o)
	clean := n.d.Clone()
	n.publish(100, p0, p1, le, md)
	n.kill()
	killed := n.d.Clone()
	opened, refused := 0, 0
	for seed := range waltest.Seeds(t, 400) {
		rng := rand.New(rand.NewPCG(seed, 5))
		d := clean.Clone()
		if rng.IntN(2) == 0 {
			d = killed.Clone()
		}
		what := damageAnything(rng, d)
		m, err := tryNode(t, d, o)
		if err != nil {
			var v *VersionError
			if !errors.Is(err, ErrCorrupt) && !errors.As(err, &v) {
				t.Fatalf("seed %d: %s: %v", seed, what, err)
			}
			refused++
			continue
		}
		opened++
		m.acked = n.acked
		for _, id := range []StreamID{p0, p1} {
			got, err := m.readAll(id, 1, 10_000)
			var v *VersionError
			if err != nil && !errors.Is(err, ErrCorrupt) && !errors.As(err, &v) {
				t.Fatalf("seed %d: %s: read %v: %v", seed, what, id, err)
			}
			for i, value := range got {
				if value != n.acked[id][i] {
					t.Fatalf("seed %d: %s: %v sequence %d is not what was committed", seed, what, id, i+1)
				}
			}
			from := Sequence(rng.IntN(len(n.acked[id])) + 1)
			got2, err2 := m.readOn(ReadRequest{Stream: id, From: from, MaxBytes: 10_000, Salvage: true})
			if err2 != nil && !errors.Is(err2, ErrCorrupt) && !errors.As(err2, &v) {
				t.Fatalf("seed %d: %s: salvage %v: %v", seed, what, id, err2)
			}
			for i, value := range got2 {
				if value != n.acked[id][int(from)-1+i] {
					t.Fatalf("seed %d: %s: salvaged sequence %d of %v is not what was committed", seed, what, int(from)+i, id)
				}
			}
			if err == nil && len(got) < len(n.acked[id])-1 && m.rec.LastSequences[id] > Sequence(len(got))+1 {
				t.Fatalf("seed %d: %s: %v has only %d records, without an error", seed, what, id, len(got))
			}
		}
		for i, value := range m.h.records[le] {
			if want := n.acked[le][int(m.h.positions[SnapshotCursors])+i]; value != want {
				t.Fatalf("seed %d: %s: ledger record %d is not what was committed", seed, what, i)
			}
		}
		m.settle()
		m.kill()
	}
	t.Logf("%d opened, %d refused", opened, refused)
	if opened == 0 || refused == 0 {
		t.Error("the damage is one-sided")
	}
}

func damageAnything(rng *rand.Rand, d *simdisk.Disk) string {
	var paths []string
	for _, p := range d.Paths() {
		if !strings.HasSuffix(p, ".mmj") {
			paths = append(paths, p)
		}
	}
	path := paths[rng.IntN(len(paths))]
	b := d.ReadFile(path)
	at := 0
	if len(b) > 0 {
		at = rng.IntN(len(b))
	}
	switch kind := rng.IntN(6); {
	case kind == 0:
		d.RemoveFile(path)
		return path + " removed"
	case kind == 1:
		d.WriteFile(path, b[:at])
		return fmt.Sprintf("%s cut to %d bytes", path, at)
	case kind == 2:
		other := paths[rng.IntN(len(paths))]
		d.WriteFile(path, d.ReadFile(other))
		return path + " replaced by " + other
	case kind == 3 && len(b) > 0:
		clear(b[at:min(at+rng.IntN(5000), len(b))])
		d.WriteFile(path, b)
		return fmt.Sprintf("%s zeroed from %d", path, at)
	case len(b) > 0:
		d.Damage(path, int64(at), 1<<rng.IntN(8))
		return fmt.Sprintf("%s with a bit flipped at %d", path, at)
	}
	return path + " unharmed"
}

// A bit that has flipped in a segment keeps nobody from what is asked for with Salvage: the record itself where a sum
// proves it, the later ones in any case.
func TestStoreRead_SalvagesWhatABitHasFlippedIn(t *testing.T) {
	o := smallStore(ring.NewPool(256 << 20))
	n := lived(t, o)
	n.kill()
	killed := n.d
	n = lived(t, o)
	n.closeStore()
	n.closeJournal()
	closed, all := n.d, n.acked[p0]
	given, refused := map[string]int{}, map[string]int{}
	for seed := range waltest.Seeds(t, 300) {
		rng := rand.New(rand.NewPCG(seed, 6))
		name, d := "closed", closed.Clone()
		if seed%2 == 0 {
			name, d = "killed", killed.Clone()
		}
		var segments []string
		for _, p := range d.Paths() {
			if strings.Contains(p, "topics/1/0/") && strings.HasSuffix(p, format.SegmentSuffix) {
				segments = append(segments, p)
			}
		}
		path := segments[rng.IntN(len(segments))]
		b, at := d.ReadFile(path), format.SegmentHeaderLen
		var r Record
		for range rng.IntN(5) {
			if k, err := DecodeRecord(b[at:], &r); err == nil {
				at += k
			}
		}
		k, err := DecodeRecord(b[at:], &r)
		if err != nil {
			continue // the file ends here
		}
		hurt := r.Sequence
		d.Damage(path, int64(at+rng.IntN(k)), 1<<rng.IntN(8))
		m, err := tryNode(t, d, o)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for _, from := range []Sequence{hurt + 1, hurt, 1} {
			got, err := m.readOn(ReadRequest{Stream: p0, From: from, MaxBytes: 10_000, Salvage: true})
			for i, value := range got {
				if value != all[int(from)-1+i] {
					t.Fatalf("seed %d: %s: sequence %d is not what was committed", seed, name, int(from)+i)
				}
			}
			what := name
			if from > hurt {
				what += ", later ones"
			}
			if err != nil {
				refused[what]++
			} else if given[what]++; m.s.streams.get(p0).quarantineErr == nil {
				t.Fatalf("seed %d: %s: nobody is told of the damage", seed, name)
			}
		}
		if _, err := m.readAll(p0, 1, 10_000); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("seed %d: %s: consumers are served: %v", seed, name, err)
		}
		m.settle()
		m.kill()
	}
	t.Log("given", given, "refused", refused)
	// Of the block where the newest segment ends a start has no sum.
	for _, name := range []string{"closed", "killed"} {
		if later := name + ", later ones"; given[name] < refused[name] || refused[later] > 0 || given[later] == 0 {
			t.Errorf("%s: %d reads are refused, %d of later records", name, refused[name], refused[later])
		}
	}
}

// The same over many blocks: the flipped bit may be in a record that ends in another one, or after what is read at
// once.
func TestStoreRead_SalvagesRecordsOfAnySize(t *testing.T) {
	o := smallStore(ring.NewPool(256 << 20))
	o.Store.SegmentMaxBytes, o.Journal.FileBytes, o.Journal.MaxRoundBytes = 4<<20, 8<<20, 1<<20
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	for i := range 120 {
		n.publish([]int{100, 3000, 30_000, 70_000, 500_000}[i%5], p0)
		if i%10 == 9 {
			n.sweep()
		}
	}
	n.closeStore()
	n.closeJournal()
	path := find(t, n.d, "topics/1/0/00000000000000000001.mqs")
	b, ends := n.d.ReadFile(path), []int{format.SegmentHeaderLen}
	var r Record
	for at := format.SegmentHeaderLen; at < len(b); {
		if b[at] == 0 && b[at+1] == 0 && b[at+2] == 0 && b[at+3] == 0 {
			at = int(format.NextBlock(int64(at)))
			continue
		}
		k, err := DecodeRecord(b[at:], &r)
		if err != nil {
			t.Fatal(err)
		}
		at += k
		ends = append(ends, at)
	}
	for seed := range waltest.Seeds(t, 60) {
		rng := rand.New(rand.NewPCG(seed, 7))
		d := n.d.Clone()
		i := rng.IntN(len(ends) - 1)
		at := ends[i] + rng.IntN(ends[i+1]-ends[i])
		if b[at] == 0 && at < ends[i+1]-100 {
			at = ends[i+1] - 1 - rng.IntN(100) // not in a pad
		}
		d.Damage(path, int64(at), 1<<rng.IntN(8))
		m, err := tryNode(t, d, o)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for _, from := range []int{1, i + 1, i + 2, i + 3} {
			got, err := m.readOn(ReadRequest{Stream: p0, From: Sequence(from), MaxBytes: 100_000, Salvage: true})
			if err != nil || len(got) != len(n.acked[p0])-from+1 {
				t.Errorf("seed %d: a flip at %d in sequence %d: %d records from %d on: %v", seed, at, i+1, len(got), from, err)
				continue
			}
			for k, value := range got {
				if value != n.acked[p0][from-1+k] {
					t.Fatalf("seed %d: sequence %d is not what was committed", seed, from+k)
				}
			}
		}
		m.kill()
	}
}

// Good records of another partition, in the place of these, are found by the sums only. What a start knows of these
// doesn't make them good, whether or not the index that has the sums is still there.
func TestStoreRead_SalvagesNothingThatBelongsElsewhere(t *testing.T) {
	for _, kill := range []bool{false, true} {
		given := 0
		o := smallStore(waltest.Pool(t))
		o.Store.SegmentMaxBytes, o.Journal.FileBytes = 1<<20, 1<<20
		n := openNode(t, simdisk.New(simdisk.Options{}), o)
		for range 200 { // three blocks
			n.publish(900, p0, p1)
		}
		n.sweep()
		path, other := segmentPath(p0, 1), segmentPath(p1, 1)
		b, wrong := n.d.ReadFile(path), n.d.ReadFile(other)
		var r Record
		k, err := DecodeRecord(b[format.SegmentHeaderLen:], &r)
		if err != nil {
			t.Fatal(err)
		}
		from := format.SegmentHeaderLen + 3*k
		copy(b[from:from+2*k], wrong[from:])
		n.d.WriteFile(path, b)
		if _, err := n.readAll(p0, 1, 0); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("nobody notices: %v", err)
		}
		n.settle()
		for range 2 {
			if kill {
				n.kill()
			} else {
				n.close()
			}
			n = n.reopen(n.d, o)
			for seq := Sequence(1); seq <= 200; seq += 3 {
				got, err := n.readOn(ReadRequest{Stream: p0, From: seq, MaxBytes: 1, Salvage: true})
				for i, value := range got {
					if value != n.acked[p0][int(seq)-1+i] {
						t.Fatalf("killed %t: sequence %d is another partition's", kill, int(seq)+i)
					}
				}
				if !errors.Is(err, ErrCorrupt) && (kill || seq <= 5) {
					t.Fatalf("killed %t: records from %d on are given: %v", kill, seq, err)
				}
				if err == nil {
					given++
				}
			}
		}
		n.kill()
		if !kill && given == 0 {
			t.Error("nothing of the other blocks is given")
		}
	}
}
