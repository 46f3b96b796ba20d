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
	// A consumer that finishes backlogRunBytes within backlogRunGap of becoming idle is assumed to be reading a
	// backlog.
	backlogRunBytes = 64 << 10
	backlogRunGap   = 5 * time.Millisecond
)

// creditPace selects the thresholds at which the credit of ended messages is returned. With any pace, it is returned at
// half of the window or after creditDelay.
type creditPace uint8

const (
	paceMessage  creditPace = iota // at creditBatchCount or creditBatchBytes
	paceBacklog                    // at a quarter of a wide window or creditBatchBytes, while messages are queued
	paceRun                        // at a quarter of the window
	paceReferred                   // no earlier threshold: with a referred backlog, ACKs are the leader's main cost
)

// creditAccount counts what the broker may still send, and the cost of finished messages that has not been returned
// yet. The member's lock guards it.
type creditAccount struct {
	sub        *subscription
	opts       *ConsumerOptions
	slotShare  *slotShare    // nil unless the group is shared
	prefetch   *prefetcher   // nil until a backlog is referred
	gateway    *gatewayState // nil without WithGateway
	resumption *leaseResumption

	pulling        bool // a PULL is in flight
	windowCount    int
	windowBytes    int
	remainingCount int // what the broker may still send
	remainingBytes int
	extraCount     int // what it may send beyond that, because it learns late of window changes
	extraBytes     int
	owedCount      int // credit that is yet to be returned
	owedBytes      int
	timer          *time.Timer
	idleAt         time.Time // when onIdle was last called
	timerArmed     bool
	flushDue       bool // fillOutbox is to call flush
	withheld       bool // too many ACKs are in flight; see flushWithheld
	inflight       container.Deque[creditSent]
	resendWindow   bool // the request of sendWindow was refused temporarily
	// windowOpen says that the broker has a window for a shared group. resendResize says that it refused the latest
	// resize.
	windowOpen, resendResize bool
}

// creditSent is a CREDIT in flight.
type creditSent struct {
	count, bytes int
	mode         protocol.CreditMode
}

func (a *creditAccount) init(mu *sync.Mutex, sub *subscription, opts *ConsumerOptions) {
	*a = creditAccount{sub: sub, opts: opts, windowCount: opts.CreditCount, windowBytes: opts.CreditBytes}
	a.timer = lockedTimer(mu, func() {
		a.timerArmed = false
		if sub.connected && a.owedCount > 0 {
			a.flushSoon()
		}
	})
}

// reset starts the window of a new subscription. Nothing is owed.
func (a *creditAccount) reset() {
	a.extraCount, a.extraBytes, a.inflight = 0, 0, container.Deque[creditSent]{}
	a.resendResize, a.pulling = false, false
	if a.gateway != nil {
		a.windowCount = a.opts.CreditCount
	}
	if a.slotShare != nil {
		a.windowCount, a.windowOpen = 0, false
		a.extraCount = 2 * a.opts.SharedCreditCount // sent before the broker saw that the window shrank
	}
	a.refill()
}

// startOnDemand is called after reset if a gateway controls the window. count and bytes are the window in the SUB.
func (a *creditAccount) startOnDemand(count, bytes int) {
	a.windowCount, a.windowBytes, a.extraCount = count, bytes, 2*a.opts.CreditCount+protocol.MaxBatchCount
	a.refill()
	a.flush()
}

// fitWindowToSlots makes the window in a shared group match the free slots, and reports whether credit is to be
// returned.
//
// A broker without protocol.FeatureLeases cannot resize a window. It gets the whole one, no credit back while no slot
// is free, and an empty one when the application stops.
func (a *creditAccount) fitWindowToSlots() bool {
	if a.resumption.pendingResumes > 0 {
		return false
	}
	count, stopped := a.slotShare.creditWindow()
	count = max(count-len(a.resumption.carriedOver), 0)
	switch {
	case !a.windowOpen && count > 0:
		a.windowOpen, a.windowCount = true, count
		if !a.sub.supportsLeases {
			a.windowCount, a.extraBytes = a.opts.SharedCreditCount, a.windowBytes
		}
		a.refill()
		a.sendWindow()
	case !a.windowOpen:
	case a.sub.supportsLeases && (count != a.windowCount || a.resendResize):
		a.resizeWindow(count)
	case !a.sub.supportsLeases && stopped:
		a.windowOpen, a.windowCount = false, 0
		a.refill()
		a.sendWindow()
	}
	return count > 0
}

func (a *creditAccount) refill() {
	a.remainingCount, a.remainingBytes = a.windowCount, a.windowBytes
	a.owedCount, a.owedBytes = 0, 0
	a.withheld, a.resendWindow, a.flushDue = false, false, false
}

// hasWideWindow reports whether the window is above the default, which trades prompt ACKs for throughput.
func (a *creditAccount) hasWideWindow() bool { return a.windowCount > defaultCredit }

// choosePace returns how soon the ACK and the credit of a message, or a run of count, go to the broker.
func (a *creditAccount) choosePace(part *assignedPartition, count int) creditPace {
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
func (a *creditAccount) backlogged(part *assignedPartition) bool {
	return a.hasWideWindow() && a.slotShare == nil && len(part.lanes) == 1 && part.lanes[0].queue.Len() > 0
}

// spend accounts for received messages. It fails if the broker exceeds the window, which bounds the consumer's memory.
// The last message may exceed the remaining bytes, and the last batch may exceed a large window.
func (a *creditAccount) spend(count, bytes int) error {
	a.remainingCount -= count
	a.remainingBytes -= bytes
	overdraft := 0
	if a.sub.acks.supportsRanges && !a.opts.Pull && a.windowCount >= protocol.MinOverdraftWindow {
		overdraft = protocol.MaxBatchCount
	}
	if a.remainingCount < -a.extraCount-overdraft || a.remainingBytes < -a.extraBytes-largestMessage {
		return fmt.Errorf("client: the broker exceeded the credit window of %d messages, %d bytes",
			a.windowCount, a.windowBytes)
	}
	return nil
}

// addOwed records the cost of a message or a run that has ended in any way.
func (a *creditAccount) addOwed(count, bytes int, p creditPace) {
	a.owedCount += count
	a.owedBytes += bytes
	switch {
	case a.slotShare != nil, a.gateway != nil, 2*a.owedCount >= a.windowCount, 2*a.owedBytes >= a.windowBytes,
		p == paceMessage && a.owedCount >= creditBatchCount,
		(p == paceMessage || p == paceBacklog) && a.owedBytes >= creditBatchBytes,
		(p == paceBacklog || p == paceRun) && (4*a.owedCount >= a.windowCount || 4*a.owedBytes >= a.windowBytes):
		a.flushSoon()
	case !a.timerArmed:
		a.timerArmed = true
		a.timer.Reset(creditDelay)
	}
}

// onIdle returns the credit of a consumer that has finished all its runs. A consumer that outpaces its connection is
// idle after every frame, and each frame's ACK would cost the broker a flush. So large runs in quick succession wait
// for the thresholds of addOwed.
func (a *creditAccount) onIdle() {
	now := time.Now()
	if a.owedBytes < backlogRunBytes || now.Sub(a.idleAt) >= backlogRunGap {
		a.flushSoon()
	}
	a.idleAt = now
}

// flushSoon makes the writer call flush, because a CREDIT now would cut the buffered ACK ranges short. Without support
// for ranges it flushes at once.
func (a *creditAccount) flushSoon() {
	a.flushDue = a.sub.acks.supportsRanges
	if a.flushDue {
		a.sub.out.RequestFill()
	} else {
		a.flush()
	}
}

// flushWithheld returns the credit that flush withheld, once enough responses have arrived.
func (a *creditAccount) flushWithheld() {
	if a.withheld && a.sub.acks.inflight.Len() <= maxAcksInFlight/2 {
		a.flush()
	}
}

// flush returns the credit that is owed. It withholds it while a whole window of ACKs is being retried, or from
// maxAcksInFlight until half of those have responses: more messages would only lengthen that queue.
func (a *creditAccount) flush() {
	a.flushDue = false
	if a.gateway.controlsWindow() {
		if count := a.gateway.creditWindow(); count != a.windowCount {
			a.resizeWindow(count)
		}
	}
	if (a.slotShare != nil && !a.fitWindowToSlots()) || a.sub.acks.retryingCount >= a.windowCount {
		return
	}
	limit := maxAcksInFlight
	if a.withheld {
		limit = maxAcksInFlight/2 + 1
	}
	a.withheld = a.sub.acks.inflight.Len() >= limit
	if a.withheld {
		return
	}
	for a.owedCount > 0 || a.owedBytes > 0 {
		m := protocol.Credit{Mode: protocol.CreditAdd,
			Count: uint16(min(a.owedCount, math.MaxUint16)), Bytes: uint32(min(a.owedBytes, math.MaxUint32))}
		a.owedCount -= int(m.Count)
		a.owedBytes -= int(m.Bytes)
		a.remainingCount = min(a.remainingCount+int(m.Count), a.windowCount)
		a.remainingBytes = min(a.remainingBytes+int(m.Bytes), a.windowBytes)
		a.send(&m)
	}
	a.pull()
}

// widenWindow sets the window for RunBatch.
func (a *creditAccount) widenWindow() {
	switch {
	case a.windowCount == batchCredit:
	case a.sub.supportsLeases:
		a.resizeWindow(batchCredit)
	default:
		a.replaceWindow(batchCredit, a.windowBytes)
	}
}

// resizeWindow changes the window's count and keeps what is outstanding. It needs protocol.FeatureLeases.
func (a *creditAccount) resizeWindow(count int) {
	a.remainingCount, a.windowCount, a.resendResize = a.remainingCount+count-a.windowCount, count, false
	a.send(&protocol.Credit{Mode: protocol.CreditResize, Count: uint16(count)})
}

// replaceWindow sets a larger window. The broker may already have sent a whole one of the previous size.
func (a *creditAccount) replaceWindow(count, bytes int) {
	a.extraCount, a.extraBytes = a.extraCount+a.windowCount, a.extraBytes+a.windowBytes
	a.windowCount, a.windowBytes = count, bytes
	a.refill()
	for i := range a.inflight.Len() {
		*a.inflight.At(i) = creditSent{mode: a.inflight.At(i).mode} // if it is refused, the new window covers it
	}
	a.sendWindow()
}

// onResponse handles the response to the oldest CREDIT. After a temporary refusal, the next tick sends it again.
func (a *creditAccount) onResponse(refusal *protocol.Error) {
	if a.inflight.Len() == 0 {
		return
	}
	c := a.inflight.Take()
	switch {
	case refusal == nil || !refusal.Code.Retriable():
	case c.mode == protocol.CreditSet:
		a.resendWindow = true
	case c.mode == protocol.CreditResize:
		a.resendResize = true
	default:
		a.owedCount, a.owedBytes = a.owedCount+c.count, a.owedBytes+c.bytes
		a.remainingCount, a.remainingBytes = a.remainingCount-c.count, a.remainingBytes-c.bytes
	}
}

// tick repeats refused changes of the window, and returns the credit that is owed.
func (a *creditAccount) tick() {
	if a.resendWindow {
		a.resendWindow = false
		a.sendWindow()
	}
	if a.resendResize && a.slotShare == nil { // in a shared group, fitWindowToSlots does this
		a.resizeWindow(a.windowCount)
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
	a.inflight.Push(creditSent{int(m.Count), int(m.Bytes), m.Mode})
	m.SubscriptionID, m.MembershipEpoch = a.sub.id, a.sub.membershipEpoch
	a.sub.send(m.AppendFrame)
}

// pullWaitMs is how long the broker may wait for a message before it responds to a PULL with none. Any other request on
// the connection ends the wait.
const pullWaitMs = 1000

// pull requests messages with ConsumerOptions.Pull. At most one PULL is in flight. Its response, an assignment and
// returned credit each trigger the next one, and so does every tick as a fallback.
func (a *creditAccount) pull() {
	if !a.opts.Pull || !a.sub.connected || a.sub.closing || a.pulling || a.remainingCount <= 0 || a.remainingBytes <= 0 {
		return
	}
	a.pulling = true
	// Without ownership epochs it covers whatever the member owns.
	m := protocol.Pull{SubscriptionID: a.sub.id, MemberID: a.sub.memberID, MembershipEpoch: a.sub.membershipEpoch,
		AssignmentEpoch: a.sub.assignmentEpoch, MaxMsgs: uint16(min(a.remainingCount, math.MaxUint16)),
		MaxBytes: uint32(min(a.remainingBytes, math.MaxUint32)), WaitMs: pullWaitMs, MinBytes: 1}
	a.sub.send(m.AppendFrame)
}

// fillOutbox sends the buffered ACKs, and the credit if flushSoon asked for that. The outbox's writer calls it.
func (a *creditAccount) fillOutbox() {
	a.sub.acks.flush()
	if a.flushDue {
		a.flush()
	}
}
