package client

import (
	"fmt"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// Credit is returned in batches, at the first of these limits or at half of the window. In a shared group, where a
// handler may be idle for lack of credit, it is returned at once.
const (
	creditBatchCount = 32
	creditBatchBytes = 1 << 20
	creditDelay      = 20 * time.Millisecond
	// maxAcksInFlight is how many ACKs and NACKs may be in flight before credit is withheld. A consumer is faster than
	// the broker's disk; without a bound it would be disconnected for not reading its responses.
	maxAcksInFlight = 16 << 10
	// batchCredit replaces defaultCredit under RunBatch. With small messages it is about the default window of bytes.
	batchCredit = 16 << 10
	// Runs of streamBytes that are finished within streamGap of each other are taken for a backlog.
	streamBytes = 64 << 10
	streamGap   = 5 * time.Millisecond
)

// creditAccount counts what the broker may still send, and the cost of finished messages that has not been returned
// yet. The member's lock guards it.
type creditAccount struct {
	mb          *member
	windowCount int
	windowBytes int
	leftCount   int // what the broker may still send
	leftBytes   int
	moreCount   int // extra allowance: credit returned before the window was raised, which the broker saw after
	moreBytes   int
	count       int // to be returned
	bytes       int
	timer       *time.Timer
	idleAt      time.Time // when idle was last called
	armed       bool
	due         bool // the writer is to flush
	held        bool // credit is withheld until ACKs get responses; see resume
	sent        container.Deque[creditSent]
	again       bool // a whole window was refused temporarily
	// open says that the broker has a window for a shared group, and stale that it refused the latest resize.
	open, stale bool
}

// creditSent is a CREDIT in flight.
type creditSent struct {
	count, bytes int
	mode         protocol.CreditMode
}

func (a *creditAccount) init(mb *member) {
	a.mb = mb
	a.windowCount, a.windowBytes = mb.opts.CreditCount, mb.opts.CreditBytes
	a.timer = time.AfterFunc(math.MaxInt64, func() {
		mb.mu.Lock()
		defer mb.mu.Unlock()
		a.armed = false
		if mb.connected && a.count > 0 {
			a.flushSoon()
		}
	})
}

// reset starts the window of a new subscription. Nothing is owed.
func (a *creditAccount) reset() {
	a.moreCount, a.moreBytes, a.sent = 0, 0, container.Deque[creditSent]{}
	a.stale = false
	if a.mb.shared {
		a.windowCount, a.open = 0, false
		a.moreCount = 2 * a.mb.opts.SharedCreditCount // sent before the broker saw that the window shrank
	}
	a.refill()
}

// fit makes the window in a shared group match the free slots, and reports whether credit is to be returned.
//
// A broker without protocol.FeatureLeases cannot resize a window. It gets the whole one, no credit back while no slot
// is free, and an empty one when the application stops.
func (a *creditAccount) fit() bool {
	mb := a.mb
	count, stopped := mb.seat.window()
	switch {
	case !a.open && count > 0:
		if a.open, a.windowCount = true, count; !mb.negotiated {
			a.windowCount, a.moreBytes = mb.opts.SharedCreditCount, a.windowBytes
		}
		a.refill()
		a.sendWindow()
	case !a.open:
	case mb.negotiated && (count != a.windowCount || a.stale):
		a.resize(count)
	case !mb.negotiated && stopped:
		a.open, a.windowCount = false, 0
		a.refill()
		a.sendWindow()
	}
	return count > 0
}

func (a *creditAccount) refill() {
	a.leftCount, a.leftBytes = a.windowCount, a.windowBytes
	a.count, a.bytes = 0, 0
	a.held, a.again, a.due = false, false, false
}

// spend accounts for received messages. It fails if the broker exceeds the window, which bounds the consumer's memory.
// The last message may exceed the remaining bytes, and the last batch may exceed a large window.
func (a *creditAccount) spend(count, bytes int) error {
	a.leftCount -= count
	a.leftBytes -= bytes
	overdraft := 0
	if a.mb.acks.enabled && !a.mb.opts.Pull && a.windowCount >= protocol.MinOverdraftWindow {
		overdraft = protocol.MaxBatchCount
	}
	if a.leftCount < -a.moreCount-overdraft || a.leftBytes < -a.moreBytes-largestMessage {
		return fmt.Errorf("client: the broker exceeded the credit window of %d messages, %d bytes",
			a.windowCount, a.windowBytes)
	}
	return nil
}

// add records the cost of a message or a run that has ended in any way. A run waits for a quarter of the window.
func (a *creditAccount) add(count, bytes int) {
	a.count += count
	a.bytes += bytes
	enough := a.count >= creditBatchCount || a.bytes >= creditBatchBytes
	if count > 1 {
		enough = 4*a.count >= a.windowCount || 4*a.bytes >= a.windowBytes
	}
	switch {
	case a.mb.shared, enough && !a.mb.sparesLeader(),
		2*a.count >= a.windowCount, 2*a.bytes >= a.windowBytes:
		a.flushSoon()
	case !a.armed:
		a.armed = true
		a.timer.Reset(creditDelay)
	}
}

// idle returns the credit of a consumer that has finished all its runs. One that outpaces its connection is idle after
// every frame, and each frame's ACK would cost the broker a flush. So large runs in quick succession wait as in add.
func (a *creditAccount) idle() {
	now := time.Now()
	if a.bytes < streamBytes || now.Sub(a.idleAt) >= streamGap {
		a.flushSoon()
	}
	a.idleAt = now
}

// flushSoon leaves the flush to the writer where ACKs are gathered, because a CREDIT now would cut their ranges short.
func (a *creditAccount) flushSoon() {
	if a.due = a.mb.acks.enabled; a.due {
		a.mb.out.RequestFill()
	} else {
		a.flush()
	}
}

// resume returns the credit that flush withheld, once enough responses have arrived.
func (a *creditAccount) resume() {
	if a.held && a.mb.inflight.Len() <= maxAcksInFlight/2 {
		a.flush()
	}
}

// flush returns the credit that is owed. It withholds it while a whole window of ACKs is being retried, or from
// maxAcksInFlight until half of those have responses: more messages would only lengthen that queue.
func (a *creditAccount) flush() {
	a.due = false
	if a.mb.shared && !a.fit() || a.mb.retrying >= a.windowCount {
		return
	}
	limit := maxAcksInFlight
	if a.held {
		limit = maxAcksInFlight/2 + 1
	}
	if a.held = a.mb.inflight.Len() >= limit; a.held {
		return
	}
	for mb := a.mb; a.count > 0 || a.bytes > 0; {
		m := protocol.Credit{SubscriptionID: mb.subID, MembershipEpoch: mb.membershipEpoch, Mode: protocol.CreditAdd,
			Count: uint16(min(a.count, math.MaxUint16)), Bytes: uint32(min(a.bytes, math.MaxUint32))}
		a.count -= int(m.Count)
		a.bytes -= int(m.Bytes)
		a.leftCount = min(a.leftCount+int(m.Count), a.windowCount)
		a.leftBytes = min(a.leftBytes+int(m.Bytes), a.windowBytes)
		a.send(&m)
	}
	a.mb.pull()
}

// raise sets a window that every message fits in.
func (a *creditAccount) raise() { a.replace(a.windowCount, max(a.windowBytes, largestMessage)) }

// widen sets the window for RunBatch, unless the application has chosen one.
func (a *creditAccount) widen() {
	switch {
	case !a.mb.inbox.widens || a.windowCount == batchCredit:
	case a.mb.negotiated:
		a.resize(batchCredit)
	default:
		a.replace(batchCredit, a.windowBytes)
	}
}

// resize changes the window's count and keeps what is outstanding. It needs protocol.FeatureLeases.
func (a *creditAccount) resize(count int) {
	a.leftCount, a.windowCount, a.stale = a.leftCount+count-a.windowCount, count, false
	a.send(&protocol.Credit{SubscriptionID: a.mb.subID, MembershipEpoch: a.mb.membershipEpoch,
		Mode: protocol.CreditResize, Count: uint16(count)})
}

// replace sets a larger window. The broker may already have sent a whole one of the previous size.
func (a *creditAccount) replace(count, bytes int) {
	a.moreCount, a.moreBytes = a.moreCount+a.windowCount, a.moreBytes+a.windowBytes
	a.windowCount, a.windowBytes = count, bytes
	a.refill()
	for i := range a.sent.Len() {
		*a.sent.At(i) = creditSent{mode: a.sent.At(i).mode} // if it is refused, the new window covers it
	}
	a.sendWindow()
}

// onResponse handles the response to the oldest CREDIT. What an overloaded broker refuses, the next tick sends again.
func (a *creditAccount) onResponse(refusal *protocol.Error) {
	if a.sent.Len() == 0 {
		return
	}
	c := a.sent.Take()
	switch {
	case refusal == nil || !refusal.Code.Retriable():
	case c.mode == protocol.CreditSet:
		a.again = true
	case c.mode == protocol.CreditResize:
		a.stale = true
	default:
		a.count, a.bytes = a.count+c.count, a.bytes+c.bytes
		a.leftCount, a.leftBytes = a.leftCount-c.count, a.leftBytes-c.bytes
	}
}

// tick returns what is still owed.
func (a *creditAccount) tick() {
	if a.again {
		a.again = false
		a.sendWindow()
	}
	if a.stale && !a.mb.shared { // in a shared group, fit does this
		a.resize(a.windowCount)
	}
	a.flush()
}

func (a *creditAccount) sendWindow() {
	a.send(&protocol.Credit{SubscriptionID: a.mb.subID, MembershipEpoch: a.mb.membershipEpoch, Mode: protocol.CreditSet,
		Count: uint16(a.windowCount), Bytes: uint32(a.windowBytes)})
}

func (a *creditAccount) send(m *protocol.Credit) {
	if a.mb.leaveSent {
		return
	}
	a.sent.Push(creditSent{int(m.Count), int(m.Bytes), m.Mode})
	a.mb.send(func(dst []byte) []byte { return m.AppendFrame(dst) })
}
