package ledger

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// replayed returns a follower's book: the snapshot, if there is one, and then the records.
func replayed(t *testing.T, snapshot []byte, records [][]byte) *Book {
	t.Helper()
	book := NewBook(nil, nil)
	if snapshot != nil {
		if err := book.Load(snapshot); err != nil {
			t.Fatal(err)
		}
	}
	for _, record := range records {
		if err := book.Apply(record, 0, new(Effects)); err != nil {
			t.Fatal(err)
		}
	}
	return book
}

func TestPass_CostsNeitherEntriesNorCommits(t *testing.T) {
	const messages = 5000
	for _, gap := range []Sequence{1, 5000, 1 << 33} {
		b := newCursorRig(t, nil)
		b.c.Committed(messages * (gap + 1))
		for i := range Sequence(messages) {
			b.c.Pass(b.c.Next() + gap)
			if d := b.take(); d.seq != (i+1)*(gap+1) {
				t.Fatalf("gap of %d: message %d has sequence %d", gap, i, d.seq)
			}
		}
		if s := b.c.Stats(); s.Floor != 0 || s.Skipped != 0 || s.Unsettled != uint64(s.Last) {
			t.Errorf("gap of %d: before the commit: %+v", gap, s)
		}
		b.commit()
		for name, book := range map[string]*Book{"leader": b.book, "follower": replayed(t, nil, b.log)} {
			c := book.Cursor(key)
			if s := c.Stats(); s.Floor != gap || s.Skipped != uint64(messages*gap) || s.Unsettled != messages {
				t.Errorf("gap of %d: %s: %+v", gap, name, s)
			}
			if slots := len(c.openSet.ring); slots > 2*messages {
				t.Errorf("gap of %d: the %s's window has %d slots", gap, name, slots)
			}
		}
		if size := len(bytes.Join(b.log, nil)); size > 128*messages {
			t.Errorf("gap of %d: the ledger has %d bytes", gap, size)
		}
	}
}

func TestPass_OrderPerKeyDeliversOnlyWhatANewLeaderCanResume(t *testing.T) {
	const gap = 1 << 30
	b := newKeyedRig(t, 1000*gap, func(seq Sequence) KeyHash { return KeyHash(seq) })
	admitted := 0
	for seq, _, ok := b.c.Peek(b.now); ok; seq, _, ok = b.c.Peek(b.now) {
		switch {
		case seq != b.c.Next():
			t.Fatalf("message %d is offered before its gap is committed", seq)
		case seq%gap != 0:
			b.c.Pass(seq + gap - 1)
		default:
			b.id++
			b.c.Admit(b.keyOf(seq), b.id, b.now)
			admitted++
		}
	}
	if admitted != maxAdmittedPastGaps || b.book.Deferrable() {
		t.Fatalf("%d messages share the commit; deferrable: %v", admitted, b.book.Deferrable())
	}
	b.fx.Reset()
	b.commit()
	if len(b.fx.Ready) == 0 {
		t.Error("the commit does not wake the cursor")
	}
	var held delivery
	for range admitted {
		held = b.take()
	}
	b.restart()
	if v := b.c.Resume(held.seq, held.id, owner.Epoch, b.now); v != Renewed {
		t.Errorf("resuming message %d gives %v", held.seq, v)
	}
}

// gappyRun drives a cursor over a partition with random gaps, with several records in flight.
type gappyRun struct {
	*cursorRig
	rnd *rand.Rand
	// gapEnds maps the first sequence of each gap to the sequence after it.
	gapEnds  map[Sequence]Sequence
	messages uint64
	leased   []delivery
	proposed [][]byte
}

func newGappyRun(t *testing.T, seed uint64) *gappyRun {
	r := &gappyRun{rnd: rand.New(rand.NewPCG(seed, 0)), gapEnds: map[Sequence]Sequence{}}
	r.cursorRig = newCursorRig(t, func(o *Options) { o.MaxAttempts, o.Ordered = 0, seed%4 == 0 })
	next := Sequence(1)
	for range 200 {
		if r.rnd.IntN(2) == 0 {
			next, r.messages = next+1, r.messages+1
			continue
		}
		r.gapEnds[next] = next + 1<<r.rnd.IntN(32)
		next = r.gapEnds[next]
	}
	r.c.Committed(next - 1)
	return r
}

// advanceCursor passes a gap or delivers a message, and reports whether it could.
func (r *gappyRun) advanceCursor() bool {
	seq, _, ok := r.c.Peek(r.now)
	if !ok {
		return false
	}
	for first, end := range r.gapEnds {
		if first <= seq && seq < end {
			r.c.Pass(end)
			return true
		}
	}
	r.leased = append(r.leased, r.take())
	return true
}

func (r *gappyRun) settleOne(fail bool) {
	i := r.rnd.IntN(len(r.leased))
	if d := r.leased[i]; fail {
		r.c.Nack(d.seq, d.id, owner.Epoch, false, true, r.now)
	} else {
		r.ack(d)
	}
	r.leased = append(r.leased[:i], r.leased[i+1:]...)
}

func (r *gappyRun) commitOldest() {
	if err := r.book.Apply(r.proposed[0], r.now, &r.fx); err != nil {
		r.t.Fatal(err)
	}
	r.log, r.proposed = append(r.log, r.proposed[0]), r.proposed[1:]
}

func (r *gappyRun) step() {
	switch n := r.rnd.IntN(200); {
	case n < 100:
		r.advanceCursor()
	case n < 140 && len(r.leased) > 0:
		r.settleOne(n < 110)
	case n < 170:
		if record := r.book.AppendRecord(nil, r.wallMs); len(record) > 0 {
			r.proposed = append(r.proposed, record)
		}
	case n < 198 && len(r.proposed) > 0:
		r.commitOldest()
	case n == 198:
		r.leased, r.proposed = nil, nil
		r.restart()
	case n == 199:
		r.leased = nil
		r.c.Seek(0)
	}
}

func TestPass_LeaderSnapshotsAndReplayAgreeThroughCrashesAndResets(t *testing.T) {
	for seed := range uint64(40) {
		r := newGappyRun(t, seed)
		var snapshot []byte
		inSnapshot := 0
		for step := range 600 {
			r.step()
			got, want := r.c.Stats(), replayed(t, snapshot, r.log[inSnapshot:]).Cursor(key).Stats()
			if got.Floor != want.Floor || got.Counts != want.Counts ||
				got.Acked+got.Skipped+got.Unsettled != uint64(got.Last) {
				t.Fatalf("seed %d, step %d: the leader has %+v, and a replay %+v", seed, step, got, want)
			}
			if r.rnd.IntN(20) == 0 {
				snapshot, inSnapshot = r.book.AppendSnapshot(nil, r.now, r.wallMs), len(r.log)
			}
		}
		for len(r.proposed) > 0 {
			r.commitOldest()
		}
		for r.commit(); len(r.leased) > 0 || r.advanceCursor(); r.commit() {
			if len(r.leased) > 0 {
				r.settleOne(false)
			}
		}
		if s := replayed(t, nil, r.log).Cursor(key).Stats(); s.Acked != r.messages || s.Floor != r.c.Last() {
			t.Fatalf("seed %d: %d messages ended as %+v", seed, r.messages, s)
		}
	}
}
