package ledger

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// roomRig is a book with many cursors that share a small Room.
type roomRig struct {
	t       testing.TB
	book    *Book
	room    *Room
	opts    Options
	cursors []*Cursor
	id      DeliveryID
	fx      Effects
}

func newRoomRig(t testing.TB, cursors, limit int) *roomRig {
	h := &roomRig{t: t, room: NewRoom(limit), opts: DefaultOptions()}
	h.book = NewBook(rand.NewPCG(1, 1), h.room)
	h.book.Restore(0, 0, &h.fx)
	for i := range cursors {
		c := h.book.Open(Key{Group: 1, Topic: 1, Partition: uint16(i)}, &h.opts, 0)
		c.Committed(1000)
		c.Own(owner)
		h.cursors = append(h.cursors, c)
	}
	h.commit()
	h.fx.Reset()
	return h
}

func (h *roomRig) commit() {
	h.t.Helper()
	for h.book.Pending() {
		if err := h.book.Apply(h.book.AppendRecord(nil, 0), 0, &h.fx); err != nil {
			h.t.Fatal(err)
		}
	}
}

// takeAll delivers from a cursor until it offers nothing, and returns the number of messages.
func (h *roomRig) takeAll(c *Cursor) (n int) {
	for {
		seq, _, ok := c.Peek(0)
		if !ok {
			return n
		}
		h.id++
		c.Take(seq, h.id, 0)
		n++
	}
}

// ack acknowledges the first n messages of a cursor.
func (h *roomRig) ack(c *Cursor, n Sequence) {
	h.t.Helper()
	if v := c.Ack(n, h.id, owner.Epoch, false, true, 0); v != Settling {
		h.t.Fatalf("verdict %d", v)
	}
	h.commit()
}

func TestRoom_SaturatedCursorsCannotStarveAnother(t *testing.T) {
	h := newRoomRig(t, 8, 1000)
	for i, want := range []int{500, 250, 125, 63, 31, guaranteedOpenPerCursor, guaranteedOpenPerCursor, guaranteedOpenPerCursor} {
		if n := h.takeAll(h.cursors[i]); n != want {
			t.Errorf("cursor %d of %d gets %d messages, want %d", i+1, len(h.cursors), n, want)
		}
	}
}

func TestRoom_FreedCapacityWakesWaitingCursors(t *testing.T) {
	h := newRoomRig(t, 3, 100)
	a, b, c := h.cursors[0], h.cursors[1], h.cursors[2]
	for i, want := range []int{50, 25, guaranteedOpenPerCursor} {
		if n := h.takeAll(h.cursors[i]); n != want {
			t.Fatalf("cursor %d gets %d messages, want %d", i+1, n, want)
		}
	}
	h.fx.Reset()
	h.ack(b, 10)
	if want := []*Cursor{b, c}; !slices.Equal(h.fx.Ready, want) {
		t.Fatalf("ready are %v, want %v: who made room, and who has fewer than there is left", h.fx.Ready, want)
	}
	if n, m, o := h.takeAll(a), h.takeAll(b), h.takeAll(c); n != 0 || m != 2 || o != 1 {
		t.Fatalf("%d, %d and %d more messages came, want 0, 2 and 1", n, m, o)
	}
	h.fx.Reset()
	if wake := h.book.Tick(0, &h.fx); len(h.fx.Ready) > 0 || wake == deadlineQuantum {
		t.Fatalf("ready are %v, though there is no more room than before, and again after %v", h.fx.Ready, wake)
	}
}

// Deferred messages use no capacity of active ones, and are limited in the same way.
func TestRoom_DeferredMessagesHaveASeparateQuota(t *testing.T) {
	h := newRoomRig(t, 3, 100)
	a, b, c := h.cursors[0], h.cursors[1], h.cursors[2]
	for i, want := range []int{50, 25} {
		if n := h.deferAll(h.cursors[i], time.Hour); n != want {
			t.Fatalf("%d messages were deferred, want %d", n, want)
		}
	}
	if n := h.takeAll(c); n != 50 {
		t.Fatalf("%d messages came beside deferred ones, want 50", n)
	}
	h.commit()
	h.fx.Reset()
	a.Seek(0)
	h.commit()
	if !slices.Contains(h.fx.Ready, b) || h.deferAll(b, time.Hour) != 25 {
		t.Fatalf("ready are %v, want who waited for room for deferred ones", h.fx.Ready)
	}
}

// deferAll defers messages of a cursor until it has no capacity left, and returns their number.
func (h *roomRig) deferAll(c *Cursor, left time.Duration) (n int) {
	for {
		seq, _, ok := c.Peek(0)
		if !ok || !c.MayDefer(seq) {
			return n
		}
		h.id++
		n++
		c.Defer(seq, h.id, left, 0, 0)
	}
}

// A group that stays offline until its deferred messages are overdue leaves capacity for others, even after a restart
// has counted them as active.
func TestRoom_OverdueMessagesLeaveCapacityForOthers(t *testing.T) {
	h := newRoomRig(t, 3, 1000)
	a := h.cursors[0]
	h.deferAll(a, time.Minute)
	h.commit()
	a.Disown(owner.Epoch)
	h.book.Tick(time.Hour, &h.fx)
	if n := h.deferAll(h.cursors[1], time.Hour); n != 250 {
		t.Errorf("%d messages of another cursor can wait, want 250", n)
	}
	h.reload(1000, 3_600_000)
	if n := h.takeAll(h.cursors[2]); n != 250 {
		t.Errorf("after a restart another cursor gets %d messages, want 250", n)
	}
}

// reload restarts from a snapshot at a wall-clock time, with a Room of the given limit.
func (h *roomRig) reload(limit int, wallMs uint64) {
	h.t.Helper()
	h.room = NewRoom(limit)
	book := NewBook(rand.NewPCG(1, 1), h.room)
	if err := book.Load(h.book.AppendSnapshot(nil, 0, 0)); err != nil {
		h.t.Fatal(err)
	}
	h.fx.Reset()
	book.Restore(0, wallMs, &h.fx)
	h.book = book
	for i, c := range h.cursors {
		h.cursors[i] = book.Cursor(c.Key())
		h.cursors[i].Committed(1000)
		h.cursors[i].Own(owner)
	}
}

func TestRoom_RemovedCursorsLeaveTheWaiterHeap(t *testing.T) {
	h := newRoomRig(t, 1, 100)
	h.takeAll(h.cursors[0])
	for i := range 1000 {
		c := h.book.Open(Key{Group: 2, Topic: 1, Member: uint64(i + 1)}, &h.opts, 0)
		c.Committed(1000)
		c.Own(owner)
		h.commit()
		h.takeAll(c)
		h.book.Forget(c)
		h.commit()
	}
	if n := len(h.room.nonDeferredQuota.waitingCursors.items); n > 1 {
		t.Errorf("%d cursors that are gone are kept", n)
	}
}

func TestRoom_SeekAndForgetFreeCapacity(t *testing.T) {
	h := newRoomRig(t, 3, 100)
	h.takeAll(h.cursors[0])
	h.takeAll(h.cursors[1])
	h.cursors[0].Seek(500)
	h.commit()
	if h.room.Open() != 25 || !slices.Contains(h.fx.Ready, h.cursors[1]) {
		t.Fatalf("%d messages are open after a move, ready are %v", h.room.Open(), h.fx.Ready)
	}
	h.book.Forget(h.cursors[1])
	h.commit()
	if h.room.Open() != 0 {
		t.Fatalf("%d messages are open after a deletion", h.room.Open())
	}
	h.takeAll(h.cursors[0])
	h.takeAll(h.cursors[2])
	h.book.Forget(h.cursors[2]) // while it waits for capacity
	h.commit()
	h.fx.Reset()
	h.ack(h.cursors[0], 550)
	if slices.Contains(h.fx.Ready, h.cursors[2]) {
		t.Fatal("a cursor that is gone is reported as ready")
	}
}

func TestRoom_RecoveryKeepsOpenMessagesBeyondTheLimit(t *testing.T) {
	h := newRoomRig(t, 1, 200)
	h.takeAll(h.cursors[0])
	h.commit()
	h.reload(10, 0)
	if n := h.takeAll(h.cursors[0]); n != 100 || h.room.Open() != 100 {
		t.Fatalf("%d messages are delivered again, %d are open", n, h.room.Open())
	}
}

// Removing many cursors takes time linear in their number.
func BenchmarkBook_ForgetAllCursors(b *testing.B) {
	for _, cursors := range []int{10_000, 100_000} {
		b.Run(fmt.Sprintf("cursors=%d", cursors), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				h := newRoomRig(b, 0, 1000)
				for i := range cursors {
					h.cursors = append(h.cursors, h.book.Open(Key{Group: uint16(i/100) + 1, Topic: 1, Partition: uint16(i % 100)}, &h.opts, 0))
				}
				h.commit()
				b.StartTimer()
				for _, c := range h.cursors {
					h.book.Forget(c)
				}
				h.commit()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(cursors), "ns/cursor")
		})
	}
}

// One ACK frees capacity for one message, however many cursors wait. If the woken cursor does not use it, the next Tick
// wakes another.
func TestRoom_WaitersAreWokenOneAtATime(t *testing.T) {
	h := newRoomRig(t, 19, 1000)
	for _, c := range h.cursors {
		for range 50 {
			seq, _, _ := c.Peek(0)
			h.id++
			c.Take(seq, h.id, 0)
		}
	}
	for _, c := range h.cursors {
		if n := h.takeAll(c); n != 0 {
			t.Fatalf("%d more messages come, 50 are open and as much is left", n)
		}
	}
	h.fx.Reset()
	first := h.cursors[0]
	if v := first.Ack(1, 1, owner.Epoch, false, false, 0); v != Settling {
		t.Fatalf("verdict %d", v)
	}
	h.commit()
	told := map[*Cursor]bool{}
	for range h.cursors {
		for _, c := range h.fx.Ready {
			if told[c] {
				t.Error("a cursor is told twice")
			}
			told[c] = true
		}
		if len(h.fx.Ready) > 2 {
			t.Fatalf("%d cursors are told at once", len(h.fx.Ready))
		}
		h.fx.Reset()
		h.book.Tick(0, &h.fx)
	}
	if len(told) != len(h.cursors) {
		t.Errorf("%d of %d cursors were told", len(told), len(h.cursors))
	}
}
