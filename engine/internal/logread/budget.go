package logread

import "time"

const (
	// liveTrafficWindow is how long the budget applies after a message was committed.
	liveTrafficWindow = time.Second
	// Sending a MiB is charged delayFactor times the delay of a file read. The bounds keep the rate between 64 MiB/s
	// and 1 GiB/s.
	delayFactor                  = 4
	minCostPerMiB, maxCostPerMiB = time.Second / 1024, time.Second / 64
	// Each committed byte exempts catchUpFactor bytes from the budget, so that readers can catch up with any publisher.
	// At most maxFreeBytes accumulate.
	catchUpFactor = 4
	maxFreeBytes  = 16 << 20
	// budgetBurst is how far senders may get ahead of the budget before they wait. It saves wake-ups.
	budgetBurst = time.Millisecond
	// maxBudgetWait keeps fetches and retries timely however many senders there are.
	maxBudgetWait = 250 * time.Millisecond
)

// FileBudget paces the bytes that one delivery loop sends from files while there is live traffic. Such bytes cost the
// loop almost nothing, so nothing else would stop backlog readers from filling the CPUs and the network.
//
// The rate follows the machine's load. Getting a file range from the store involves no disk, so its delay is mostly
// that of waking two threads, which live messages suffer too.
//
// Senders pay after they send. Each then waits for its own bytes and all earlier ones, which gives them equal shares.
type FileBudget struct {
	liveUntil, busyUntil time.Duration
	readDelay            time.Duration // a moving average
	freeBytes            int64
}

// Live notes that bytes of messages have been committed.
func (b *FileBudget) Live(now time.Duration, bytes int) {
	b.liveUntil, b.freeBytes = now+liveTrafficWindow, min(b.freeBytes+catchUpFactor*int64(bytes), maxFreeBytes)
}

// Applies reports whether there is live traffic to protect.
func (b *FileBudget) Applies(now time.Duration) bool { return now < b.liveUntil }

// Observe notes how long a read took that returned a file range.
func (b *FileBudget) Observe(delay time.Duration) {
	b.readDelay += (min(delay, maxCostPerMiB) - b.readDelay) / 4
}

// Spend charges bytes, and returns how long their sender has to wait.
func (b *FileBudget) Spend(now time.Duration, bytes int64) time.Duration {
	free := min(b.freeBytes, bytes)
	b.freeBytes -= free
	if !b.Applies(now) || free == bytes {
		return 0
	}
	cost := min(max(delayFactor*b.readDelay, minCostPerMiB), maxCostPerMiB)
	b.busyUntil = min(max(b.busyUntil, now)+time.Duration(bytes-free)*cost>>20, now+maxBudgetWait)
	if wait := b.busyUntil - now; wait > budgetBurst {
		return wait - budgetBurst/2
	}
	return 0
}
