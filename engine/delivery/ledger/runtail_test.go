package ledger

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// openEntries lists a cursor's open messages. It expands a copy, so that the cursor keeps its runs.
func openEntries(c *Cursor) (list []openMessage) {
	w := c.openSet.window
	w.ring, w.leaseBlocks, w.trailingRanges.leasedRanges = slices.Clone(w.ring), slices.Clone(w.leaseBlocks), container.Deque[leasedRange]{}
	for i := range c.openSet.trailingRanges.leasedRanges.Len() {
		w.trailingRanges.leasedRanges.Push(*c.openSet.trailingRanges.leasedRanges.At(i))
	}
	for pos := w.head; pos != w.tail; pos++ {
		e := *w.entryAt(pos)
		if e.state == acking {
			e.deliveryID, e.dueAt = 0, 0 // a lease that has ended is never read
		}
		if e.state != done {
			list = append(list, e)
		}
	}
	return list
}

// pairedRigs are two leaders with a follower each. One pair uses runs, and the other has an entry for every message.
type pairedRigs struct {
	t            *testing.T
	rng          *rand.Rand
	bulk, single *cursorRig
	followers    [2]*Book
	held         []delivery // oldest first; some may be stale
	proposed     [][]byte
}

// compareCall makes the same call on each leader, and compares the results.
func (w *pairedRigs) compareCall(what string, call func(*cursorRig) any) {
	if got, want := call(w.bulk), call(w.single); !reflect.DeepEqual(got, want) {
		w.t.Fatalf("%s: %+v with runs, %+v without", what, got, want)
	}
}

func (w *pairedRigs) each(call func(*cursorRig)) {
	call(w.bulk)
	call(w.single)
}

func (w *pairedRigs) peek() (seq Sequence) {
	w.compareCall("Peek", func(b *cursorRig) any {
		seq, _, _ = b.c.Peek(b.now)
		return seq
	})
	return seq
}

func (w *pairedRigs) take(count int) {
	w.single.id += DeliveryID(w.rng.IntN(2)) // another partition took one
	for seq := w.peek(); seq != 0 && count > 0; seq = w.peek() {
		n := min(count, w.bulk.c.FilterRoom(seq))
		w.bulk.c.TakeRun(seq, n, w.single.id+1, w.bulk.now)
		for range n {
			w.held = append(w.held, w.single.take())
		}
		count -= n
	}
}

// ack acknowledges a run that begins with d.
func (w *pairedRigs) ack(d delivery, count int) {
	want := 0
	for i := range count {
		if w.single.ack(delivery{seq: d.seq + Sequence(i), id: d.id + DeliveryID(i)}) == Settling {
			want++
		}
	}
	if got := w.bulk.c.AckRun(d.seq, count, d.id, owner.Epoch); got != want {
		w.t.Fatalf("AckRun of %d from %+v acknowledged %d, want %d", count, d, got, want)
	}
}

// ackOldest acknowledges up to count messages in order, as runs or cumulatively.
func (w *pairedRigs) ackOldest(count int) {
	acked := w.held[:min(count, len(w.held))]
	w.held = w.held[len(acked):]
	for n := 1; len(acked) > 0; acked, n = acked[n:], 1 {
		for n < len(acked) && acked[n].seq == acked[n-1].seq+1 && acked[n].id == acked[n-1].id+1 {
			n++
		}
		if d := acked[n-1]; count%3 == 0 {
			w.compareCall("cumulative", func(b *cursorRig) any { return b.c.Ack(d.seq, d.id, owner.Epoch, false, true, b.now) })
		} else {
			w.ack(acked[0], n)
		}
	}
}

func (w *pairedRigs) propose() {
	var record []byte
	w.compareCall("record", func(b *cursorRig) any {
		record = b.book.AppendRecord(nil, b.wallMs)
		return record
	})
	if record != nil {
		w.proposed = append(w.proposed, record)
	}
}

func (w *pairedRigs) commit(n int) {
	for _, record := range w.proposed[:n] {
		for i, b := range []*cursorRig{w.bulk, w.single} {
			b.log = append(b.log, record)
			if err := b.book.Apply(record, b.now, &b.fx); err != nil {
				w.t.Fatal(err)
			}
			w.follow(i, record)
		}
	}
	w.proposed = w.proposed[n:]
}

func (w *pairedRigs) follow(i int, record []byte) {
	var it Item
	for d := NewDecoder(record); d.Next(&it); {
		if err := w.followers[i].applyItem(&it, 0, new(Effects)); err != nil {
			w.t.Fatal(err)
		}
		if win := &w.followers[i].Cursor(key).openSet; i == 1 {
			win.expandRangesToEntries(win.tail)
		}
	}
}

// irregularStep does something other than delivering and acknowledging in order.
func (w *pairedRigs) irregularStep(count int) {
	d, other := w.held[w.rng.IntN(len(w.held))], w.held[w.rng.IntN(len(w.held))]
	switch w.rng.IntN(16) {
	case 0, 1:
		w.ack(d, count)
	case 2:
		w.ack(delivery{seq: w.held[0].seq, id: d.id}, count)
		w.ack(delivery{seq: w.held[0].seq - 1, id: w.held[0].id}, count)
	case 3, 4, 5:
		w.compareCall("ACK", func(b *cursorRig) any { return b.c.Ack(d.seq, other.id, owner.Epoch, count%3 == 0, true, b.now) })
	case 6:
		w.compareCall("NACK", func(b *cursorRig) any { return b.nack(d) })
	case 7:
		w.compareCall("Release", func(b *cursorRig) any { return b.c.Release(d.seq, d.id, owner.Epoch) })
	case 8:
		w.each(func(b *cursorRig) { b.advance(time.Duration(count) * second) })
	case 9:
		w.each(func(b *cursorRig) { b.c.Lost(b.now) })
	case 10:
		w.each(func(b *cursorRig) { b.c.Skip(b.c.Next() + Sequence(count)) })
	case 11:
		w.compareCall("snapshot", func(b *cursorRig) any { return b.book.AppendSnapshot(nil, b.now, b.wallMs) })
	case 12:
		w.compareCall("queries", func(b *cursorRig) any { return []any{b.c.Progress(d.seq), b.c.Needs(other.seq)} })
	case 13:
		w.each(func(b *cursorRig) { b.c.Seek(d.seq) })
	case 14:
		w.proposed = nil
		w.each((*cursorRig).restart)
	default:
		w.delay()
	}
}

// delay fires a span's message, or else schedules a fresh one.
func (w *pairedRigs) delay() {
	seq := w.peek()
	w.each(func(b *cursorRig) {
		if s, ok := b.c.DueSpan(0); ok && b.c.Seal(&s) {
			b.c.Fire(&s, []Sequence{s.First}, 0, 0)
		} else if seq == b.c.Next() && b.c.OpenSpan(seq, 0) {
			b.c.Schedule(1, 0, b.wallMs, b.wallMs)
		}
	})
}

func (w *pairedRigs) compare() {
	w.compareCall("totals", func(b *cursorRig) any {
		defer b.fx.Reset()
		return []any{b.c.Stats(), b.c.openSet.countByState, b.book.openLimits.Open(), b.book.TakeEnded(), len(b.fx.Exhausted)}
	})
	for _, c := range [][2]*Cursor{{w.bulk.c, w.single.c}, {w.followers[0].Cursor(key), w.followers[1].Cursor(key)}} {
		if got, want := openEntries(c[0]), openEntries(c[1]); !slices.Equal(got, want) || c[0].Stats() != c[1].Stats() {
			w.t.Fatalf("%+v %v with runs, %+v %v without", c[0].Stats(), got, c[1].Stats(), want)
		}
	}
}

func TestRunTail_MatchesAnEntryPerMessage(t *testing.T) {
	for seed := range uint64(*modelSeeds / 20) {
		t.Log("seed", seed)
		w := pairedRigs{t: t, rng: rand.New(rand.NewPCG(seed, 1)), bulk: newCursorRig(t, nil), single: newCursorRig(t, nil)}
		w.each(func(b *cursorRig) { b.c.Committed(1 << 20) })
		for i := range w.followers {
			w.followers[i] = NewBook(nil, nil)
			w.follow(i, w.bulk.log[0])
		}
		for range 400 {
			switch count, k := 1+w.rng.IntN(1<<w.rng.IntN(8)), w.rng.IntN(21+int(seed%8)); {
			case k < 6:
				w.take(count)
			case k < 12:
				w.ackOldest(count)
			case k < 15:
				w.propose()
			case k < 18:
				w.commit(min(count, len(w.proposed)))
			case k < 20:
				w.each(func(b *cursorRig) { b.advance(time.Duration(count) * deadlineQuantum) })
			case len(w.held) > 0:
				w.irregularStep(count)
			}
			w.compare()
		}
		if !bytes.Equal(w.followers[0].AppendSnapshot(nil, 0, 0), w.followers[1].AppendSnapshot(nil, 0, 0)) {
			t.Fatal("the followers' snapshots differ")
		}
	}
}

func TestRunTail_BacklogNeedsNoEntries(t *testing.T) {
	const batch, batches = 1000, 50
	b := newCursorRig(t, nil)
	b.c.Committed(1 << 20)
	b.c.Nack(1, b.take().id, owner.Epoch, true, false, b.now) // it stays open before all others
	b.c.TakeRun(2, batch, 2, b.now)
	b.commit()
	b.c.AckRun(2, batch/2, 2, owner.Epoch)
	for i := range Sequence(batches) {
		b.c.TakeRun(b.c.Next(), batch, DeliveryID(b.c.Next()), b.now)
		if first := 2 + batch/2 + i*batch; i%2 == 0 {
			b.c.AckRun(first, batch, DeliveryID(first), owner.Epoch)
		} else {
			b.c.Ack(first+batch-1, DeliveryID(first+batch-1), owner.Epoch, false, true, b.now)
		}
		b.commit()
	}
	if s := b.c.Stats(); s.Acked != batches*batch+batch/2 || s.InFlight != batch/2 || len(b.c.openSet.ring) > 16 {
		t.Fatalf("%+v in a ring of %d entries", s, len(b.c.openSet.ring))
	}
}
