package ledger

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func member(id uint64) Owner { return Owner{Member: id, Epoch: 100 + id} }

func TestShared_OnlyTheHolderSettlesALease(t *testing.T) {
	b := newCursorRig(t, func(o *Options) { o.Shared = true })
	b.c.Committed(2)
	b.c.Select(member(1))
	d := b.take()
	other := member(2)
	b.c.Select(other)
	own := b.take()
	if v := b.c.Ack(d.seq, d.id, other.Epoch, false, false, b.now); v != UnknownDelivery {
		t.Errorf("ACK by another member: verdict %d", v)
	}
	if v := b.c.Nack(d.seq, d.id, other.Epoch, true, false, b.now); v != UnknownDelivery {
		t.Errorf("NACK by another member: verdict %d", v)
	}
	if v := b.c.Ack(own.seq, own.id, other.Epoch, false, true, b.now); v != UnknownDelivery {
		t.Errorf("cumulative ACK: verdict %d", v)
	}
	if n := b.c.AckRun(d.seq, 2, d.id, other.Epoch); n != 1 {
		t.Errorf("a range over two members' leases settled %d", n)
	}
	if holder, ok := b.c.Holder(d.seq); !ok || holder != 1 {
		t.Errorf("holder %d, %t", holder, ok)
	}
}

// The window grows and is compacted on the way, and holders must move with their entries.
func TestShared_LeasesFollowAModel(t *testing.T) {
	b := newCursorRig(t, func(o *Options) {
		o.Shared, o.MaxAttempts = true, 0
		o.Fixed([]time.Duration{0})
	})
	b.c.Committed(1 << 20)
	type held struct {
		delivery
		by uint64
	}
	var leases []held
	rng := rand.New(rand.NewPCG(1, 1))
	for step := range 6000 {
		who := member(1 + rng.Uint64N(5))
		b.c.Select(who)
		switch n := rng.IntN(200); {
		case n == 0 || n == 1:
			if n == 0 {
				b.c.Return()
			} else {
				b.c.Lost(b.now)
			}
			leases = slices.DeleteFunc(leases, func(h held) bool { return h.by == who.Member })
		case n < 110 || len(leases) < 2:
			d := b.take()
			if slices.ContainsFunc(leases, func(h held) bool { return h.seq == d.seq }) {
				t.Fatalf("step %d: sequence %d has two leases", step, d.seq)
			}
			leases = append(leases, held{d, who.Member})
		default:
			at := len(leases)/2 + rng.IntN(len(leases)/2) // old ones stay, which leaves holes
			h := leases[at]
			b.c.Select(member(h.by))
			if v := b.c.Ack(h.seq, h.id, member(h.by).Epoch, false, false, b.now); v != Settling {
				t.Fatalf("step %d: the holder's ACK of %d: verdict %d", step, h.seq, v)
			}
			leases = slices.Delete(leases, at, at+1)
		}
		b.commit()
		if n := len(slices.Collect(b.c.Holders())); n != len(leases) {
			t.Fatalf("step %d: %d leases, want %d", step, n, len(leases))
		}
	}
}
