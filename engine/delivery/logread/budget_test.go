package logread

import (
	"slices"
	"testing"
	"time"
)

// spendFor lets senders send for a second as fast as the budget allows, and returns the MiB of each. published is in
// bytes per second; if it is negative, there is no live traffic.
func spendFor(senders int, delay time.Duration, published int64) []int {
	const frame, sendTime = 256 << 10, 10 * time.Microsecond
	var b FileBudget
	var last time.Duration
	frames, readyAt := make([]int, senders), make([]time.Duration, senders)
	for now := last; now < time.Second; last, now = now, slices.Min(readyAt) {
		b.RecordReadDelay(delay)
		if published >= 0 {
			b.RecordCommit(now, int(published*int64(now-last)/int64(time.Second)))
		}
		i := slices.Index(readyAt, now)
		frames[i]++
		readyAt[i] = now + sendTime + b.Spend(now, frame)
	}
	for i := range frames {
		frames[i] /= 4
	}
	return frames
}

func TestFileBudget_FollowsTheLoadAndIsSharedEqually(t *testing.T) {
	for _, tc := range []struct {
		senders   int
		delay     time.Duration
		published int64
		wantMiB   int
	}{
		{1, 0, 0, 1024},
		{16, 100 * time.Microsecond, 0, 64},
		{4, time.Millisecond, 0, 62},
		{1, time.Minute, 0, 64},
		{1, time.Minute, 200 << 20, 4*200 + 64},
		{1, time.Minute, -1, 25_000},
	} {
		for _, got := range spendFor(tc.senders, tc.delay, tc.published) {
			if got < tc.wantMiB*9/10 || got > tc.wantMiB*11/10 {
				t.Errorf("%+v: a sender got %d MiB", tc, got)
			}
		}
	}
}

func TestFileBudget_BoundsTheWait(t *testing.T) {
	var b FileBudget
	b.RecordCommit(0, 0)
	if wait := b.Spend(0, 1<<30); wait == 0 || wait > maxBudgetWait {
		t.Errorf("the wait is %v", wait)
	}
}

func TestFileBudget_ASmallSendDoesNotWaitBehindBacklogs(t *testing.T) {
	var b FileBudget
	b.RecordCommit(0, 0)
	b.RecordReadDelay(time.Minute)
	for range 1000 {
		b.Spend(0, 512<<10)
	}
	if wait := b.Spend(0, smallSendBytes); wait != 0 {
		t.Errorf("beside backlogs, a small send waits for %v", wait)
	}
	for range 1000 {
		b.Spend(0, smallSendBytes)
	}
	if b.Spend(0, smallSendBytes) == 0 {
		t.Error("a backlog that is sent in small pieces is not limited")
	}
}
