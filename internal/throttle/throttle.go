// Package throttle limits background work that several goroutines do on one device.
package throttle

import (
	"sync/atomic"
	"time"
)

// Device has the budgets that the shards on one device share. The zero value is ready to use.
type Device struct {
	Scrub, KeyIndex, Compaction, Removal Budget
	// Commits tells whether there is live traffic to protect.
	Commits Activity
	// Trash counts the bytes of removed files that are still to be freed.
	Trash Backlog
}

// Budget is a rate limit that is paid after the work. Each caller waits for its own bytes and all earlier ones, so busy
// callers take turns and a lone one gets the whole rate. Unused time is not saved up. All callers must use one clock.
type Budget struct{ paidAt atomic.Int64 }

// Spend charges bytes at a rate, and returns when the caller may continue.
func (b *Budget) Spend(now time.Duration, bytes, bytesPerSecond int64) time.Duration {
	return b.SpendTime(now, time.Duration(bytes)*time.Second/time.Duration(bytesPerSecond))
}

// SpendTime charges a pause, and returns when the caller may continue.
func (b *Budget) SpendTime(now, cost time.Duration) time.Duration {
	for {
		was := b.paidAt.Load()
		paidAt := max(time.Duration(was), now) + cost
		if b.paidAt.CompareAndSwap(was, int64(paidAt)) {
			return paidAt
		}
	}
}

const (
	recentFor = 2 * time.Second
	urgentFor = time.Minute
)

// Activity remembers an event for two seconds.
type Activity struct{ until atomic.Int64 }

// Note records an event.
func (a *Activity) Note(now time.Duration) { a.until.Store(int64(now + recentFor)) }

// IsRecent reports whether an event is still remembered.
func (a *Activity) IsRecent(now time.Duration) bool { return int64(now) < a.until.Load() }

// Backlog counts the bytes of postponed work. Any goroutine can ask those that have the work to hurry.
type Backlog struct{ bytes, urgentUntil atomic.Int64 }

// Add changes the count.
func (b *Backlog) Add(bytes int64) { b.bytes.Add(bytes) }

// Bytes returns the count.
func (b *Backlog) Bytes() int64 { return b.bytes.Load() }

// Hurry makes the work urgent for a minute.
func (b *Backlog) Hurry(now time.Duration) { b.urgentUntil.Store(int64(now + urgentFor)) }

// IsUrgent reports whether Hurry is in effect.
func (b *Backlog) IsUrgent(now time.Duration) bool { return int64(now) < b.urgentUntil.Load() }
