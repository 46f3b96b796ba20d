package logread

import "time"

const (
	// liveTrafficWindow is how long a FileBudget limits the send rate after a message was committed.
	liveTrafficWindow = time.Second
	// The budget is kept in time. Sending one MiB costs readDelayMultiplier times the average delay of a file read.
	// minCostPerMiB and maxCostPerMiB bound that cost, which keeps the send rate between 64 MiB/s and 1 GiB/s.
	readDelayMultiplier          = 4
	minCostPerMiB, maxCostPerMiB = time.Second / 1024, time.Second / 64
	// For each byte that is committed, exemptBytesPerCommittedByte bytes may be sent free of charge, so that readers
	// can catch up with any publisher. At most maxExemptBytes of this allowance accumulate.
	exemptBytesPerCommittedByte = 4
	maxExemptBytes              = 16 << 20
	// maxSkippedWait is the longest wait that a sender may skip. Skipping short waits saves wake-ups.
	maxSkippedWait = time.Millisecond
	// maxBudgetWait is the longest that a sender has to wait. It keeps fetches and retries timely, however many senders
	// there are.
	maxBudgetWait = 250 * time.Millisecond
	// smallSendBytes is the size of the largest small send. It never costs more than maxSkippedWait.
	smallSendBytes = 64 << 10
)

// FileBudget limits the rate at which one delivery loop sends bytes directly from files, while new messages are being
// committed. Sending from a file costs the loop almost nothing, so without this limit the readers of a backlog could
// saturate the CPUs and the network.
//
// The rate falls as the machine gets busier. The measure of load is how long the store takes to return a file range.
// That involves no disk access, so it is mostly the time to wake two threads, which also delays new messages.
//
// A sender is charged after it has sent. It then waits until its own bytes and all earlier ones are paid for, which
// divides the rate equally among the senders. A small send waits only for earlier small ones, so the readers of
// backlogs do not delay a consumer that takes little.
type FileBudget struct {
	liveTrafficUntil, chargedUntil time.Duration
	smallSendsChargedUntil         time.Duration
	avgReadDelay                   time.Duration // a moving average
	exemptBytes                    int64
}

// RecordCommit records that the given number of message bytes has just been committed.
func (b *FileBudget) RecordCommit(now time.Duration, bytes int) {
	b.liveTrafficUntil, b.exemptBytes =
		now+liveTrafficWindow, min(b.exemptBytes+exemptBytesPerCommittedByte*int64(bytes), maxExemptBytes)
}

// InForce reports whether the rate limit is in force, which it is if a message was committed recently.
func (b *FileBudget) InForce(now time.Duration) bool { return now < b.liveTrafficUntil }

// RecordReadDelay records how long the store took to return a file range.
func (b *FileBudget) RecordReadDelay(delay time.Duration) {
	b.avgReadDelay += (min(delay, maxCostPerMiB) - b.avgReadDelay) / 4
}

// Spend charges the given number of bytes to the budget, and returns how long their sender has to wait.
func (b *FileBudget) Spend(now time.Duration, bytes int64) time.Duration {
	free := min(b.exemptBytes, bytes)
	b.exemptBytes -= free
	if !b.InForce(now) || free == bytes {
		return 0
	}
	costPerMiB := min(max(readDelayMultiplier*b.avgReadDelay, minCostPerMiB), maxCostPerMiB)
	cost := time.Duration(bytes-free) * costPerMiB >> 20
	b.chargedUntil = min(max(b.chargedUntil, now)+cost, now+maxBudgetWait)
	paidAt := b.chargedUntil
	if bytes <= smallSendBytes {
		b.smallSendsChargedUntil = min(max(b.smallSendsChargedUntil, now)+cost, now+maxBudgetWait)
		paidAt = b.smallSendsChargedUntil
	}
	if wait := paidAt - now; wait > maxSkippedWait {
		return wait - maxSkippedWait/2
	}
	return 0
}
