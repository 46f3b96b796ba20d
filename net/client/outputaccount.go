package client

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/budget"
)

const (
	// largePushBytes is the size from which one message or response can be much more than a connection's fair share.
	largePushBytes = 256 << 10
	// maxChargedBorrowedBytes covers the engine's send buffers. Larger borrowed output lies in a shard's own memory,
	// where readers often share it, and is charged once it is copied.
	maxChargedBorrowedBytes = coord.OutboundPause
	// maxTurnWait is how long the memory of a turn stays reserved while the engine sends nothing large.
	maxTurnWait = 250 * time.Millisecond
	// minOutboundCeilingBytes holds a few responses of the largest size.
	minOutboundCeilingBytes = 64 << 20
)

func newOutputBudget(o *Options) *budget.Budget {
	return budget.New(o.Memory, "client_output", budget.Elastic,
		budget.Limits{Shared: o.OutboundBytes, Small: minConnOutboundBytes})
}

// outputAccount is a connection's part of the budget for unsent output. It slows deliveries down as that budget fills,
// so that no steady reader has to be closed.
//
// Deliveries pause while the connection holds more than its fair share. A connection with less always gets its next
// message, whose size is not known yet. One that was slow to read a large message is the exception: while memory is
// scarce, those take turns.
type outputAccount struct {
	account *budget.Account
	// needsTurn pauses deliveries until the loop has been granted a turn.
	needsTurn atomic.Bool

	// conn.mu guards these.
	chargedBytes             int
	queuedBytes, copiedBytes int // at the last update
	// largestPush is the largest append since the queue was last empty.
	largestPush int
	// turnBytes stay charged from the grant of a turn until its large message is sent.
	turnBytes int

	// The loop owns these.
	wantedTurnBytes int
	turnEndsAt      time.Duration // 0 without a turn
}

// update brings the charge up to date, if it is off by at least minChange bytes. It runs under conn.mu.
func (o *outputAccount) update(queued, copied, minChange int) {
	if pushed := queued - o.queuedBytes; pushed >= largePushBytes {
		o.largestPush = max(o.largestPush, pushed)
	} else if queued == 0 && o.queuedBytes > 0 {
		if o.largestPush > 0 {
			o.turnBytes = 0
		}
		o.largestPush, minChange = 0, 1
	}
	o.queuedBytes, o.copiedBytes = queued, copied
	change := max(copied+min(queued-copied, maxChargedBorrowedBytes), o.turnBytes) - o.chargedBytes
	if change >= minChange {
		o.account.Overdraw(int64(change))
	} else if -change >= minChange {
		o.account.Release(int64(-change))
	} else {
		return
	}
	o.chargedBytes += change
}

// exceedsFairShare reports whether a connection holds too much to get more deliveries. Any goroutine.
func (o *outputAccount) exceedsFairShare(queued int) bool {
	return queued > minConnOutboundBytes && int64(queued) > o.account.Budget().FairShare()
}

// noteSlowReader is called when output has waited for a second. It runs on the loop, under conn.mu.
func (o *outputAccount) noteSlowReader() {
	if share := o.account.Budget().Share(); o.largestPush > 0 && share.Used() > share.Limit()/2 {
		o.wantedTurnBytes = o.largestPush
		o.needsTurn.Store(true)
	}
}

// needsTicks reports whether the loop must call advanceTurn at each tick.
func (o *outputAccount) needsTicks() bool { return o.needsTurn.Load() || o.turnEndsAt != 0 }

// advanceTurn queues for a turn once the earlier output is sent, and ends a turn that was not used. It reports whether
// deliveries may resume. It runs on the loop, under conn.mu.
func (o *outputAccount) advanceTurn(now time.Duration) (granted bool) {
	if o.turnEndsAt != 0 && now >= o.turnEndsAt {
		o.turnEndsAt = 0
		if o.largestPush == 0 {
			o.turnBytes = 0
			o.update(o.queuedBytes, o.copiedBytes, 1)
		}
	}
	if !o.needsTurn.Load() || o.queuedBytes > minConnOutboundBytes {
		return false
	}
	o.account.Request(int64(o.wantedTurnBytes), nil)
	n := int(o.account.Collect())
	if n == 0 {
		return false
	}
	o.chargedBytes += n
	o.turnBytes, o.turnEndsAt = n, now+maxTurnWait
	o.needsTurn.Store(false)
	return true
}

// close returns everything. It runs under conn.mu, once the queue is empty permanently.
func (o *outputAccount) close() {
	o.account.Withdraw()
	o.needsTurn.Store(false)
	o.turnBytes = 0
	o.update(0, 0, 1)
}
