package logread

import (
	"slices"
	"testing"
	"time"
)

// spendFor lets senders send frames as fast as the budget allows, and returns how many each has sent.
func spendFor(b *FileBudget, senders int, from, to time.Duration, live bool) []int {
	const frame, sendTime = 256 << 10, 10 * time.Microsecond
	frames, readyAt := make([]int, senders), slices.Repeat([]time.Duration{from}, senders)
	for now := from; now < to; now = slices.Min(readyAt) {
		if live {
			b.Live(now)
		}
		i := slices.Index(readyAt, now)
		frames[i]++
		readyAt[i] = now + sendTime + b.Spend(now, frame)
	}
	return frames
}

func TestFileBudget_IsSharedEquallyWhileThereIsLiveTraffic(t *testing.T) {
	var b FileBudget
	for i, senders := range []int{1, 4, 16} {
		from := time.Duration(2*i+1) * time.Second
		share := fileBytesPerSecond / (256 << 10) / senders
		for _, n := range spendFor(&b, senders, from, from+time.Second, true) {
			if n < share*95/100 || n > share*105/100 {
				t.Errorf("one of %d senders sent %d frames in a second, want about %d", senders, n, share)
			}
		}
	}
	quiet := 6*time.Second + liveFor
	if n := spendFor(&b, 1, quiet, quiet+time.Second, false)[0]; n != 100_000 {
		t.Errorf("without live traffic the budget allowed only %d frames", n)
	}
}
