// Package throttle limits background work that several goroutines do on one device.
package throttle

import (
	"sync/atomic"
	"time"
)

// Device has the budgets that the shards on one device share. The zero value is ready to use.
type Device struct {
	Scrub, KeyIndex, Compaction Budget
}

// Budget is a rate limit that is paid after the work. Each caller waits for its own bytes and all earlier ones, so busy
// callers take turns and a lone one gets the whole rate. Unused time is not saved up. All callers must use one clock.
type Budget struct{ paidAt atomic.Int64 }

// Spend charges bytes at a rate, and returns when the caller may continue.
func (b *Budget) Spend(now time.Duration, bytes, bytesPerSecond int64) time.Duration {
	cost := time.Duration(bytes) * time.Second / time.Duration(bytesPerSecond)
	for {
		was := b.paidAt.Load()
		paidAt := max(time.Duration(was), now) + cost
		if b.paidAt.CompareAndSwap(was, int64(paidAt)) {
			return paidAt
		}
	}
}
