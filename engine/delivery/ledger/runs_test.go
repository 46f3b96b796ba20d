package ledger

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"
)

// leasedSequences lists the leases through the lease blocks, which must agree with the entries.
func leasedSequences(c *Cursor) (list []Sequence) {
	l := c.openSet.iterAllLeases()
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		list = append(list, c.openSet.entryAt(pos).seq)
	}
	return list
}

func TestRuns_MatchTakingAndAcknowledgingOneByOne(t *testing.T) {
	for seed := range uint64(20) {
		rng, bulk, single := rand.New(rand.NewPCG(seed, 0)), newCursorRig(t, nil), newCursorRig(t, nil)
		both := []*cursorRig{bulk, single}
		var taken []delivery
		for _, b := range both {
			b.c.Committed(1 << 20)
		}
		for step := range 300 {
			count := 1 + rng.IntN(1<<rng.IntN(9))
			switch choice := rng.IntN(10); {
			case choice < 4:
				seq, _, ok := bulk.c.Peek(bulk.now)
				if !ok {
					continue
				}
				if seq != bulk.c.Next() {
					count = 1
				}
				bulk.c.TakeRun(seq, count, single.id+1, bulk.now)
				for range count {
					taken = append(taken, single.take())
				}
			case len(taken) == 0:
			case choice < 7:
				d, want := taken[max(len(taken)-1-rng.IntN(600), 0)], 0
				for i := range count {
					if single.ack(delivery{seq: d.seq + Sequence(i), id: d.id + DeliveryID(i)}) == Settling {
						want++
					}
				}
				if got := bulk.c.AckRun(d.seq, count, d.id, owner.Epoch); got != want {
					t.Fatalf("seed %d, step %d: %d acknowledged, want %d", seed, step, got, want)
				}
			case choice == 7:
				d := taken[rng.IntN(len(taken))]
				bulk.nack(d)
				single.nack(d)
			default:
				pause := time.Duration(rng.IntN(2000)) * time.Millisecond
				for _, b := range both {
					b.commit()
					b.advance(pause)
				}
			}
			if bulk.c.Stats() != single.c.Stats() || bulk.book.openLimits.nonDeferredQuota.openCount != single.book.openLimits.nonDeferredQuota.openCount ||
				!slices.Equal(bulk.book.TakeEnded(), single.book.TakeEnded()) ||
				!slices.Equal(leasedSequences(bulk.c), leasedSequences(single.c)) {
				t.Fatalf("seed %d, step %d: %+v, want %+v", seed, step, bulk.c.Stats(), single.c.Stats())
			}
		}
		if !reflect.DeepEqual(bulk.log, single.log) {
			t.Fatalf("seed %d: the records differ", seed)
		}
	}
}
