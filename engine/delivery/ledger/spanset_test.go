package ledger

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
)

// spanRig is a leader's book with one cursor, and a follower that applies the same records.
type spanRig struct {
	t                testing.TB
	leader, follower *Book
	cur              *Cursor
	records          [][]byte
}

func newSpanRig(t testing.TB, last Sequence) *spanRig {
	r := &spanRig{t: t, leader: NewBook(rand.NewPCG(1, 1), nil), follower: NewBook(nil, nil)}
	opts := DefaultOptions()
	r.leader.Restore(0, 0, new(Effects))
	r.cur = r.leader.Open(Key{Group: 1, Topic: 1}, &opts, 0)
	r.commit()
	r.cur.Own(Owner{1, 1})
	r.cur.Committed(last)
	return r
}

// commit applies what is queued, and checks that leader and follower agree and that their snapshot loads.
func (r *spanRig) commit() {
	r.t.Helper()
	for r.leader.Pending() {
		rec := r.leader.AppendRecord(nil, 0)
		r.records = append(r.records, rec)
		if err := errors.Join(r.leader.Apply(rec, 0, new(Effects)), r.follower.Apply(rec, 0, new(Effects))); err != nil {
			r.t.Fatal(err)
		}
	}
	snapshot, loaded := r.leader.AppendSnapshot(nil, 0, 0), NewBook(nil, nil)
	if err := loaded.Load(snapshot); err != nil {
		r.t.Fatal(err)
	}
	for _, b := range []*Book{r.follower, loaded} {
		if got := b.AppendSnapshot(nil, 0, 0); !bytes.Equal(got, snapshot) {
			r.t.Fatalf("snapshots differ:\n%x\n%x", got, snapshot)
		}
	}
}

// alternate schedules the odd messages up to last, message n for time 1000+n, and leases the even ones by delivery
// id n.
func (r *spanRig) alternate(last Sequence) {
	r.cur.OpenSpan(last, 1000)
	for seq := r.cur.Next(); seq <= last; seq++ {
		if seq%2 == 1 {
			r.cur.Schedule(1, DeliveryID(seq), 1, 1000+uint64(seq))
		} else {
			r.cur.Take(seq, DeliveryID(seq), 0)
		}
	}
	r.commit()
}

func (r *spanRig) fire(oldest Sequence, fired ...Sequence) {
	r.t.Helper()
	s, _ := r.cur.DueSpan(0)
	if !r.cur.Seal(&s) || !r.cur.Fire(&s, fired, oldest, s.Turn(oldest, 1000+uint64(oldest))) {
		r.t.Fatalf("cannot fire %+v", s)
	}
	r.commit()
}

func TestSpans_AlternatingMessagesLeaveNoEntries(t *testing.T) {
	const last = 60_000
	r := newSpanRig(t, last)
	r.alternate(last)
	r.cur.Ack(last, last, 1, false, true, 0)
	r.commit()
	s := r.cur.Stats()
	if s.Floor != 0 || s.Depth != last || s.Acked != last/2 || s.Unsettled != last/2 || s.Deferred != last/2 {
		t.Errorf("%+v", s)
	}
	if open, size := r.leader.openLimits.Open(), len(r.leader.AppendSnapshot(nil, 0, 0)); open != 0 || size > 200 {
		t.Errorf("%d open messages and a snapshot of %d bytes", open, size)
	}
	if early, half := r.cur.NotDue(0, 1000), r.cur.NotDue(0, 1000+last/2); early != last/2 || half < last/4-2 || half > last/4+2 {
		t.Errorf("%d are not due at first and %d halfway", early, half)
	}
}

func TestSpans_FiredMessagesJoinTheLeasesBetweenThem(t *testing.T) {
	r := newSpanRig(t, 200)
	r.alternate(200)
	r.fire(7, 1, 3, 5)
	if r.cur.Scheduled(5, 1005) || !r.cur.Scheduled(7, 1007) || !r.cur.Holds(5, 1005) {
		t.Error("5 must have left the span, and 7 not")
	}
	var got []Sequence
	for seq, attempt, ok := r.cur.Peek(0); ok && attempt == 1; seq, attempt, ok = r.cur.Peek(0) {
		r.cur.Take(seq, DeliveryID(1000+seq), 0)
		got = append(got, seq)
	}
	if !slices.Equal(got, []Sequence{1, 3, 5}) {
		t.Fatalf("delivered %v", got)
	}
	r.cur.Ack(200, 2000, 1, false, true, 0)
	r.commit()
	if s := r.cur.Stats(); s.Floor != 6 || s.Acked != 103 || s.InFlight != 0 || s.Unsettled != 97 {
		t.Errorf("%+v", s)
	}
	r.fire(0, 7) // the others are not stored any more
	if s := r.cur.Stats(); s.Dropped != 96 || s.Unsettled != 1 || r.cur.HasSpans() {
		t.Errorf("%+v", s)
	}
}

func TestSpans_RemovedMessagesAreNotCountedForAGroupThatAdoptsTheRest(t *testing.T) {
	r := newSpanRig(t, 1000)
	kept := NewSpan(1, 1, 1, 1001)
	kept.Add(9, 9, 1, 1009)
	r.cur.Adopt([]Span{kept, NewSpan(500, 502, 1, 5000)}, 901)
	if _, _, ok := r.cur.Peek(0); ok {
		t.Error("a removed message is offered")
	}
	r.commit()
	if s := r.cur.Stats(); s.Floor != 0 || s.Last-s.Start != 105 || s.Unsettled != 105 || s.Dropped != 0 || r.cur.Next() != 901 {
		t.Errorf("%+v", s)
	}
	r.cur.Expire(400)
	r.commit()
	if s := r.cur.Stats(); s.Floor != 499 || s.Unsettled != 103 {
		t.Errorf("%+v", s)
	}
	r.cur.Seek(1000)
	r.commit()
	if r.cur.HasSpans() || r.leader.sharedSpanState.spanCount != 0 {
		t.Error("a span has outlived the reset")
	}
}

// FuzzSpans applies a record to a book that has spans. Whatever is accepted must leave a state that can be saved and
// loaded.
func FuzzSpans(f *testing.F) {
	r := newSpanRig(f, 100)
	r.alternate(20)
	snapshot := r.leader.AppendSnapshot(nil, 0, 0)
	r.alternate(40)
	r.fire(5, 1, 3)
	r.cur.Adopt([]Span{NewSpan(50, 52, 1, 5000)}, 60)
	r.commit()
	for _, rec := range r.records {
		f.Add(snapshot, rec)
	}
	f.Fuzz(func(t *testing.T, snapshot, record []byte) {
		b := NewBook(nil, nil)
		if b.Load(snapshot) != nil || b.Apply(record, 0, new(Effects)) != nil {
			return
		}
		if err := NewBook(nil, nil).Load(b.AppendSnapshot(nil, 0, 0)); err != nil && b.Cursors()[0].Next() <= maxSequence {
			t.Fatal(err)
		}
	})
}
