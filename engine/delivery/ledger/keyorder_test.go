package ledger

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// keyedRig is a cursorRig that supplies the keys to a ByKey cursor, as the delivery loop does.
type keyedRig struct {
	*cursorRig
	keyOf func(Sequence) KeyHash
}

func newKeyedRig(t testing.TB, last Sequence, keyOf func(Sequence) KeyHash) *keyedRig {
	b := newCursorRig(t, func(o *Options) {
		o.Shared, o.ByKey, o.MaxAttempts = true, true, 3
		o.Fixed([]time.Duration{second})
	})
	b.c.Committed(last)
	return &keyedRig{b, keyOf}
}

// rigWithKeys gives message n the nth character of keys as its key, and no key for a dash.
func rigWithKeys(t testing.TB, keys string) *keyedRig {
	return newKeyedRig(t, Sequence(len(keys)), func(seq Sequence) KeyHash { return KeyHash(keys[seq-1] - '-') })
}

// takeAll delivers every deliverable message, in runs.
func (b *keyedRig) takeAll() (got []delivery) {
	for seq, ok := b.c.Unread(); ok; seq, ok = b.c.Unread() {
		b.c.Learn(seq, b.keyOf(seq), b.now)
	}
	for seq, attempt, ok := b.c.Peek(b.now); ok; seq, attempt, ok = b.c.Peek(b.now) {
		if seq == b.c.Next() {
			for range min(b.c.AdmitRoom(), 5) {
				b.id++
				b.c.Admit(b.keyOf(b.c.Next()), b.id, b.now)
			}
			continue
		}
		n := b.c.FreeRun(seq, 4)
		b.c.TakeRun(seq, n, b.id+1, b.now)
		for i := range Sequence(n) {
			b.id++
			got = append(got, delivery{seq + i, b.id, attempt})
		}
	}
	return got
}

func (b *keyedRig) want(seqs ...Sequence) []delivery {
	b.t.Helper()
	got := b.takeAll()
	if !slices.EqualFunc(got, seqs, func(d delivery, seq Sequence) bool { return d.seq == seq }) {
		b.t.Fatalf("delivered %v, want %v", got, seqs)
	}
	return got
}

func TestKeyOrder_ASuccessorWaitsForTheCommit(t *testing.T) {
	b := rigWithKeys(t, "aab--a")
	got := b.want(1, 3, 4, 5)
	if s := b.c.Stats(); s.InFlight != 4 || s.Unsettled != 6 || !b.c.Progress(2).Behind {
		t.Fatalf("stats %+v, message 2 %+v", s, b.c.Progress(2))
	}
	b.ack(got[0])
	b.want()
	if b.book.Deferrable() {
		t.Fatal("an ACK that a key waits for may be deferred")
	}
	b.fx.Reset()
	b.commit()
	if !slices.Contains(b.fx.Ready, b.c) {
		t.Fatalf("ready: %v", b.fx.Ready)
	}
	b.want(2)
}

func TestKeyOrder_ADeadLetterReleasesItsKeyOnlyWhenDropped(t *testing.T) {
	b := rigWithKeys(t, "aa")
	d := b.want(1)[0]
	b.c.Nack(d.seq, d.id, owner.Epoch, true, false, b.now)
	b.commit()
	b.c.Park(1, 0)
	b.commit()
	b.want()
	b.restart()
	b.want()
	b.c.Drop(1)
	b.want()
	b.commit()
	b.want(2)
}

func TestKeyOrder_NothingIsOfferedAfterARestartUntilItsKeyIsKnown(t *testing.T) {
	b := rigWithKeys(t, "aab")
	b.nack(b.want(1, 3)[0])
	b.commit()
	b.restart()
	b.c.Committed(4)
	b.wantNothing()
	snapshot := b.book.AppendSnapshot(nil, b.now, b.wallMs)
	book := NewBook(rand.NewPCG(1, 1), nil)
	if err := book.Load(snapshot); err != nil {
		t.Fatal(err)
	}
	b.reopen(book)
	b.keyOf = func(seq Sequence) KeyHash { return KeyHash("aaba"[seq-1]) }
	b.want(3)
	b.advance(second + 2*deadlineQuantum)
	if d := b.want(1)[0]; d.attempt != 2 {
		t.Fatalf("attempt %d", d.attempt)
	}
}

func TestKeyOrder_DroppingMidChainUnblocksNothing(t *testing.T) {
	b := rigWithKeys(t, "aaaa")
	d := b.want(1)[0]
	b.c.Discard(2)
	b.c.Discard(4)
	b.commit()
	b.want()
	b.ack(d)
	b.commit()
	b.ack(b.want(3)[0])
	b.commit()
	b.wantFloor(4)
	if len(b.c.keyOrder.newestSeqByKey)+len(b.c.keyOrder.links) != 0 {
		t.Fatalf("chains are left: %+v", b.c.keyOrder)
	}
}

func TestKeyOrder_RetentionAndAResetFreeTheKeys(t *testing.T) {
	b := rigWithKeys(t, "aaaa")
	b.nack(b.want(1)[0])
	b.commit()
	b.c.Expire(3)
	b.commit()
	b.want(3)
	b.c.Seek(3)
	b.commit()
	b.want(4)
}

func TestKeyOrder_FreshMessagesWaitAtTheBound(t *testing.T) {
	b := rigWithKeys(t, strings.Repeat("a", MaxBehind+1)+"b")
	d := b.want(1)[0]
	if b.c.Behind() != MaxBehind {
		t.Fatalf("%d are behind", b.c.Behind())
	}
	b.ack(d)
	b.commit()
	b.want(2, MaxBehind+2)
}

func TestKeyOrder_RandomRunsOfferExactlyTheOldestOfEachKey(t *testing.T) {
	const last = 400
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		b := newKeyedRig(t, last, func(seq Sequence) KeyHash { return KeyHash((uint64(seq*seq)/7 + seed) % 9) })
		b.opts.MaxAttempts = 0
		finished, held := map[Sequence]bool{}, []delivery(nil)
		for len(finished) < last {
			held = append(held, b.takeAll()...)
			var want []Sequence
			busy := map[KeyHash]bool{}
			for seq := Sequence(1); seq <= last; seq++ {
				if key := b.keyOf(seq); !finished[seq] && (key == NoKey || !busy[key]) {
					busy[key], want = true, append(want, seq)
				}
			}
			slices.SortFunc(held, func(x, y delivery) int { return int(x.seq) - int(y.seq) })
			if !slices.EqualFunc(held, want, func(d delivery, seq Sequence) bool { return d.seq == seq }) {
				t.Fatalf("seed %d: in flight are %v, want %v", seed, held, want)
			}
			i := rng.IntN(len(held))
			d := held[i]
			switch held = slices.Delete(held, i, i+1); rng.IntN(20) {
			case 0:
				b.ack(d) // never committed
				b.restart()
				held = nil
			case 1, 2:
				b.c.Nack(d.seq, d.id, owner.Epoch, false, true, b.now)
			case 3:
				b.c.Release(d.seq, d.id, owner.Epoch)
			default:
				b.ack(d)
				finished[d.seq] = true
			}
			b.commit()
		}
		b.wantFloor(last)
	}
}

// cycle delivers and acknowledges one message of each free key.
func (b *keyedRig) cycle(buf []byte) []byte {
	for seq, _, ok := b.c.Peek(b.now); ok; seq, _, ok = b.c.Peek(b.now) {
		b.id++
		if seq == b.c.Next() {
			b.c.Admit(b.keyOf(seq), b.id, b.now)
			continue
		}
		n := b.c.FreeRun(seq, 100)
		b.c.TakeRun(seq, n, b.id, b.now)
		b.c.AckRun(seq, n, b.id, owner.Epoch)
		b.id += DeliveryID(n)
	}
	b.fx.Reset()
	b.book.TakeEnded()
	for b.book.Pending() {
		buf = b.book.AppendRecord(buf[:0], b.wallMs)
		if err := b.book.Apply(buf, b.now, &b.fx); err != nil {
			b.t.Fatal(err)
		}
	}
	return buf
}

func TestKeyOrder_AllocatesNothingPerMessage(t *testing.T) {
	const keys = 1000
	b := newKeyedRig(t, 1<<40, func(seq Sequence) KeyHash { return KeyHash(seq%keys + 1) })
	var buf []byte
	for range 50 {
		buf = b.cycle(buf)
	}
	if n := testing.AllocsPerRun(50, func() { buf = b.cycle(buf) }); n > 2 { // a map is rebuilt now and then
		t.Fatalf("%v allocations for %d messages", n, keys)
	}
}
