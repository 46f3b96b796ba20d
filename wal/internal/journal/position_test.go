package journal

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// TestPosition_BytesNeverChange holds the position record against bytes that were frozen when the format was.
func TestPosition_BytesNeverChange(t *testing.T) {
	want := LogPosition{Point: format.LogPoint{Epoch: 3, Index: 0x0102030405060708}, Prev: 2, Commit: 9, Flags: OpeningRound}
	var b [positionLen]byte
	putPosition(b[:], &want)
	const frozen = "00000044" + "a29e978b" + "0000" + "0000" + "00000010" + "0102030405060708" + "0000000000000000" +
		"0000000000000000" + "0000000000000000" + "00000003" + "00000000" + "01010000" + "00000002" + "0000000000000009"
	if got := hex.EncodeToString(b[:]); got != frozen {
		t.Errorf("a position is\n%s, frozen\n%s", got, frozen)
	}
	if got, err := decodePosition(b[:]); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestPosition_InvalidPositionIsRefused(t *testing.T) {
	point := format.LogPoint{Epoch: 3, Index: 7}
	for _, p := range []LogPosition{
		{}, {Point: format.LogPoint{Epoch: 3}}, {Point: format.LogPoint{Index: 3}, Prev: 1},
		{Point: point}, {Point: point, Prev: 4}, {Point: point, Prev: 3, Commit: 7}, {Point: point, Prev: 3, Flags: 4},
		{Point: format.LogPoint{Epoch: 3, Index: 1}, Prev: 1}, {Point: point, Prev: 3, Flags: OpeningRound | CatchupRound},
		{Point: point, Prev: 3, Flags: CatchupRound}, {Flags: OpeningRound},
	} {
		if err := p.validate(); err == nil {
			t.Errorf("%+v passes", p)
		}
	}
	for _, p := range []LogPosition{
		{Point: point, Prev: 3, Commit: 6}, {Point: point, Prev: 1, Flags: OpeningRound}, {Point: format.LogPoint{Epoch: 3, Index: 1}},
		{Flags: CatchupRound}, {Flags: CatchupRound, Commit: 5}, {Point: point, Flags: CatchupRound, Commit: 9},
	} {
		if err := p.validate(); err != nil {
			t.Errorf("%+v is refused", p)
		}
	}
}

// TestJournal_KeepsRoomForThePosition fills rounds to the brim: the position always fits, and a round with one takes
// nothing more.
func TestJournal_KeepsRoomForThePosition(t *testing.T) {
	opts := smallJournal(waltest.Pool(t))
	opts.Stamped = true
	d := simdisk.New(simdisk.Options{})
	j, _, _ := openJournal(t, d, opts, 0)
	var flushed []LogPosition
	j.OnFlushed(func(r *Round, err error) {
		p, ok := r.Position()
		if err != nil || !ok || r.Bytes() > opts.MaxRoundBytes {
			t.Errorf("a round of %d bytes at %+v: %v", r.Bytes(), p, err)
		}
		if point, ok := r.Log(); !ok || point != p.Point || r.LogCommit() != p.Commit || r.LogFlags() != p.Flags || r.LogPrev() != p.Prev {
			t.Errorf("the round says of itself %v, %v, %v, %v, its position is %+v", point, r.LogCommit(), r.LogFlags(), r.LogPrev(), p)
		}
		flushed = append(flushed, p)
		r.Release()
	})
	var want []LogPosition
	for i := range format.LogIndex(12) {
		rec := format.Record{Sequence: format.Sequence(i)*1000 + 1, Value: make([]byte, 10*int(i))}
		for ; ; rec.Sequence++ {
			if err := j.Append(le, &rec); errors.Is(err, format.ErrRoundFull) {
				break
			} else if err != nil {
				t.Fatal(err)
			}
		}
		p := position(2, i+1, 2, i/2)
		if i == 0 {
			p.Prev = 0
		}
		if err := j.Stamp(p.Point, p.Prev, p.Commit, p.Flags); err != nil {
			t.Fatal(err)
		}
		if err := j.Append(le, &rec); !errors.Is(err, format.ErrRoundFull) {
			t.Errorf("append behind the position: %v", err)
		}
		records, _ := j.Gathered()
		j.Seal()
		d.Poll()
		if records == 0 {
			t.Error("a round counts no records")
		}
		want = append(want, p)
		j.Trim(j.Flushed())
	}
	// A round of a position alone.
	p := position(2, 13, 2, 12)
	if err := j.Stamp(p.Point, p.Prev, p.Commit, p.Flags); err != nil {
		t.Fatal(err)
	}
	if records, _ := j.Gathered(); records != 0 || !j.CanSeal() {
		t.Errorf("a position alone counts as %d records", records)
	}
	j.Seal()
	d.Poll()
	if want = append(want, p); !slices.Equal(flushed, want) {
		t.Errorf("flushed %+v, want %+v", flushed, want)
	}
	newWriter(t, d, j).close()
}

// TestJournal_StampingAllocatesNothing guards the path of every round of a cluster.
func TestJournal_StampingAllocatesNothing(t *testing.T) {
	opts := smallJournal(waltest.Pool(t))
	opts.Stamped, opts.FileBytes = true, 4<<20
	d := simdisk.New(simdisk.Options{})
	j, _, _ := openJournal(t, d, opts, 0)
	payload := NewStampedTestRound(opts.Pool, 1, 1, position(1, 1, 0, 0), TestRun{Stream: p0, Records: []format.Record{testRecord(p0, 1, 100)}})
	defer payload.Release()
	sealed := 0
	j.OnFlushed(func(r *Round, _ error) {
		sealed++
		r.Release()
	})
	idle := func(*ring.Op) bool { return true }
	work := func(add func() error) {
		d.Hold(idle) // the disk allocates, the journal must not
		if err := add(); err != nil {
			t.Fatal(err)
		}
	}
	rec := testRecord(le, 1, 100)
	for name, add := range map[string]func() error{
		"stamp": func() error {
			if err := j.Append(le, &rec); err != nil {
				return err
			}
			return j.Stamp(format.LogPoint{Epoch: 2, Index: 9}, 2, 8, 0)
		},
		"payload": func() error { return j.AppendPayload(payload.Payload()) },
	} {
		once := func() {
			work(add)
			r := j.gatheringRound
			j.gatheringRound = nil
			r.Release()
		}
		for range 10 {
			once()
		}
		if allocs := testing.AllocsPerRun(100, once); allocs != 0 {
			t.Errorf("%s: %v allocations", name, allocs)
		}
	}
	d.Hold(nil)
	newWriter(t, d, j).close()
}

// TestJournal_TakesThePayloadOfAnother ships rounds of one journal to another: they come out byte for byte, under
// numbers of the journal's own, and another recovery finds them.
func TestJournal_TakesThePayloadOfAnother(t *testing.T) {
	pool := waltest.Pool(t)
	opts := smallJournal(pool)
	opts.Stamped = true
	var shipped, taken [][]byte
	leader, d1 := stampedJournal(t, opts, func(r *Round) { shipped = append(shipped, slices.Clone(r.Payload())) })
	follower, d2 := stampedJournal(t, opts, func(r *Round) { taken = append(taken, slices.Clone(r.Payload())) })
	for i := range 6 {
		id := testStreams[i%4]
		rec := testRecord(id, format.Sequence(i/4)+1, 2500*i)
		if err := leader.Append(id, &rec); err != nil {
			t.Fatal(err)
		}
		p := position(4, format.LogIndex(i+1), 4, format.LogIndex(i))
		if i == 0 {
			p.Prev = 0
		}
		if err := leader.Stamp(p.Point, p.Prev, p.Commit, p.Flags); err != nil {
			t.Fatal(err)
		}
		leader.Seal()
		d1.Poll()
		if err := follower.AppendPayload(shipped[i]); err != nil {
			t.Fatal(err)
		}
		if err := follower.AppendPayload(shipped[i]); !errors.Is(err, format.ErrRoundFull) {
			t.Errorf("a second payload for the same round: %v", err)
		}
		follower.Seal()
		d2.Poll()
	}
	if len(shipped) != 6 || !slices.EqualFunc(shipped, taken, bytes.Equal) {
		t.Fatalf("%d rounds were shipped, %d taken, or they differ", len(shipped), len(taken))
	}
	newWriter(t, d1, leader).close()
	newWriter(t, d2, follower).close()
	taken = nil
	j, _, err := Recover(d2, opts, Replay{Round: func(r *Round) error {
		if _, ok := r.Log(); ok {
			taken = append(taken, slices.Clone(r.Payload()))
		}
		return nil
	}})
	if err != nil || !slices.EqualFunc(shipped, taken, bytes.Equal) {
		t.Fatalf("recovered %d of %d: %v", len(taken), len(shipped), err)
	}
	newWriter(t, d2, j).close()
}

// A node whose leader has larger journal files gets one that is as large.
func TestJournal_TakesAPayloadThatNoFileOfItsOwnHolds(t *testing.T) {
	pool := waltest.Pool(t)
	opts := smallJournal(pool)
	opts.Stamped = true
	j, d := stampedJournal(t, opts, func(*Round) {})
	r := NewStampedTestRound(pool, 1, 1, position(1, 1, 0, 0), TestRun{Stream: p0, Records: []format.Record{testRecord(p0, 1, 3*int(opts.FileBytes))}})
	defer r.Release()
	onceThereIsRoom(t, d, j, func() error { return j.AppendPayload(r.Payload()) })
	j.Seal()
	d.Poll()
	newWriter(t, d, j).close()
}

// onceThereIsRoom retries an append that needs a larger file, until the journal has created one.
func onceThereIsRoom(t *testing.T, d *simdisk.Disk, j *Journal, add func() error) {
	t.Helper()
	now := time.Duration(0)
	for range 10_000 {
		err := add()
		if err == nil {
			return
		}
		if !errors.Is(err, format.ErrJournalFull) {
			t.Fatal(err)
		}
		j.Step(now)
		d.Poll()
		now += 10 * time.Millisecond
	}
	t.Fatal("it has no room for ever")
}

func stampedJournal(t *testing.T, opts JournalOptions, flushed func(*Round)) (*Journal, *simdisk.Disk) {
	t.Helper()
	d := simdisk.New(simdisk.Options{})
	j, _, _ := openJournal(t, d, opts, 0)
	j.OnFlushed(func(r *Round, err error) {
		if err != nil {
			t.Error(err)
		}
		flushed(r)
		r.Release()
	})
	return j, d
}

// payloadSeeds returns valid and nearly valid payloads.
func payloadSeeds(pool *ring.Pool) (seeds [][]byte) {
	add := func(p LogPosition, runs ...TestRun) {
		r := NewStampedTestRound(pool, 1, 1, p, runs...)
		seeds = append(seeds, slices.Clone(r.Payload()))
		r.Release()
	}
	run := func(id format.StreamID, n int) TestRun {
		return TestRun{Stream: id, Records: []format.Record{testRecord(id, 3, n)}}
	}
	add(position(1, 1, 0, 0))
	add(position(4, 9, 3, 8), run(p0, 10), run(le, 0), run(md, 300))
	add(LogPosition{Flags: CatchupRound}, run(p1, 5000))
	two := append(slices.Clone(seeds[1]), seeds[0]...)
	r := NewTestRound(pool, 1, 1, run(p0, 10))
	defer r.Release()
	return append(seeds, two, slices.Clone(r.Payload()), nil, make([]byte, 24), make([]byte, 5000))
}

// TestJournal_RefusesMalformedPayload flips every bit, cuts at every byte and adds bytes: nothing of it is taken.
func TestJournal_RefusesMalformedPayload(t *testing.T) {
	opts := smallJournal(waltest.Pool(t))
	opts.Stamped = true
	j, d := stampedJournal(t, opts, func(*Round) { t.Error("something was written") })
	seeds := payloadSeeds(opts.Pool)
	refused := func(what string, b []byte) {
		t.Helper()
		if err := j.AppendPayload(b); !errors.Is(err, ErrPayload) && !errors.Is(err, ErrRecordTooLarge) {
			t.Errorf("%s: %v", what, err)
		}
		if j.CanSeal() {
			t.Fatalf("%s: something is gathered", what)
		}
	}
	for i, b := range seeds[3:] {
		refused(fmt.Sprintf("seed %d", 3+i), b)
	}
	good := seeds[1]
	streams := map[int]bool{} // where it says which stream an entry is of: that only the transport's checksum covers
	for at := 0; at < len(good)-positionEntryLen; at += entryHeaderLen + int(binary.BigEndian.Uint32(good[at+12:])) {
		for i := range 6 {
			streams[at+i] = true
		}
	}
	for bit := range len(good) * 8 {
		b := slices.Clone(good)
		b[bit/8] ^= 1 << (bit % 8)
		if streams[bit/8] {
			continue
		}
		refused(fmt.Sprintf("bit %d flipped", bit), b)
	}
	for n := range len(good) {
		refused(fmt.Sprintf("cut to %d bytes", n), good[:n])
		refused("with more behind it", append(slices.Clone(good), make([]byte, n+1)...))
	}
	refused("beyond any round", make([]byte, maxRoundLen))
	if err := j.AppendPayload(good); err != nil {
		t.Errorf("a good one: %v", err)
	}
	newWriter(t, d, j).close()
}

func FuzzAppendPayload(f *testing.F) {
	pool := ring.NewPool(64 << 20)
	for _, b := range payloadSeeds(pool) {
		f.Add(b)
	}
	opts := smallJournal(pool)
	opts.Stamped, opts.FileBytes, opts.MaxRoundBytes = true, 1<<20, 512<<10
	d := simdisk.New(simdisk.Options{})
	j, _, _, err := tryJournal(d, opts, 0)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		before := pool.InUse()
		if err := j.AppendPayload(b); err != nil {
			if pool.InUse() > before+arenaBytes {
				t.Error("memory is kept of what was refused")
			}
			return
		}
		r := j.gatheringRound
		j.gatheringRound = nil
		defer r.Release()
		// What is taken is what a journal writes: encoded again it is the same.
		p, ok := r.Position()
		if !ok || p.validate() != nil {
			t.Fatalf("taken with position %+v, %v", p, ok)
		}
		var runs []TestRun
		for i := range r.Entries {
			e := &r.Entries[i]
			if e.Stream.Kind == format.Replica {
				continue
			}
			run := TestRun{Stream: e.Stream}
			for data := r.Data(e); len(data) > 0; {
				var rec format.Record
				data = data[format.PeekRecord(data, &rec):]
				rec.Flags &^= format.FlagKey
				run.Records = append(run.Records, rec)
			}
			runs = append(runs, run)
		}
		again := NewStampedTestRound(pool, 1, 1, p, runs...)
		defer again.Release()
		if len(again.Entries) == len(r.Entries) && !bytes.Equal(again.Payload(), b) {
			t.Errorf("taken and encoded again it differs\n%x\n%x", b, again.Payload())
		}
	})
}
