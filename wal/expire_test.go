package wal

import (
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const hourMs = 3_600_000

// atHour returns the time of record n in fillHourly.
func atHour(n Sequence) uint64 { return 1_600_000_000_000 + uint64(n)*hourMs }

// fillHourly stores 40 records in p0, stamped an hour apart, and delays one of them (0: none) until hour 100. The
// store's clock stands at hour 40 throughout, as on a node that receives the records in a catch-up.
func (s *shelf) fillHourly(delayed Sequence) {
	s.wall = atHour(40)
	s.edit = func(r *Record) {
		r.TimestampMs = atHour(r.Sequence)
		if r.Sequence == delayed {
			r.DelayMs = uint32(atHour(100) - r.TimestampMs)
		}
	}
	for i := range 40 {
		s.publish(4000, p0)
		if i == 30 {
			s.sweep() // after a crash, the later records come from the journal
		}
	}
	s.now += DefaultWriteOutEvery
	s.settle()
}

// wantFirst checks with which record p0 may begin.
func (s *shelf) wantFirst(what string, e Expiry, want Sequence) {
	s.t.Helper()
	if got := max(s.expire(e)[0], 1); got != want {
		s.t.Errorf("%s: the partition may begin with record %d, want %d", what, got, want)
	}
}

// tenHours asks at the given hour for what is older than ten hours.
func tenHours(now Sequence) Expiry {
	return Expiry{NowMs: atHour(now), BeforeMs: atHour(now - 10), KeepDelayed: true}
}

// histories are the ways in which a store can come by its segments.
var histories = map[string]func(*shelf){
	"running":   func(*shelf) {},
	"restarted": func(s *shelf) { s.again(true) },
	"crashed":   func(s *shelf) { s.again(false); s.sweep() },
	"indexes and table lost": func(s *shelf) {
		s.close()
		damageIndexes(s.d, 70, 1)
		s.d.RemoveFile(tableTestPath)
		s.node = s.reopen(s.d.Clone(), s.o)
		s.sweep()
	},
}

func TestExpire_DelayedRecordAgesFromItsDueTime(t *testing.T) {
	for name, history := range histories {
		t.Run(name, func(t *testing.T) {
			for _, delayed := range []Sequence{1, 17, 31, 32, 40} {
				s := newShelf(t)
				s.fillHourly(delayed)
				history(s)
				bases := s.files(p0)
				i, _ := slices.BinarySearch(bases, delayed+1)
				kept, newest := bases[i-1], bases[len(bases)-1]

				s.wantFirst("by size, not due", Expiry{NowMs: atHour(99), Bytes: 1, KeepDelayed: true}, kept)
				s.wantFirst("by size, due", Expiry{NowMs: atHour(101), Bytes: 1, KeepDelayed: true}, newest)
				s.wantFirst("by size, delays ignored", Expiry{NowMs: atHour(99), Bytes: 1}, newest)
				s.wantFirst("by age, not due", tenHours(99), kept)
				s.wantFirst("by age, due for 9 hours", tenHours(109), kept)
				s.wantFirst("by age, due for 11 hours", tenHours(111), 41)
				s.wantFirst("by age, delays ignored", Expiry{NowMs: atHour(99), BeforeMs: atHour(89)}, 41)
			}
		})
	}
}

func TestExpire_AgeFollowsTimestampsNotFiles(t *testing.T) {
	for name, history := range histories {
		t.Run(name, func(t *testing.T) {
			for _, segmentBytes := range []int64{32 << 10, 1 << 20} {
				s := newShelf(t)
				s.o.Store.SegmentMaxBytes = segmentBytes
				s.again(true)
				s.fillHourly(0)
				history(s)
				s.wantFirst("at hour 40", tenHours(40), 30)
				s.wantFirst("at hour 43", tenHours(43), 33)
				s.wantFirst("after retention was raised", Expiry{NowMs: atHour(43), BeforeMs: atHour(5)}, 5)
				s.wantFirst("at hour 51", tenHours(51), 41)
			}
		})
	}
}

func TestExpire_KeepsWhatItCannotReadAndReadsTheRestOnce(t *testing.T) {
	s := newShelf(t)
	s.fillHourly(0)
	s.again(true)
	bases := s.files(p0)
	heal := s.d.Inject(simdisk.Fault{Kind: ring.Read, Path: segmentPath(p0, bases[2]), At: format.SegmentHeaderLen, End: 1 << 20, Err: unix.EIO})
	s.wantFirst("third segment unreadable", tenHours(60), bases[2])
	heal()
	s.wantFirst("readable again", tenHours(60), 41)
	s.d.Inject(simdisk.Fault{Kind: ring.Read, Err: unix.EIO, Hit: func() { t.Error("a segment was read again") }})
	s.wantFirst("asked again", tenHours(60), 41)
}

func TestExpire_ReportsProgressOnASlowDisk(t *testing.T) {
	s := newShelf(t)
	s.o.Store.ScrubBytes = -1
	s.fillHourly(0)
	s.again(true)
	s.d.OnStep(func(*ring.Op) { s.now += maxExpiryReadDuration })
	steps := 0
	for first := Sequence(1); first < 41; steps++ {
		next := s.expire(tenHours(60))[0]
		if next <= first {
			t.Fatalf("no progress after record %d", first)
		}
		first = next
	}
	if steps < 2 {
		t.Error("one Expiry read the whole backlog")
	}
}

func TestExpire_ListsSegmentsHeldForAGroup(t *testing.T) {
	s := newShelf(t)
	s.fillHourly(0)
	s.again(true)
	bases := append(s.files(p0), 41)
	var want, got []HeldSegment
	for i, next := range bases[1:] {
		want = append(want, HeldSegment{Next: next, Bytes: int64(len(s.d.ReadFile(segmentPath(p0, bases[i]))))})
	}
	for i := range want {
		e := tenHours(60)
		e.Topic, e.Needed, e.Done = p0.Topic, []Sequence{bases[i] + 1}, func(e *Expiry) { got = e.Held }
		s.s.Expire(&e)
		s.settle()
		if !slices.Equal(got, want[i:]) {
			t.Errorf("a group needs segment %d: held %v, want %v", i, got, want[i:])
		}
	}
}
