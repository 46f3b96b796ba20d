package ledger

import (
	"errors"
	"testing"
)

func (b *cursorRig) filter(count int) {
	b.t.Helper()
	seq, _, ok := b.c.Peek(b.now)
	if !ok || b.c.FilterRoom(seq) < count {
		b.t.Fatalf("no room to skip %d messages", count)
	}
	b.c.Filter(seq, count, b.id+1)
	b.id += DeliveryID(count)
}

func TestFilter_SkippedCountIsSeparateAndSurvivesRecovery(t *testing.T) {
	b := newCursorRig(t, nil)
	b.c.Committed(10)
	b.filter(3)
	failed := b.take()
	b.filter(5)
	if !b.book.OnlyDelivers(32) {
		t.Error("skips ask for a record of their own")
	}
	b.c.Nack(failed.seq, failed.id, owner.Epoch, false, true, b.now)
	b.commit()
	b.filter(1) // the retry, after a change of the filter
	b.commit()

	snapshot := b.book.AppendSnapshot(nil, b.now, b.wallMs)
	loaded, replayed := NewBook(nil, nil), NewBook(nil, nil)
	if err := loaded.Load(snapshot); err != nil {
		t.Fatal(err)
	}
	for _, record := range b.log {
		if err := replayed.Apply(record, 0, new(Effects)); err != nil {
			t.Fatal(err)
		}
	}
	for name, book := range map[string]*Book{"live": b.book, "loaded": loaded, "replayed": replayed} {
		if s := book.Cursor(key).Stats(); s.Counts != (Counts{Skipped: 9}) || s.Floor != 9 {
			t.Errorf("%s: %+v", name, s)
		}
	}

	snapshot[len(snapshot)-1]--
	if err := NewBook(nil, nil).Load(snapshot); !errors.Is(err, ErrRecord) {
		t.Errorf("a wrong count of skipped messages: %v", err)
	}
	record := b.log[len(b.log)-1]
	record[0] = recordVersion3
	if err := loaded.Apply(record, 0, new(Effects)); !errors.Is(err, ErrRecord) {
		t.Errorf("FILTER in a version 3 record: %v", err)
	}
}

func TestFilter_OrderedCursorContinuesAfterCommit(t *testing.T) {
	b := newCursorRig(t, func(o *Options) { o.Ordered = true })
	b.c.Committed(5)
	b.filter(4)
	if b.book.OnlyDelivers(32) {
		t.Error("the record is put off although the cursor waits for it")
	}
	b.fx.Reset()
	b.commit()
	if len(b.fx.Ready) != 1 {
		t.Errorf("%d cursors are ready", len(b.fx.Ready))
	}
	if d := b.take(); d.seq != 5 {
		t.Errorf("got sequence %d", d.seq)
	}
}
