package logread

import "time"

const (
	// fileBytesPerSecond is the budget of a FileBudget.
	fileBytesPerSecond = 1 << 30
	// liveFor is how long the budget applies after a message was committed.
	liveFor = time.Second
	// budgetBurst is how far senders may get ahead of the budget before they wait. It saves wake-ups.
	budgetBurst = time.Millisecond
)

// FileBudget paces the bytes that one delivery loop sends from files while there is live traffic. Such bytes cost the
// loop almost nothing, so nothing else would stop backlog readers from filling the CPUs and the network.
//
// Senders pay after they send. Each then waits for its own bytes and all earlier ones, which gives them equal shares.
type FileBudget struct {
	liveUntil, paidAt time.Duration
}

// Live notes that a message has been committed.
func (b *FileBudget) Live(now time.Duration) { b.liveUntil = now + liveFor }

// Spend charges bytes, and returns how long their sender has to wait.
func (b *FileBudget) Spend(now time.Duration, bytes int64) time.Duration {
	if now >= b.liveUntil {
		return 0
	}
	b.paidAt = max(b.paidAt, now) + time.Duration(bytes)*time.Second/fileBytesPerSecond
	if wait := b.paidAt - now; wait > budgetBurst {
		return wait - budgetBurst/2
	}
	return 0
}
