package client

import (
	"fmt"
	"math"
	"sync"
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

// pace says how soon the credit of an ended message is returned: at the latest, at half of the window or creditDelay.
type pace uint8

const (
	paceMessage  pace = iota // at creditBatchCount or creditBatchBytes
	paceBacklog              // at a quarter of a wide window or creditBatchBytes, while more messages wait for a worker
	paceRun                  // at a quarter of the window
	paceReferred             // no sooner: recording ACKs is most of what a busy leader does for a referred backlog
)

// creditAccount counts what the broker may still send, and the cost of finished messages that has not been returned
// yet. The member's lock guards it.
type creditAccount struct {
	sub        *subscription
	opts       *ConsumerOptions
	slotShare  *slotShare  // nil unless the group is shared
	prefetch   *prefetcher // nil until a backlog is referred
	hosting    *hosting    // nil without WithGateway
	resumption *resumption

	pulling     bool // a PULL is in flight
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

func (a *creditAccount) init(mu *sync.Mutex, sub *subscription, opts *ConsumerOptions) {
	*a = creditAccount{sub: sub, opts: opts, windowCount: opts.CreditCount, windowBytes: opts.CreditBytes}
	a.timer = lockedTimer(mu, func() {
		a.armed = false
		if sub.connected && a.count > 0 {
			a.flushSoon()
		}
	})
}

// reset starts the window of a new subscription. Nothing is owed.
func (a *creditAccount) reset() {
	a.moreCount, a.moreBytes, a.sent = 0, 0, container.Deque[creditSent]{}
	a.stale, a.pulling = false, false
	if a.hosting != nil {
		a.windowCount = a.opts.CreditCount
	}
	if a.slotShare != nil {
		a.windowCount, a.open = 0, false
		a.moreCount = 2 * a.opts.SharedCreditCount // sent before the broker saw that the window shrank
	}
	a.refill()
}

// startOnDemand follows reset if hosting sizes the window. count and bytes are those of the SUB.
func (a *creditAccount) startOnDemand(count, bytes int) {
	a.windowCount, a.windowBytes, a.moreCount = count, bytes, 2*a.opts.CreditCount+protocol.MaxBatchCount
	a.refill()
	a.flush()
}

// fit makes the window in a shared group match the free slots, and reports whether credit is to be returned.
//
// A broker without protocol.FeatureLeases cannot resize a window. It gets the whole one, no credit back while no slot
// is free, and an empty one when the application stops.
func (a *creditAccount) fit() bool {
	if a.resumption.pending > 0 {
		return false
	}
	count, stopped := a.slotShare.window()
	count = max(count-len(a.resumption.carried), 0)
	switch {
	case !a.open && count > 0:
		a.open, a.windowCount = true, count
		if !a.sub.leases {
			a.windowCount, a.moreBytes = a.opts.SharedCreditCount, a.windowBytes
		}
		a.refill()
		a.sendWindow()
	case !a.open:
	case a.sub.leases && (count != a.windowCount || a.stale):
		a.resize(count)
	case !a.sub.leases && stopped:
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

// wide reports whether the window is above the default, which trades prompt ACKs for throughput.
func (a *creditAccount) wide() bool { return a.windowCount > defaultCredit }

// pace returns how soon the ACK and the credit of a message, or a run of count, go to the broker.
func (a *creditAccount) pace(part *assigned, count int) pace {
	switch {
	case a.prefetch != nil && len(a.prefetch.referrals) > 0:
		return paceReferred
	case count > 1:
		return paceRun
	case a.backlogged(part):
		return paceBacklog
	}
	return paceMessage
}

// backlogged reports whether the window is wide and more messages of a partition wait for its worker.
func (a *creditAccount) backlogged(part *assigned) bool {
	return a.wide() && a.slotShare == nil && len(part.lanes) == 1 && part.lanes[0].queue.Len() > 0
}

// spend accounts for received messages. It fails if the broker exceeds the window, which bounds the consumer's memory.
// The last message may exceed the remaining bytes, and the last batch may exceed a large window.
func (a *creditAccount) spend(count, bytes int) error {
	a.leftCount -= count
	a.leftBytes -= bytes
	overdraft := 0
	if a.sub.acks.ranges && !a.opts.Pull && a.windowCount >= protocol.MinOverdraftWindow {
		overdraft = protocol.MaxBatchCount
	}
	if a.leftCount < -a.moreCount-overdraft || a.leftBytes < -a.moreBytes-largestMessage {
		return fmt.Errorf("client: the broker exceeded the credit window of %d messages, %d bytes",
			a.windowCount, a.windowBytes)
	}
	return nil
}

// add records the cost of a message or a run that has ended in any way.
func (a *creditAccount) add(count, bytes int, p pace) {
	a.count += count
	a.bytes += bytes
	switch {
	case a.slotShare != nil, a.hosting != nil, 2*a.count >= a.windowCount, 2*a.bytes >= a.windowBytes,
		p == paceMessage && a.count >= creditBatchCount,
		(p == paceMessage || p == paceBacklog) && a.bytes >= creditBatchBytes,
		(p == paceBacklog || p == paceRun) && (4*a.count >= a.windowCount || 4*a.bytes >= a.windowBytes):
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
	a.due = a.sub.acks.ranges
	if a.due {
		a.sub.out.RequestFill()
	} else {
		a.flush()
	}
}

// resume returns the credit that flush withheld, once enough responses have arrived.
func (a *creditAccount) resume() {
	if a.held && a.sub.acks.inflight.Len() <= maxAcksInFlight/2 {
		a.flush()
	}
}

// flush returns the credit that is owed. It withholds it while a whole window of ACKs is being retried, or from
// maxAcksInFlight until half of those have responses: more messages would only lengthen that queue.
func (a *creditAccount) flush() {
	a.due = false
	if a.hosting.onDemand() {
		if count := a.hosting.window(); count != a.windowCount {
			a.resize(count)
		}
	}
	if a.slotShare != nil && !a.fit() || a.sub.acks.retrying >= a.windowCount {
		return
	}
	limit := maxAcksInFlight
	if a.held {
		limit = maxAcksInFlight/2 + 1
	}
	a.held = a.sub.acks.inflight.Len() >= limit
	if a.held {
		return
	}
	for a.count > 0 || a.bytes > 0 {
		m := protocol.Credit{Mode: protocol.CreditAdd,
			Count: uint16(min(a.count, math.MaxUint16)), Bytes: uint32(min(a.bytes, math.MaxUint32))}
		a.count -= int(m.Count)
		a.bytes -= int(m.Bytes)
		a.leftCount = min(a.leftCount+int(m.Count), a.windowCount)
		a.leftBytes = min(a.leftBytes+int(m.Bytes), a.windowBytes)
		a.send(&m)
	}
	a.pull()
}

// widen sets the window for RunBatch.
func (a *creditAccount) widen() {
	switch {
	case a.windowCount == batchCredit:
	case a.sub.leases:
		a.resize(batchCredit)
	default:
		a.replace(batchCredit, a.windowBytes)
	}
}

// resize changes the window's count and keeps what is outstanding. It needs protocol.FeatureLeases.
func (a *creditAccount) resize(count int) {
	a.leftCount, a.windowCount, a.stale = a.leftCount+count-a.windowCount, count, false
	a.send(&protocol.Credit{Mode: protocol.CreditResize, Count: uint16(count)})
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
	if a.stale && a.slotShare == nil { // in a shared group, fit does this
		a.resize(a.windowCount)
	}
	a.flush()
}

func (a *creditAccount) sendWindow() {
	a.send(&protocol.Credit{Mode: protocol.CreditSet, Count: uint16(a.windowCount), Bytes: uint32(a.windowBytes)})
}

func (a *creditAccount) send(m *protocol.Credit) {
	if a.sub.leaveSent {
		return
	}
	a.sent.Push(creditSent{int(m.Count), int(m.Bytes), m.Mode})
	m.SubscriptionID, m.MembershipEpoch = a.sub.id, a.sub.membershipEpoch
	a.sub.send(m.AppendFrame)
}

// pullWaitMs is how long the broker may wait for a message before it responds to a PULL with none. Any other request on
// the connection ends the wait.
const pullWaitMs = 1000

// pull requests messages with ConsumerOptions.Pull. At most one PULL is in flight. Its response, an assignment and
// returned credit each trigger the next one, and so does every tick as a fallback.
func (a *creditAccount) pull() {
	if !a.opts.Pull || !a.sub.connected || a.sub.closing || a.pulling || a.leftCount <= 0 || a.leftBytes <= 0 {
		return
	}
	a.pulling = true
	// Without ownership epochs it covers whatever the member owns.
	m := protocol.Pull{SubscriptionID: a.sub.id, MemberID: a.sub.memberID, MembershipEpoch: a.sub.membershipEpoch,
		AssignmentEpoch: a.sub.assignmentEpoch, MaxMsgs: uint16(min(a.leftCount, math.MaxUint16)),
		MaxBytes: uint32(min(a.leftBytes, math.MaxUint32)), WaitMs: pullWaitMs, MinBytes: 1}
	a.sub.send(m.AppendFrame)
}

// fill is the outbox's fill function.
func (a *creditAccount) fill() {
	a.sub.acks.flush()
	if a.due {
		a.flush()
	}
}
