package peerwire

import (
	"errors"
	"testing"
	"time"
)

// drive sends pieces for a while to a receiver that acknowledges all of them at once, and returns the bytes sent.
func drive(t *testing.T, f *Flow, from, until time.Duration, piece int) (sent uint64) {
	t.Helper()
	for now := from; now < until; {
		room, wait := f.Room(now)
		switch {
		case room > 0:
			f.Sent(piece)
			sent += uint64(piece)
			if err := f.Acked(f.sentBytes); err != nil {
				t.Fatal(err)
			}
		case wait <= 0:
			t.Fatalf("at %v nothing may be sent and nothing is waited for", now)
		default:
			now += wait
		}
	}
	return sent
}

func TestFlow_KeepsItsPaceWhateverThePieces(t *testing.T) {
	for _, piece := range []int{1 << 10, 64 << 10, 1 << 20, 17 << 20} {
		var f Flow
		sent := drive(t, &f, 0, 10*time.Second, piece)
		if want := uint64(10 * FlowMinRate); sent < want-want/20 || sent > want+want/20+uint64(piece) {
			t.Errorf("in pieces of %d bytes %d went out in ten seconds, not %d", piece, sent, want)
		}
	}
}

func TestFlow_SavesNothingUpWhileNobodyAsks(t *testing.T) {
	var f Flow
	room, _ := f.Room(time.Hour)
	if most := FlowMinRate / 50; room <= 0 || room > most {
		t.Errorf("after an hour %d bytes may be sent at once, not up to %d", room, most)
	}
}

func TestFlow_WindowWaitsForAcknowledgements(t *testing.T) {
	var f Flow
	now := time.Duration(0)
	for f.Unacknowledged() < FlowWindow {
		if room, wait := f.Room(now); room > 0 {
			f.Sent(1 << 20)
		} else {
			now += wait
		}
	}
	now += time.Minute
	if room, wait := f.Room(now); room != 0 || wait != 0 {
		t.Errorf("with the window full %d bytes may be sent, or some in %v", room, wait)
	}
	if err := f.Acked(1 << 20); err != nil {
		t.Fatal(err)
	}
	if room, _ := f.Room(now + time.Second); room <= 0 || room > 1<<20 {
		t.Errorf("one piece was acknowledged, and %d bytes may be sent", room)
	}
	if err := f.Acked(1); err != nil || f.Unacknowledged() != FlowWindow-1<<20 {
		t.Errorf("an older acknowledgement leaves %d bytes open, %v", f.Unacknowledged(), err)
	}
	if err := f.Acked(FlowWindow + 1); !errors.Is(err, ErrBody) {
		t.Errorf("what was never sent is acknowledged: %v", err)
	}
}

// progress has a follower that has just acknowledged something looked at.
func progress(f *Flow, now time.Duration, gap, published uint64, suffers bool) {
	f.Sent(1)
	f.ackedBytes = f.sentBytes
	f.Progress(now, gap, published, suffers)
}

func TestFlow_PaceRisesUntilTheGapShrinks(t *testing.T) {
	var f Flow
	const live = 300 << 20 // bytes per second
	gap, published := uint64(10<<30), uint64(0)
	var fastest uint64
	for second := range 600 {
		progress(&f, time.Duration(second)*time.Second, gap, published, f.Rate() > live*5/4)
		fastest = max(fastest, f.Rate())
		published += live
		if gap += live - min(f.Rate(), gap+live); gap == 0 {
			break
		}
		if f.Limit() != 0 {
			t.Fatal("publishers are slowed down although the follower can catch up")
		}
	}
	if gap != 0 || fastest > 2*live {
		t.Errorf("after ten minutes the gap is %d bytes, the pace was up to %d", gap, fastest)
	}
}

func TestFlow_SlowsPublishersWhereNoPaceIsEnough(t *testing.T) {
	const live = 300 << 20 // bytes per second that publishers would add
	for _, tt := range []struct {
		name    string
		takes   uint64 // bytes per second, by the follower
		arrives bool
	}{
		{"a follower that is a little slower arrives", live * 9 / 10, true},
		{"one that is much slower does not hold up everybody", live / 10, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var f Flow
			gap, published, least := uint64(1<<30), uint64(0), uint64(live)
			for now := time.Duration(0); now < 2*time.Minute && gap > 0; now += rateAdjustInterval {
				progress(&f, now, gap, published, true)
				added := uint64(live)
				if f.Limit() > 0 {
					added = min(added, f.Limit())
				}
				least = min(least, added)
				published += added / 4
				gap = max(gap+added/4, tt.takes/4) - tt.takes/4
			}
			if (gap == 0) != tt.arrives || least >= live || least < live/2 {
				t.Errorf("after two minutes the gap is %d bytes, publishers had at least %d bytes per second", gap, least)
			}
		})
	}
}

func TestFlow_NobodyWaitsForAFollowerThatTakesNothing(t *testing.T) {
	f := Flow{sendRate: FlowMaxRate}
	for i := range 4 {
		progress(&f, time.Duration(i)*time.Second, 1<<40, uint64(i)<<30, true)
	}
	if f.Limit() == 0 {
		t.Fatal("publishers aren't slowed down")
	}
	f.Progress(4*time.Second, 1<<40, 4<<30, true)
	if f.Limit() == 0 {
		t.Error("they aren't any more after a second without an acknowledgement")
	}
	f.Progress(6*time.Second, 1<<40, 6<<30, true)
	if f.Limit() != 0 {
		t.Error("they still are after three seconds without an acknowledgement")
	}
}

func TestFlow_GoesOnWithAFollowerThatFellBehindAgain(t *testing.T) {
	const live = 300 << 20
	var f Flow
	for i := range 10 {
		progress(&f, time.Duration(i)*time.Second, 1<<30-uint64(i)<<26, uint64(i)*live, false)
	}
	again := f.Again()
	if again.Rate() != f.Rate() || f.Limit() != 0 || again.Limit() >= live || again.Limit() < live/2 {
		t.Errorf("the pace is %d and was %d, publishers are slowed down to %d and were to %d", again.Rate(), f.Rate(), again.Limit(), f.Limit())
	}
	for range 20 {
		again = again.Again()
	}
	if again.Limit() != live/2 {
		t.Errorf("after many times publishers have %d bytes per second, not half", again.Limit())
	}
	if f := (&Flow{}).Again(); f.Limit() != 0 {
		t.Error("publishers are slowed down although nothing is known of them")
	}
}

func TestFlow_PaceFallsWhereLiveTrafficSuffers(t *testing.T) {
	f := Flow{sendRate: FlowMaxRate}
	gap := uint64(1 << 40)
	for second := range 60 {
		progress(&f, time.Duration(second)*time.Second, gap, 0, true)
		gap -= 1 << 20
	}
	if f.Rate() != FlowMinRate {
		t.Errorf("the pace is still %d", f.Rate())
	}
	progress(&f, 59*time.Second+time.Millisecond, gap+2<<20, 0, false)
	if f.Rate() != FlowMinRate {
		t.Error("the pace was changed before a period was over")
	}
	progress(&f, 60*time.Second, gap-1<<20, 0, false)
	if f.Rate() <= FlowMinRate {
		t.Error("the pace does not rise where nobody suffers")
	}
}
