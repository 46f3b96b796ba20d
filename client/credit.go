package client

import (
	"fmt"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// Credit goes back to the broker in batches: whichever of these comes first, or half of the window. In a shared group, where a
// handler may be idle for want of it, it goes back at once.
const (
	creditBatchCount = 32
	creditBatchBytes = 1 << 20
	creditDelay      = 20 * time.Millisecond
	// maxUnanswered is how many ACKs and NACKs may wait for the broker's answer before credit is held back. A consumer
	// is quicker than the broker's disk; unbounded, it would be cut off as one that does not read its answers.
	maxUnanswered = 16 << 10
)

// creditAccount counts what the broker may still send, and what finished messages have cost and the broker has not got
// back yet. It is guarded by the consumer's lock.
type creditAccount struct {
	k           *Consumer
	windowCount int
	windowBytes int
	leftCount   int // what the broker may still send
	leftBytes   int
	moreCount   int // what it may send beyond that: credit returned before the window was raised, which it saw after that
	moreBytes   int
	count       int // to be returned
	bytes       int
	timer       *time.Timer
	armed       bool
	due         bool // the writer is to flush
	held        bool // credit waits for answers, see answered
	sent        container.Deque[creditSent]
	again       bool // a whole window was refused, for the moment
	// In a shared group: open says that the broker has been given a window, stale that it refused the latest size.
	open, stale bool
}

// creditSent is a CREDIT without an answer.
type creditSent struct {
	count, bytes int
	mode         protocol.CreditMode
}

func (a *creditAccount) init(k *Consumer) {
	a.k = k
	a.windowCount, a.windowBytes = k.opts.CreditCount, k.opts.CreditBytes
	a.timer = time.AfterFunc(math.MaxInt64, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		a.armed = false
		if k.live && a.count > 0 {
			a.flushSoon()
		}
	})
}

// reset starts the window of a new subscription. Nothing is owed.
func (a *creditAccount) reset() {
	a.moreCount, a.moreBytes, a.sent = 0, 0, container.Deque[creditSent]{}
	if a.k.shared {
		a.windowCount, a.open, a.stale = 0, false, false
		a.moreCount = 2 * a.k.opts.SharedCreditCount // sent before the broker saw that the window shrank
	}
	a.refill()
}

// fit makes the window in a shared group match the free slots, and reports whether credit is to be returned.
//
// A broker without protocol.FeatureLeases cannot resize a window. It gets the whole one, no credit back while no slot
// is free, and an empty one when the application stops.
func (a *creditAccount) fit() bool {
	k := a.k
	count, stopped := k.seat.window()
	switch {
	case !a.open && count > 0:
		if a.open, a.windowCount = true, count; !k.negotiated {
			a.windowCount, a.moreBytes = k.opts.SharedCreditCount, a.windowBytes
		}
		a.refill()
		a.sendWindow()
	case !a.open:
	case k.negotiated && (count != a.windowCount || a.stale):
		a.leftCount, a.windowCount, a.stale = a.leftCount+count-a.windowCount, count, false
		a.send(&protocol.Credit{SubscriptionID: k.subID, MembershipEpoch: k.joinEp, Mode: protocol.CreditResize,
			Count: uint16(count)})
	case !k.negotiated && stopped:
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

// spend accounts for a message of the given cost. It fails if the broker sends more than it may: the window is what
// bounds the consumer's memory. The last message may exceed what is left of the bytes, and the last batch a large window.
func (a *creditAccount) spend(bytes int) error {
	a.leftCount--
	a.leftBytes -= bytes
	overdraft := 0
	if a.k.acks.enabled && !a.k.opts.Pull && a.windowCount >= protocol.MinOverdraftWindow {
		overdraft = protocol.MaxBatchCount
	}
	if a.leftCount < -a.moreCount-overdraft || a.leftBytes < -a.moreBytes-largestMessage {
		return fmt.Errorf("client: the broker exceeded the credit window of %d messages, %d bytes", a.windowCount, a.windowBytes)
	}
	return nil
}

// add takes up the cost of a message that has ended, however it did.
func (a *creditAccount) add(bytes int) {
	a.count++
	a.bytes += bytes
	switch {
	case a.k.shared, (a.count >= creditBatchCount || a.bytes >= creditBatchBytes) && !a.k.sparesLeader(), 2*a.count >= a.windowCount, 2*a.bytes >= a.windowBytes:
		a.flushSoon()
	case !a.armed:
		a.armed = true
		a.timer.Reset(creditDelay)
	}
}

// flushSoon leaves the flush to the writer where ACKs are gathered, because a CREDIT now would cut their ranges short.
func (a *creditAccount) flushSoon() {
	if a.due = a.k.acks.enabled; a.due {
		a.k.out.RequestFill()
	} else {
		a.flush()
	}
}

// answered continues what flush held back, when enough answers have come.
func (a *creditAccount) answered() {
	if a.held && a.k.answers.Len() <= maxUnanswered/2 {
		a.flush()
	}
}

// flush returns what is owed, unless a whole window of ACKs waits for the broker to accept them, or very many for their
// answers, until half of those have come: more messages would only make that queue longer.
func (a *creditAccount) flush() {
	a.due = false
	if a.k.shared && !a.fit() || a.k.stuck >= a.windowCount {
		return
	}
	limit := maxUnanswered
	if a.held {
		limit = maxUnanswered/2 + 1
	}
	if a.held = a.k.answers.Len() >= limit; a.held {
		return
	}
	for a.count > 0 || a.bytes > 0 {
		m := protocol.Credit{SubscriptionID: a.k.subID, MembershipEpoch: a.k.joinEp, Mode: protocol.CreditAdd,
			Count: uint16(min(a.count, math.MaxUint16)), Bytes: uint32(min(a.bytes, math.MaxUint32))}
		a.count -= int(m.Count)
		a.bytes -= int(m.Bytes)
		a.leftCount = min(a.leftCount+int(m.Count), a.windowCount)
		a.leftBytes = min(a.leftBytes+int(m.Bytes), a.windowBytes)
		a.send(&m)
	}
	a.k.pull()
}

// raise sets a window that every message fits in.
func (a *creditAccount) raise() {
	a.moreCount, a.moreBytes = a.windowCount, a.windowBytes
	a.windowBytes = max(a.windowBytes, largestMessage)
	a.refill()
	for i := range a.sent.Len() {
		*a.sent.At(i) = creditSent{mode: a.sent.At(i).mode} // what is refused of it now is in the new window
	}
	a.sendWindow()
}

// told takes the answer to the oldest CREDIT. A broker that has too much to do refuses some: that is returned once more, with the next tick.
func (a *creditAccount) told(refusal *protocol.Error) {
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

// tick returns what is owed still.
func (a *creditAccount) tick() {
	if a.again {
		a.again = false
		a.sendWindow()
	}
	a.flush()
}

func (a *creditAccount) sendWindow() {
	a.send(&protocol.Credit{SubscriptionID: a.k.subID, MembershipEpoch: a.k.joinEp, Mode: protocol.CreditSet,
		Count: uint16(a.windowCount), Bytes: uint32(a.windowBytes)})
}

func (a *creditAccount) send(m *protocol.Credit) {
	if a.k.gone {
		return
	}
	a.sent.Push(creditSent{int(m.Count), int(m.Bytes), m.Mode})
	a.k.send(func(dst []byte) []byte { return m.AppendFrame(dst) })
}
