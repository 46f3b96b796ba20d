package ledger

import (
	"testing"
	"time"
)

func (b *cursorRig) withhold(want Sequence) {
	b.t.Helper()
	if seq, _, ok := b.c.Peek(b.now); !ok || seq != want {
		b.t.Fatalf("the next message is %d, want %d", seq, want)
	}
	b.c.book.Withhold(b.c, want, 1000+DeliveryID(want), time.Minute, b.now)
}

func TestWithholding_AMessageStaysUnfinishedAndUsesNoAttempt(t *testing.T) {
	for name, end := range map[string]func(*cursorRig){
		"the time passes":   func(b *cursorRig) { b.advance(2 * time.Minute) },
		"it is released":    func(b *cursorRig) { b.c.book.ReleaseWithheld(b.c, b.now) },
		"the node restarts": (*cursorRig).restart,
		"it is held twice": func(b *cursorRig) {
			b.advance(2 * time.Minute)
			b.withhold(1)
			b.wantNothing()
			b.advance(2 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newCursorRig(t, nil)
			b.c.Committed(2)
			b.withhold(1)
			b.ack(b.take())
			b.commit()
			b.wantNothing()
			b.wantFloor(0)

			end(b)
			if seq, attempt, ok := b.c.Peek(b.now); !ok || seq != 1 || attempt != 1 {
				t.Fatalf("got message %d, attempt %d", seq, attempt)
			}
			b.ack(b.take())
			b.commit()
			b.wantFloor(2)
		})
	}
}

func TestWithholding_ReleaseKeepsABackoff(t *testing.T) {
	b := newCursorRig(t, func(o *Options) { o.Fixed([]time.Duration{time.Hour}) })
	b.c.Committed(1)
	b.nack(b.take())
	b.commit()
	b.c.book.ReleaseWithheld(b.c, b.now)
	b.advance(30 * time.Minute)
	b.wantNothing()
}
