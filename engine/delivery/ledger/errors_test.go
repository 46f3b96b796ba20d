package ledger

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

func (b *cursorRig) failWith(d delivery, text string) {
	b.c.Nack(d.seq, d.id, owner.Epoch, false, true, b.now)
	b.c.Explain(text)
}

func (b *cursorRig) wantError(seq Sequence, want string) {
	b.t.Helper()
	if got := string(b.c.LastError(seq)); got != want {
		b.t.Fatalf("message %d has the error %.20q, want %.20q", seq, got, want)
	}
}

func TestErrors_TheLastTextLastsAsLongAsItsMessage(t *testing.T) {
	b := newCursorRig(t, nil)
	b.c.Committed(2)
	b.failWith(b.take(), "first")
	b.wantError(1, "")
	b.commit()
	b.failWith(b.take(), "second")
	b.commit()
	b.failWith(b.take(), "")
	b.commit()
	b.restart()
	b.wantError(1, "second")

	book := NewBook(rand.NewPCG(1, 1), nil)
	if err := book.Load(b.book.AppendSnapshot(nil, b.now, b.wallMs)); err != nil {
		t.Fatal(err)
	}
	b.reopen(book)
	b.wantError(1, "second")
	b.ack(b.take())
	b.failWith(b.take(), "other")
	b.commit()
	b.wantError(1, "")
	b.wantError(2, "other")
	b.c.Seek(0)
	b.commit()
	b.restart()
	if b.book.Table(ErrorTable).Len() != 0 {
		t.Fatal("a text has outlived a reset")
	}
}

func TestErrors_FullTableEvictsOldestTexts(t *testing.T) {
	text := strings.Repeat("x", 1024)
	const count = MaxErrorBytes / 1024
	b := newCursorRig(t, nil)
	b.c.Committed(count)
	var all []delivery
	for range count {
		all = append(all, b.take())
	}
	for _, d := range all {
		b.failWith(d, text)
	}
	b.commit()
	b.wantError(1, "")
	b.wantError(count, text)
	if n := b.book.Table(ErrorTable).Bytes(); n > MaxErrorBytes || b.c.Stats().Retrying != count {
		t.Fatalf("%d bytes of texts, stats %+v", n, b.c.Stats())
	}
}

func TestNackAfter_TheDelayUsesAnAttemptAndSurvivesARestart(t *testing.T) {
	b := newCursorRig(t, nil)
	b.c.Committed(1)
	d := b.take()
	b.c.NackAfter(d.seq, d.id, owner.Epoch, time.Hour, b.now)
	b.commit()
	b.advance(30 * time.Minute)
	b.restart()
	b.advance(29 * time.Minute)
	b.wantNothing()
	b.advance(time.Minute + second)
	if d := b.take(); d.attempt != 2 {
		t.Fatalf("attempt %d", d.attempt)
	}
}

func TestNackAfter_NoRetryWaitsBeyondTheMaximumAge(t *testing.T) {
	b := newCursorRig(t, func(o *Options) { o.MaxAge = time.Minute })
	b.c.Committed(1)
	d := b.take()
	b.c.NackAfter(d.seq, d.id, owner.Epoch, time.Hour, b.now)
	b.commit()
	b.advance(time.Minute)
	b.wantNothing()
	b.advance(second)
	if seq, _, ok := b.c.Peek(b.now); !ok || seq != 1 {
		t.Fatal("the message is not offered to be skipped, so it would hold back those after it")
	}
}
