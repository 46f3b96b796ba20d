package access

import (
	"sync/atomic"
	"time"
)

const (
	// quotaBurst is how much unused quota a user can save up.
	quotaBurst = time.Second
	// maxDebt keeps the arithmetic from overflowing at absurdly low rates.
	maxDebt = 365 * 24 * time.Hour
)

// bucket is a lock-free token bucket that may go into debt (the generic cell rate algorithm). Its only state is the time at which everything
// charged so far will have been paid for.
type bucket struct{ paidAt atomic.Int64 }

// cost is the time that n bytes take at rate bytes per second.
func cost(n int, rate int64) time.Duration {
	return time.Duration(min(float64(n)*float64(time.Second)/float64(rate), float64(maxDebt)))
}

// wait returns how long it takes until the bucket is no longer overdrawn.
func (b *bucket) wait(now, burst time.Duration) time.Duration {
	return max(time.Duration(b.paidAt.Load())-now-burst, 0)
}

func (b *bucket) charge(now, cost time.Duration) {
	for {
		was := b.paidAt.Load()
		if b.paidAt.CompareAndSwap(was, int64(min(max(time.Duration(was), now)+cost, now+maxDebt))) {
			return
		}
	}
}

// rescale keeps the debt the same in bytes when the rate changes, so that raising a quota takes effect at once. A concurrent charge may be lost.
func (b *bucket) rescale(now time.Duration, from, to int64) {
	if from == to {
		return
	}
	var debt float64
	if to != 0 {
		debt = float64(max(time.Duration(b.paidAt.Load())-now, 0)) * float64(from) / float64(to)
	}
	b.paidAt.Store(int64(now + time.Duration(min(debt, float64(maxDebt)))))
}
