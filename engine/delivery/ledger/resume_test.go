package ledger

import "testing"

func TestResume_HoldsTheKeyWhetherOrNotTheDeliveryWasRecorded(t *testing.T) {
	for _, recorded := range []bool{true, false} {
		b := rigWithKeys(t, "abab")
		held := b.want(1, 2)[1]
		if recorded {
			b.commit()
		}
		b.restart()
		b.c.Committed(4)
		resume := func(seq Sequence, want Verdict) {
			t.Helper()
			if got := b.c.Resume(seq, held.id, b.c.Owner().Epoch, b.now); got != want {
				t.Fatalf("recorded %v: resuming %d gives %v, want %v", recorded, seq, got, want)
			}
		}
		resume(2, Renewed)
		resume(2, UnknownDelivery)
		resume(5, UnknownDelivery)
		b.want(1)
		resume(3, UnknownDelivery)
		b.ack(held)
		b.commit()
		resume(2, UnknownDelivery)
		b.want(4)
	}
}

func TestHosted_AnExpiredLeaseUsesNoAttempt(t *testing.T) {
	b := rigWithKeys(t, "a")
	b.book.Hosted = func(uint16, uint64) bool { return true }
	b.want(1)
	b.advance(b.c.openSet.opts.Lease + 2*deadlineQuantum)
	if d := b.want(1)[0]; d.attempt != 1 {
		t.Fatalf("attempt %d", d.attempt)
	}
}
