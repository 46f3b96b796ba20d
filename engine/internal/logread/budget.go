package logread

import "time"

const (
	// liveTrafficWindow is how long the budget applies after a message was committed.
	liveTrafficWindow = time.Second
	// Each MiB that is sent uses up an amount of time: readDelayMultiplier times the average delay of a file read. The
	// bounds on that cost keep the send rate between 64 MiB/s and 1 GiB/s.
	readDelayMultiplier          = 4
	minCostPerMiB, maxCostPerMiB = time.Second / 1024, time.Second / 64
	// For each byte that is committed, catchUpFactor bytes may be sent free of charge, so that readers can catch up
	// with any publisher. At most maxExemptBytes of this allowance accumulate.
	catchUpFactor  = 4
	maxExemptBytes = 16 << 20
	// budgetBurst is how far senders may get ahead of the budget before they wait. It saves wake-ups.
	budgetBurst = time.Millisecond
	// maxBudgetWait keeps fetches and retries timely however many senders there are.
	maxBudgetWait = 250 * time.Millisecond
)

// FileBudget limits the rate at which one delivery loop sends bytes directly from files, while new messages are being
// committed. Sending from a file costs the loop almost nothing, so without this limit the readers of a backlog could
// saturate the CPUs and the network.
//
// The rate falls as the machine gets busier. The measure of load is how long the store takes to return a file range.
// That involves no disk access, so it is mostly the time to wake two threads, which also delays new messages.
//
// A sender is charged after it has sent. It then waits until its own bytes and all earlier ones are paid for, which
// gives all senders equal shares.
type FileBudget struct {
	liveTrafficUntil, chargedUntil time.Duration
	avgReadDelay                   time.Duration // a moving average
	exemptBytes                    int64
}

// RecordCommit records that the given number of message bytes has just been committed.
func (b *FileBudget) RecordCommit(now time.Duration, bytes int) {
	b.liveTrafficUntil, b.exemptBytes =
		now+liveTrafficWindow, min(b.exemptBytes+catchUpFactor*int64(bytes), maxExemptBytes)
}

// Applies reports whether the rate limit is in force, which it is if a message was committed recently.
func (b *FileBudget) Applies(now time.Duration) bool { return now < b.liveTrafficUntil }

// Observe records how long the store took to return a file range.
func (b *FileBudget) Observe(delay time.Duration) {
	b.avgReadDelay += (min(delay, maxCostPerMiB) - b.avgReadDelay) / 4
}

// Spend charges bytes, and returns how long their sender has to wait.
func (b *FileBudget) Spend(now time.Duration, bytes int64) time.Duration {
	free := min(b.exemptBytes, bytes)
	b.exemptBytes -= free
	if !b.Applies(now) || free == bytes {
		return 0
	}
	cost := min(max(readDelayMultiplier*b.avgReadDelay, minCostPerMiB), maxCostPerMiB)
	b.chargedUntil = min(max(b.chargedUntil, now)+time.Duration(bytes-free)*cost>>20, now+maxBudgetWait)
	if wait := b.chargedUntil - now; wait > budgetBurst {
		return wait - budgetBurst/2
	}
	return 0
}
