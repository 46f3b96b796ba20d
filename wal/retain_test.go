package wal

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// shelf is a node whose partitions are trimmed, with a wall clock of its own.
type shelf struct {
	*node
	o    OpenOptions
	wall uint64
}

func newShelf(t *testing.T) *shelf {
	s := &shelf{o: smallStore(ring.NewPool(256 << 20)), wall: 1_600_000_000_000}
	s.o.Store.Wall = func() uint64 { return s.wall }
	s.node = openNode(t, simdisk.New(simdisk.Options{}), s.o)
	return s
}

// fill publishes n records of 4000 bytes to each stream, one by one, which all reach their files; an hour passes with
// each.
func (s *shelf) fill(n int, streams ...StreamID) {
	s.t.Helper()
	for range n {
		s.publish(4000, streams...)
		s.wall += 3_600_000
		s.now += DefaultWriteOutEvery
		s.settle()
	}
	s.sweep()
}

// clean lets the time pass that it takes until files are gone.
func (s *shelf) clean() {
	s.t.Helper()
	for range 4 {
		s.now += DefaultSweepEvery
		s.settle()
	}
	if err := s.s.Err(); err != nil {
		s.t.Fatal(err)
	}
}

// files returns with which records the files of a partition begin.
func (s *shelf) files(id StreamID) (bases []Sequence) {
	for _, path := range s.d.Paths() {
		if name, ok := strings.CutPrefix(path, format.StreamDir(testDataDir, 0, id)+"/"); ok {
			if base, ok := format.ParseLogName(Messages, name); ok {
				bases = append(bases, base)
			}
		}
	}
	return bases
}

// want checks that a partition has everything from first on, and that no file of before is left.
func (s *shelf) want(id StreamID, first Sequence) {
	s.t.Helper()
	values := s.acked[id]
	got, last, ok := s.s.Bounds(id)
	if !ok || got != first || int(last) != len(values) {
		s.t.Fatalf("%v goes from %d to %d (%t), not from %d to %d", id, got, last, ok, first, len(values))
	}
	if have, err := s.readAll(id, first, 0); err != nil || !slices.Equal(have, values[first-1:]) {
		s.t.Fatalf("%v: %d records from %d on, %d expected: %v", id, len(have), first, len(values)-int(first)+1, err)
	}
	if c, err := s.read(ReadRequest{Stream: id, From: 1}); err != nil || (c != nil && c.First != first) {
		s.t.Fatalf("%v: who asks for the first record gets %+v, %v", id, c, err)
	} else if c != nil {
		c.Release()
	}
	if bases := s.files(id); (len(bases) > 0 && bases[0] != first) || (len(bases) == 0 && int(first) <= len(values)) {
		s.t.Fatalf("%v begins with record %d, its files with %v", id, first, bases)
	}
}

// again restarts the store, with or without a clean shutdown.
func (s *shelf) again(orderly bool) {
	s.t.Helper()
	if orderly {
		s.close()
	} else {
		s.kill()
	}
	s.node = s.reopen(s.d.Clone(), s.o)
	if len(s.rec.Quarantined) > 0 {
		s.t.Fatalf("quarantined: %+v", s.rec.Quarantined)
	}
}

func (s *shelf) expire(e Expiry) map[uint16]Sequence {
	s.t.Helper()
	done := false
	e.Topic, e.Done = 1, func(*Expiry) { done = true }
	s.s.Expire(&e)
	for range 10_000 {
		if done {
			break
		}
		s.step()
	}
	if !done {
		s.t.Fatal("it is never known what has expired")
	}
	found := map[uint16]Sequence{}
	for _, b := range e.Found {
		found[b.Partition] = b.First
	}
	return found
}

func TestStore_TrimRemovesFilesThatAreNotNeeded(t *testing.T) {
	s := newShelf(t)
	s.fill(40, p0, p1)
	bases := s.files(p0)
	if len(bases) < 5 {
		t.Fatalf("only %d files", len(bases))
	}
	s.s.Trim(p0, bases[2]+1) // the file with that record stays, and so does the other partition
	s.clean()
	s.want(p0, bases[2])
	s.want(p1, 1)
	for _, orderly := range []bool{true, false} {
		s.again(orderly)
		s.want(p0, bases[2])
		s.fill(10, p0)
		s.want(p0, bases[2])
	}
	// Interrupted before any file is gone, the start finds out which ones are left over.
	s.settle() // of what the reads have published
	s.s.Trim(p0, bases[4])
	s.sweep()
	if now := s.files(p0); now[0] != bases[2] {
		t.Fatalf("files are gone behind one table: %v", now)
	}
	s.again(false)
	s.clean()
	s.want(p0, bases[4])
}

func TestStore_TrimOfAllLeavesAnEmptyPartition(t *testing.T) {
	s := newShelf(t)
	s.fill(20, p0, p1)
	s.s.Trim(p0, 21)
	s.clean()
	s.want(p0, 21)
	for _, orderly := range []bool{true, false} {
		s.again(orderly)
		if first, last := s.rec.FirstSequences[p0], s.rec.LastSequences[p0]; first != 21 || last != 20 {
			t.Fatalf("a start finds records %d to %d", first, last)
		}
		s.want(p0, 21)
	}
	s.fill(10, p0)
	s.want(p0, 21)
	s.again(false)
	s.want(p0, 21)
	s.want(p1, 1)
}

// What is still to come, or being read, goes later.
func TestStore_TrimWaitsForReadersAndForRecords(t *testing.T) {
	s := newShelf(t)
	s.s.Trim(p0, 12)
	s.fill(40, p0)
	s.clean()
	first, _, _ := s.s.Bounds(p0)
	if first == 1 || first > 12 {
		t.Fatalf("it begins with %d, and was to be trimmed up to 12", first)
	}
	s.want(p0, first)

	done := false
	req := ReadRequest{Stream: p0, From: first, Done: func(*ReadRequest) { done = true }}
	s.s.Read(&req)
	s.s.Step(s.now) // the read is at the disk
	s.s.Trim(p0, 30)
	for !done {
		s.step()
	}
	if req.Err != nil || req.Chunk == nil || req.Chunk.First != first {
		t.Fatalf("a read under way gets %+v, %v", req.Chunk, req.Err)
	}
	req.Chunk.Release()
	s.clean()
	if now, _, _ := s.s.Bounds(p0); now <= first || now > 30 {
		t.Fatalf("it begins with %d, and was to be trimmed up to 30", now)
	} else {
		s.want(p0, now)
	}
	if _, err := s.read(ReadRequest{Stream: p0, ByTime: true, TimeMs: testTime(35)}); err != nil {
		t.Fatal(err)
	}
}

func TestStore_ExpireFindsWhatIsBeyondTheLimits(t *testing.T) {
	s := newShelf(t)
	begun := s.wall
	s.fill(40, p0, p1)
	bases := s.files(p0)
	hour := func(n Sequence) uint64 { return begun + uint64(n)*3_600_000 + 1 } // after the file of record n+1 began
	equal := func(what string, got map[uint16]Sequence, want string) {
		t.Helper()
		if text := fmt.Sprint(got); text != want {
			t.Errorf("%s: %s, not %s", what, text, want)
		}
	}
	for _, round := range []string{"at first", "after a restart"} {
		equal(round+", no limit", s.expire(Expiry{}), "map[]")
		equal(round+", all is younger", s.expire(Expiry{BeforeMs: begun}), "map[]")
		equal(round+", the third file was begun before", s.expire(Expiry{BeforeMs: hour(bases[2])}), fmt.Sprintf("map[0:%d 1:%d]", bases[2], bases[2]))
		equal(round+", but a group needs the second", s.expire(Expiry{BeforeMs: hour(bases[2]), Needed: []Sequence{bases[2] - 1, 0}}),
			fmt.Sprintf("map[0:%d 1:%d]", bases[1], bases[2]))
		equal(round+", a group needs the first", s.expire(Expiry{BeforeMs: hour(bases[2]), Needed: []Sequence{1, 1}}), "map[]")
		equal(round+", size", s.expire(Expiry{Bytes: 60 << 10}), fmt.Sprintf("map[0:%d 1:%d]", bases[len(bases)-3], bases[len(bases)-3]))
		equal(round+", a large size", s.expire(Expiry{Bytes: 1 << 30}), "map[]")
		equal(round+", everything", s.expire(Expiry{BeforeMs: s.wall + 1}), "map[0:41 1:41]")
		equal(round+", everything, but a group needs the last", s.expire(Expiry{BeforeMs: s.wall + 1, Needed: []Sequence{40, 41}}),
			fmt.Sprintf("map[0:%d 1:41]", bases[len(bases)-1]))
		s.again(round == "at first")
	}
	// A partition that gets few records begins a new file from time to time.
	if found := s.expire(Expiry{BeforeMs: 1, RollMs: s.wall}); len(found) > 0 {
		t.Errorf("found %v", found)
	}
	s.fill(1, p0)
	if now := s.files(p0); len(now) != len(bases)+1 || now[len(bases)] != 41 {
		t.Errorf("files begin with %v, before with %v", now, bases)
	}
}

// TestStore_TrimSurvivesPowerCuts cuts the power before every completion while partitions are trimmed, in part and as a
// whole, and go on.
func TestStore_TrimSurvivesPowerCuts(t *testing.T) {
	t.Parallel()
	cutEvery := testsize.Pick(t, 64, 8)
	s := newShelf(t)
	s.o.Store.SegmentMaxBytes = 12 << 10
	s.again(true)
	asked, steps, cuts := Sequence(1), 0, 0
	seen := map[uint64]bool{}
	check := func(d *simdisk.Disk, what string) {
		if key := fingerprint(d)*31 + uint64(len(s.acked[p0])); seen[key] {
			return
		} else {
			seen[key] = true
		}
		cuts++
		m, err := tryNode(t, d, s.o)
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		defer m.kill()
		for _, q := range m.rec.Quarantined {
			t.Fatalf("%s: quarantined: %v", what, q.Err)
		}
		for _, id := range []StreamID{p0, p1} {
			first, last, _ := m.s.Bounds(id)
			first = max(first, 1)
			if first > asked || int(last) < len(s.acked[id]) {
				t.Fatalf("%s: %v has records %d to %d; trimmed up to %d, %d acknowledged", what, id, first, last, asked, len(s.acked[id]))
			}
			got, err := m.readAll(id, first, 0)
			if err != nil || !slices.Equal(got, s.sealed[id][first-1:last]) {
				t.Fatalf("%s: %v: %d records from %d on, the last one is %d: %v", what, id, len(got), first, last, err)
			}
		}
	}
	s.d.OnStep(func(op *ring.Op) {
		switch op.Kind {
		case ring.Read, ring.Stat, ring.ReadDir, ring.Cached, ring.Uncache, ring.StatFS, ring.Close:
			return
		default:
		}
		if steps++; steps%cutEvery != 0 {
			return
		}
		for left := range s.d.PowerCuts(4, 16, uint64(steps)) {
			check(left, fmt.Sprintf("step %d", steps))
		}
		check(s.d.Clone(), fmt.Sprintf("step %d, killed", steps))
	})
	s.fill(12, p0, p1)
	asked = 7
	s.s.Trim(p0, asked)
	s.s.Trim(p1, asked)
	s.clean()
	s.fill(3, p0)
	asked = 13 // all of the second one
	s.s.Trim(p1, asked)
	s.clean()
	s.fill(2, p0, p1)
	s.d.OnStep(nil)
	t.Logf("%d steps, %d power cuts", steps, cuts)
}

// A node that starts without its peers may lack the newest of the records that they have trimmed.
func TestStore_RaiseContinuesAfterRecordsTrimmedElsewhere(t *testing.T) {
	s := newShelf(t)
	s.fill(20, p0, p1)
	s.again(false)
	for id, want := range map[StreamID]bool{p0: true, p1: false} {
		first := Sequence(21)
		if want {
			first = 31
		}
		if raised, err := s.s.Raise(id, first); raised != want || err != nil {
			t.Fatalf("%v was raised to %d: %v, %v", id, first, raised, err)
		}
	}
	missed := make([]string, 10)
	s.acked[p0], s.sealed[p0] = append(s.acked[p0], missed...), append(s.sealed[p0], missed...)
	s.fill(3, p0)
	s.clean()
	s.want(p0, 31)
	s.again(false)
	s.want(p0, 31)
	s.want(p1, 1)
}

// The leader's files begin with other records.
func TestStore_TrimOfAPartOfTheNewestFileBeginsAnotherOne(t *testing.T) {
	s := newShelf(t)
	s.fill(3, p0)
	s.s.Trim(p0, 3)
	s.fill(1, p0)
	if bases := s.files(p0); !slices.Equal(bases, []Sequence{1, 4}) {
		t.Fatalf("files begin with %v", bases)
	}
	s.s.Trim(p0, 4)
	s.clean()
	s.want(p0, 4)
}

func TestStore_ExpireIsNotMisledByAClockThatWasSetBack(t *testing.T) {
	s := newShelf(t)
	begun := s.wall
	s.fill(10, p0)
	s.wall = begun - 1000*3_600_000
	s.fill(10, p0)
	if len(s.files(p0)) < 3 {
		t.Fatal("no file was begun meanwhile")
	}
	if found := s.expire(Expiry{BeforeMs: begun}); len(found) > 0 {
		t.Errorf("what is younger than the limit can go: %v", found)
	}
}
