package ledger

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// rigWithLeases returns a rig with n messages in flight.
func rigWithLeases(t testing.TB, n int) (*cursorRig, []delivery) {
	b := newCursorRig(t, nil)
	b.c.Committed(Sequence(n))
	ds := make([]delivery, n)
	for i := range ds {
		ds[i] = b.take()
	}
	b.commit()
	return b, ds
}

// A client may repeat a request that changes nothing as often as it likes. If each request visited every open message,
// this test would time out.
func TestLedger_RequestsThatChangeNothingAreCheapInALargeWindow(t *testing.T) {
	const n = 1 << 17
	b, ds := rigWithLeases(t, n)
	times := 1 << 16
	if raceBuild {
		times >>= 7
	}
	for range times {
		for _, progress := range []bool{false, true} {
			if v := b.c.Ack(n, ds[0].id-1, owner.Epoch, progress, true, b.now); v != UnknownDelivery {
				t.Fatalf("a cumulative ACK from before all deliveries: verdict %d", v)
			}
		}
		if v := b.c.Nack(n, ds[0].id, owner.Epoch, false, false, b.now); v != UnknownDelivery {
			t.Fatalf("a NACK of another delivery: verdict %d", v)
		}
		if v := b.c.Ack(n/2, ds[n/2].id, owner.Epoch, true, true, b.now); v != Renewed {
			t.Fatalf("a cumulative PROGRESS: verdict %d", v)
		}
	}
}

func TestLedger_LeasesThatEndOneByOneAreCheapInAWideWindow(t *testing.T) {
	const n = 1 << 17
	b := newCursorRig(t, nil)
	b.c.Committed(n)
	for range n {
		b.take()
		b.now += deadlineQuantum / 64 // 64 leases end in each quantum
	}
	b.commit()
	for b.c.InFlight() > 0 {
		b.now += deadlineQuantum
		b.book.Tick(b.now, &b.fx)
	}
}

func TestLedger_RetriesRemovedByRetentionAreCheapToDrop(t *testing.T) {
	const n = 1 << 17
	b, _ := rigWithLeases(t, n)
	b.c.Return()
	for seq := Sequence(n); seq > 0; seq-- {
		if !b.c.Discard(seq) {
			t.Fatalf("message %d is not waiting", seq)
		}
	}
	b.wantNothing()
	b.commit()
	b.wantFloor(n)
}

// The iterator returns what a linear scan finds, in sequence order, wherever the window lies in its ring.
func TestLeases_IteratorMatchesLinearScan(t *testing.T) {
	rnd := rand.New(rand.NewPCG(5, 5))
	for round := range 3000 {
		var w window
		w.resize(16 << rnd.IntN(6))
		w.head = rnd.Uint64N(1000)
		w.tail = w.head
		for range rnd.IntN(len(w.ring) + 1) {
			w.push(openMessage{seq: Sequence(w.tail), deliveryID: DeliveryID(rnd.IntN(100)), dueAt: time.Duration(rnd.IntN(100)), state: messageState(rnd.IntN(2))})
			if p := w.tail - 1; w.entryAt(p).state == leased {
				w.indexLease(p)
			}
		}
		for p := w.head; p != w.tail; p++ { // end some leases, so that the blocks' bounds are not exact
			if e := w.entryAt(p); e.state == leased && rnd.IntN(3) == 0 {
				w.unindexLease(p)
				e.state = done
			}
		}
		end := w.head + rnd.Uint64N(w.tail-w.head+1)
		delivery, until := DeliveryID(rnd.IntN(110)), time.Duration(rnd.IntN(110))
		want := scanLeases(&w, end, delivery, until)
		var got []uint64
		l := w.iterLeases(end, delivery, until)
		for p, ok := l.next(); ok; p, ok = l.next() {
			got = append(got, p)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("round %d, ring of %d from %d to %d, end %d: got %v, want %v", round, len(w.ring), w.head, w.tail, end, got, want)
		}
	}
}

// scanLeases finds, by a linear scan, what leaseIter must return.
func scanLeases(w *window, end uint64, delivery DeliveryID, until time.Duration) (all []uint64) {
	for p := w.head; p < end; p++ {
		if e := w.entryAt(p); e.state == leased && e.deliveryID <= delivery && e.dueAt <= until {
			all = append(all, p)
		}
	}
	return all
}

func TestLeases_IndexSurvivesResizeAndCompaction(t *testing.T) {
	for seed := range uint64(30) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		var w window
		seq, id := Sequence(0), DeliveryID(0)
		lease := func(p uint64) {
			id++
			e := w.entryAt(p)
			e.deliveryID, e.dueAt, e.state = id, time.Duration(rnd.IntN(1000)), leased
			w.indexLease(p)
		}
		for step := range 3000 {
			some := w.tail
			if w.head != w.tail {
				some = w.head + rnd.Uint64N(w.tail-w.head)
			}
			switch k := rnd.IntN(20); {
			case k < 8:
				for range 1 + rnd.IntN(40) {
					seq += Sequence(1 + rnd.IntN(2)*rnd.IntN(3))
					w.push(openMessage{seq: seq, state: waiting})
					if rnd.IntN(3) == 0 {
						lease(w.tail - 1)
					}
				}
			case k < 15:
				if rnd.IntN(2) == 0 {
					some = w.head
				}
				for p := some; p < min(w.tail, some+uint64(rnd.IntN(100))); p++ {
					if w.entryAt(p).state == leased {
						w.unindexLease(p)
					}
					if w.entryAt(p).state != done {
						w.markDone(p)
					}
				}
				w.removeFinishedEntries()
			case k < 16:
				w.shrink()
			case k < 17:
				if some < w.tail && w.entryAt(some).state == waiting {
					lease(some)
				}
			default:
				end, delivery, until := w.tail, DeliveryID(math.MaxUint64), never
				if rnd.IntN(2) == 0 {
					end = min(w.tail, some+1)
				}
				if rnd.IntN(2) == 0 {
					delivery = DeliveryID(rnd.Uint64N(uint64(id) + 1))
				}
				if rnd.IntN(2) == 0 {
					until = time.Duration(rnd.IntN(1000))
				}
				want, ends := scanLeases(&w, end, delivery, until), rnd.IntN(2) == 0
				var got []uint64
				l := w.iterLeases(end, delivery, until)
				for p, ok := l.next(); ok; p, ok = l.next() {
					if got = append(got, p); ends {
						w.unindexLease(p)
						w.entryAt(p).state = waiting
					}
				}
				if !slices.Equal(got, want) {
					t.Fatalf("seed %d step %d: leases are found at %v, want %v", seed, step, got, want)
				}
			}
		}
	}
}

// An iterator does not rescan the entries before the first lease, even after the window's head has advanced.
func TestLeases_UnleasedPrefixIsScannedOnlyOnce(t *testing.T) {
	var w window
	for seq := range Sequence(100_000) {
		w.push(openMessage{seq: seq + 1, state: waiting})
	}
	for p := range uint64(5000) {
		w.markDone(p)
	}
	w.removeFinishedEntries()
	w.push(openMessage{seq: 100_001, deliveryID: 1, state: leased})
	w.indexLease(w.tail - 1)
	for range 2 {
		l := w.iterAllLeases()
		if p, ok := l.next(); !ok || p != w.tail-1 {
			t.Fatalf("a lease is found at %d: %t", p, ok)
		}
	}
	if w.leaseSearchStartPos < w.tail-leaseBlockSize {
		t.Errorf("the next walk begins at %d of %d", w.leaseSearchStartPos, w.tail)
	}
}

func BenchmarkLedger_CumulativeAckThatFitsNothing(b *testing.B) {
	for _, open := range []int{1 << 10, 1 << 14, 1 << 17} {
		b.Run(fmt.Sprintf("open=%d", open), func(b *testing.B) {
			h, ds := rigWithLeases(b, open)
			for b.Loop() {
				h.c.Ack(Sequence(open), ds[0].id-1, owner.Epoch, false, true, h.now)
			}
		})
	}
}
