package native

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/budget"
)

const (
	// maxTurnWait is how long the memory of a turn stays reserved while the engine sends nothing large.
	maxTurnWait = time.Second
	// Connections that have read a large frame may exceed the limit by 1/provenReaderDivisor.
	provenReaderDivisor = 4
	// minOutboundCeilingBytes holds a few responses of the largest size.
	minOutboundCeilingBytes = 64 << 20
	// A reader that has stopped is closed after 1/contendedTimeoutDivisor of Options.SlowConsumer, if others wait for
	// the memory of its large frame.
	contendedTimeoutDivisor = 3
)

func (s *Server) openOutputBudget() {
	s.outputBudget = budget.New(s.opts.Memory, "client_output", budget.Elastic,
		budget.Limits{Shared: s.opts.OutboundBytes, Small: minConnOutboundBytes})
}

// outboundCeiling returns the most that the copies in all queues may take.
func (s *Server) outboundCeiling() int64 {
	return max(s.opts.Memory.PlannedSize()/2*3, minOutboundCeilingBytes)
}

// outputAccount is a connection's part of the budget for unsent output. It slows deliveries down as that budget fills,
// so that no steady reader has to be closed.
//
// Deliveries pause while the connection holds more than its fair share. One with less always gets its next small frame.
// For frames above port.LargeOutput, connections take turns while memory is scarce.
type outputAccount struct {
	account *budget.Account
	// needsTurn pauses deliveries until the loop has been granted a turn.
	needsTurn atomic.Bool

	// conn.mu guards these.
	chargedBytes    int
	queuedBytes     int // in memory, at the last update
	wantedTurnBytes int
	// holdsLarge is set while a large frame is queued, and hasReadLarge once one has been sent.
	holdsLarge, hasReadLarge bool
	// turnBytes stay charged from the grant of a turn until the next large frame.
	turnBytes int

	turnEndsAt time.Duration // the loop owns it; 0 without a turn
}

// update brings the charge up to date, if it is off by at least minChange bytes. It runs under conn.mu.
func (o *outputAccount) update(queued, minChange int) {
	if queued-o.queuedBytes > port.LargeOutput {
		o.turnBytes, o.holdsLarge = 0, true
	} else if queued == 0 {
		o.hasReadLarge, o.holdsLarge = o.hasReadLarge || o.holdsLarge, false
		minChange = 1
	}
	o.queuedBytes = queued
	change := queued + o.turnBytes - o.chargedBytes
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

// admit reports whether a large frame may be queued now. If not, the connection needs a turn. It runs under conn.mu.
func (o *outputAccount) admit(bytes int) bool {
	if o.turnBytes > 0 {
		return true
	} else if o.needsTurn.Load() {
		return false
	}
	// Half of the budget stands for any larger frame, which would otherwise wait until no reader holds anything.
	share := o.account.Budget().Share()
	wanted := max(min(int64(bytes), share.Limit()/2), 1)
	// A connection that is known to read may exceed the limit a little, rather than wait for frozen ones to be closed.
	if o.hasReadLarge && share.Used() < share.Limit()+share.Limit()/provenReaderDivisor {
		return true
	}
	if o.account.TryTake(wanted) {
		o.account.Release(wanted) // the frame is charged when it is queued
		return true
	}
	o.wantedTurnBytes = int(wanted)
	o.needsTurn.Store(true)
	return false
}

// needsTicks reports whether the loop must call advanceTurn at each tick.
func (o *outputAccount) needsTicks() bool { return o.needsTurn.Load() || o.turnEndsAt != 0 }

// advanceTurn queues for a turn once the earlier output is sent, and ends a turn that was not used. It reports whether
// deliveries may resume. It runs on the loop, under conn.mu.
func (o *outputAccount) advanceTurn(now time.Duration) (granted bool) {
	if o.turnEndsAt != 0 && now >= o.turnEndsAt {
		o.turnBytes, o.turnEndsAt = 0, 0
		o.update(o.queuedBytes, 1)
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
	o.update(0, 1)
}
