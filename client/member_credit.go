package client

import (
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// Credit is returned in batches. It is returned as soon as creditReturnMessages, creditReturnBytes or half of the
// window is owed, and at the latest after creditReturnDelay. In a shared group it is returned at once, because a
// handler may be idle for lack of credit.
const (
	creditReturnMessages = 32
	creditReturnBytes    = 1 << 20
	creditReturnDelay    = 20 * time.Millisecond
	// maxAcksInFlight is how many ACKs and NACKs may be in flight before credit is withheld. A consumer can acknowledge
	// faster than the broker's disk can commit. Without a bound, so many responses would pile up that the broker would
	// disconnect the consumer.
	maxAcksInFlight = 16 << 10
	// runBatchCreditCount replaces defaultCreditCount under RunBatch. With small messages, such a window holds about
	// defaultCreditBytes.
	runBatchCreditCount = 16 << 10
	// A consumer is assumed to be reading a backlog if it becomes idle twice within backlogMaxIdleGap, and owes at
	// least backlogMinOwedBytes of credit; see onIdle.
	backlogMinOwedBytes = 64 << 10
	backlogMaxIdleGap   = 5 * time.Millisecond
)

// creditPace selects the thresholds at which the credit of ended messages is returned. With any pace, it is returned at
// half of the window or after creditReturnDelay.
type creditPace uint8

const (
	paceSingleMessage creditPace = iota // at creditReturnMessages or creditReturnBytes
	paceBacklog                         // at a quarter of the window or creditReturnBytes; see hasBacklog
	paceWholeBatch                      // at a quarter of the window; for a stored batch that is handled as a unit
	// Used while a backlog is fetched from a follower. Credit is then returned as late as possible, because ACKs are
	// the leader's main cost.
	pacePrefetch
)

// creditAccount is a member's side of flow control. It tracks how much the broker may still send, and how much credit
// for finished messages has not been returned yet. The member's lock guards it.
type creditAccount struct {
	sub         *subscription
	opts        *ConsumerOptions
	slotAccount *slotAccount  // nil unless the group is shared
	prefetcher  *prefetcher   // nil until the leader refers the member to a follower for a backlog
	gateway     *gatewayState // nil without WithGateway
	resumption  *leaseResumption

	pullInFlight         bool
	windowCount          int
	windowBytes          int
	remainingCount       int // what the broker may still send
	remainingBytes       int
	toleratedExcessCount int // how far the broker may overshoot, as it learns of window changes late
	toleratedExcessBytes int
	owedCount            int // credit that is yet to be returned
	owedBytes            int
	creditReturnTimer    *time.Timer
	idleAt               time.Time // when onIdle was last called
	timerArmed           bool
	creditReturnDue      bool // fillOutbox is to call returnOwedCredit
	isWithholding        bool // credit is withheld because too many ACKs are in flight
	inflight             container.Deque[pendingCredit]
	mustResendWindow     bool // the request of sendWindow was refused temporarily
	// windowOpen says that a credit window has been set at the broker, in a shared group. mustResendResize says that
	// the broker temporarily refused the latest resize.
	windowOpen, mustResendResize bool
}

// pendingCredit is a CREDIT in flight.
type pendingCredit struct {
	count, bytes int
	mode         protocol.CreditMode
}

func (a *creditAccount) init(mu *sync.Mutex, sub *subscription, opts *ConsumerOptions) {
	*a = creditAccount{sub: sub, opts: opts, windowCount: opts.CreditCount, windowBytes: opts.CreditBytes}
	a.creditReturnTimer = newLockingTimer(mu, func() {
		a.timerArmed = false
		if sub.connected && a.owedCount > 0 {
			a.returnCreditSoon()
		}
	})
}

// reset starts a full window for a new subscription, with no credit owed. In a shared group the window starts empty.
func (a *creditAccount) reset() {
	a.toleratedExcessCount, a.toleratedExcessBytes, a.inflight = 0, 0, container.Deque[pendingCredit]{}
	a.mustResendResize, a.pullInFlight = false, false
	if a.gateway != nil {
		a.windowCount = a.opts.CreditCount
	}
	if a.slotAccount != nil {
		a.windowCount, a.windowOpen = 0, false
		a.toleratedExcessCount = 2 * a.opts.SharedCreditCount // sent before the broker sees a smaller window
	}
	a.resetToFullWindow()
}

// startDemandSizedWindow is called after reset if a gateway sizes the window by demand. count and bytes are the window
// that was sent in the SUB.
func (a *creditAccount) startDemandSizedWindow(count, bytes int) {
	a.windowCount, a.windowBytes, a.toleratedExcessCount = count, bytes, 2*a.opts.CreditCount+protocol.MaxBatchCount
	a.resetToFullWindow()
	a.returnOwedCredit()
}

// fitWindowToSlots makes the window in a shared group match the free slots, and reports whether credit is to be
// returned.
func (a *creditAccount) fitWindowToSlots() bool {
	if a.resumption.pendingResumeCount > 0 {
		return false
	}
	count := max(a.slotAccount.creditWindow()-len(a.resumption.carriedOver), 0)
	switch {
	case !a.windowOpen && count > 0:
		a.windowOpen, a.windowCount = true, count
		a.resetToFullWindow()
		a.sendWindow()
	case !a.windowOpen:
	case count != a.windowCount || a.mustResendResize:
		a.resizeWindow(count)
	}
	return count > 0
}

func (a *creditAccount) resetToFullWindow() {
	a.remainingCount, a.remainingBytes = a.windowCount, a.windowBytes
	a.owedCount, a.owedBytes = 0, 0
	a.isWithholding, a.mustResendWindow, a.creditReturnDue = false, false, false
}

// hasWideWindow reports whether the window is larger than the default. The member then delays ACKs to gain throughput.
func (a *creditAccount) hasWideWindow() bool { return a.windowCount > defaultCreditCount }

// choosePace returns how soon to send the ACK and return the credit of count messages of part. A count above 1 means a
// stored batch that is handled as a unit.
func (a *creditAccount) choosePace(part *assignedPartition, count int) creditPace {
	switch {
	case a.prefetcher != nil && len(a.prefetcher.referrals) > 0:
		return pacePrefetch
	case count > 1:
		return paceWholeBatch
	case a.hasBacklog(part):
		return paceBacklog
	}
	return paceSingleMessage
}

// hasBacklog reports whether the credit window is larger than the default and more messages of a partition wait for its
// worker.
func (a *creditAccount) hasBacklog(part *assignedPartition) bool {
	return a.hasWideWindow() && a.slotAccount == nil && len(part.lanes) == 1 && part.lanes[0].queue.Len() > 0
}

// spend deducts received messages from the remaining credit. It fails if the broker has exceeded the window, so that
// the consumer's memory stays bounded. The broker may exceed the byte limit by one message. In a large window it may
// also exceed the message limit by one batch.
func (a *creditAccount) spend(count, bytes int) error {
	a.remainingCount -= count
	a.remainingBytes -= bytes
	overdraft := 0
	if !a.opts.Pull && a.windowCount >= protocol.MinOverdraftWindow {
		overdraft = protocol.MaxBatchCount
	}
	if a.remainingCount < -a.toleratedExcessCount-overdraft ||
		a.remainingBytes < -a.toleratedExcessBytes-largestMessageBytes {
		return fmt.Errorf("client: the broker exceeded the credit window of %d messages, %d bytes",
			a.windowCount, a.windowBytes)
	}
	return nil
}

// addOwed records that the credit of ended deliveries is owed to the broker. It returns the credit if a threshold of
// pace p is reached, and otherwise starts the timer.
func (a *creditAccount) addOwed(count, bytes int, p creditPace) {
	a.owedCount += count
	a.owedBytes += bytes
	switch {
	case a.slotAccount != nil, a.gateway != nil, 2*a.owedCount >= a.windowCount, 2*a.owedBytes >= a.windowBytes,
		p == paceSingleMessage && a.owedCount >= creditReturnMessages,
		(p == paceSingleMessage || p == paceBacklog) && a.owedBytes >= creditReturnBytes,
		(p == paceBacklog || p == paceWholeBatch) && (4*a.owedCount >= a.windowCount || 4*a.owedBytes >= a.windowBytes):
		a.returnCreditSoon()
	case !a.timerArmed:
		a.timerArmed = true
		a.creditReturnTimer.Reset(creditReturnDelay)
	}
}

// onIdle is called when the consumer has finished all the stored batches that it has received, and normally returns the
// owed credit at once. However, a consumer that is faster than its connection is idle after every frame, and an ACK for
// each frame would cost the broker a disk flush. So if large batches arrive in quick succession, their credit waits for
// the thresholds of addOwed.
func (a *creditAccount) onIdle() {
	now := time.Now()
	if a.owedBytes < backlogMinOwedBytes || now.Sub(a.idleAt) >= backlogMaxIdleGap {
		a.returnCreditSoon()
	}
	a.idleAt = now
}

// returnCreditSoon makes the connection's writer call returnOwedCredit once it is free. Sending a CREDIT right now
// would also send the buffered ACKs, although more could still be merged with them. In the leaderless mode, the
// credit is returned at once.
func (a *creditAccount) returnCreditSoon() {
	a.creditReturnDue = !a.sub.acks.isLeaderless
	if a.creditReturnDue {
		a.sub.outbox.RequestFill()
	} else {
		a.returnOwedCredit()
	}
}

// returnWithheldCredit returns the credit that returnOwedCredit withheld, once enough responses have arrived.
func (a *creditAccount) returnWithheldCredit() {
	if a.isWithholding && a.sub.acks.inflight.Len() <= maxAcksInFlight/2 {
		a.returnOwedCredit()
	}
}

// returnOwedCredit returns the owed credit to the broker. It withholds the credit in two cases, in which more messages
// would only add to the pending ACKs. One is while a whole window of ACKs is being retried. The other begins when
// maxAcksInFlight ACKs are in flight, and ends when half of them have responses.
func (a *creditAccount) returnOwedCredit() {
	a.creditReturnDue = false
	if a.gateway.controlsCreditWindow() {
		if count := a.gateway.creditWindow(); count != a.windowCount {
			a.resizeWindow(count)
		}
	}
	if (a.slotAccount != nil && !a.fitWindowToSlots()) || a.sub.acks.retryingMessageCount >= a.windowCount {
		return
	}
	limit := maxAcksInFlight
	if a.isWithholding {
		limit = maxAcksInFlight/2 + 1
	}
	a.isWithholding = a.sub.acks.inflight.Len() >= limit
	if a.isWithholding {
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
	a.sendPullIfNeeded()
}

// widenWindow raises the window to runBatchCreditCount messages, for RunBatch.
func (a *creditAccount) widenWindow() {
	if a.windowCount != runBatchCreditCount {
		a.resizeWindow(runBatchCreditCount)
	}
}

// resizeWindow changes the window's message count. Messages that are delivered but not yet credited still count against
// the new window.
func (a *creditAccount) resizeWindow(count int) {
	a.remainingCount, a.windowCount, a.mustResendResize = a.remainingCount+count-a.windowCount, count, false
	a.send(&protocol.Credit{Mode: protocol.CreditResize, Count: uint16(count)})
}

// replaceWindow sets a new, larger window with full credit. The broker may already have sent a whole window of the
// previous size, so spend tolerates that amount in addition to the new window.
func (a *creditAccount) replaceWindow(count, bytes int) {
	a.toleratedExcessCount, a.toleratedExcessBytes =
		a.toleratedExcessCount+a.windowCount, a.toleratedExcessBytes+a.windowBytes
	a.windowCount, a.windowBytes = count, bytes
	a.resetToFullWindow()
	for i := range a.inflight.Len() {
		// The new window includes this credit, so it is not owed again if the broker refuses the CREDIT.
		*a.inflight.At(i) = pendingCredit{mode: a.inflight.At(i).mode}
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
		a.mustResendWindow = true
	case c.mode == protocol.CreditResize:
		a.mustResendResize = true
	default:
		a.owedCount, a.owedBytes = a.owedCount+c.count, a.owedBytes+c.bytes
		a.remainingCount, a.remainingBytes = a.remainingCount-c.count, a.remainingBytes-c.bytes
	}
}

// onTick repeats refused changes of the window, and returns the credit that is owed.
func (a *creditAccount) onTick() {
	if a.mustResendWindow {
		a.mustResendWindow = false
		a.sendWindow()
	}
	if a.mustResendResize && a.slotAccount == nil { // in a shared group, fitWindowToSlots does this
		a.resizeWindow(a.windowCount)
	}
	a.returnOwedCredit()
}

func (a *creditAccount) sendWindow() {
	a.send(&protocol.Credit{Mode: protocol.CreditSet, Count: uint16(a.windowCount), Bytes: uint32(a.windowBytes)})
}

func (a *creditAccount) send(m *protocol.Credit) {
	if a.sub.leaveSent {
		return
	}
	a.inflight.Push(pendingCredit{int(m.Count), int(m.Bytes), m.Mode})
	m.SubscriptionID, m.MembershipEpoch = a.sub.id, a.sub.membershipEpoch
	a.sub.send(m.AppendFrame)
}

// pullWaitMs is how long the broker may wait for a message before it responds to a PULL with none. Any other request on
// the connection ends the wait.
const pullWaitMs = 1000

// sendPullIfNeeded requests messages if ConsumerOptions.Pull is set and credit remains. At most one PULL is in flight.
// Its response, an assignment and returned credit each trigger the next one, and so does every tick as a fallback.
func (a *creditAccount) sendPullIfNeeded() {
	if !a.opts.Pull || !a.sub.connected || a.sub.closing || a.pullInFlight ||
		a.remainingCount <= 0 || a.remainingBytes <= 0 {
		return
	}
	a.pullInFlight = true
	// A PULL that lists no ownership epochs applies to all partitions that the member owns.
	m := protocol.Pull{SubscriptionID: a.sub.id, MemberID: a.sub.memberID, MembershipEpoch: a.sub.membershipEpoch,
		AssignmentEpoch: a.sub.assignmentEpoch, MaxMsgs: uint16(min(a.remainingCount, math.MaxUint16)),
		MaxBytes: uint32(min(a.remainingBytes, math.MaxUint32)), WaitMs: pullWaitMs, MinBytes: 1}
	a.sub.send(m.AppendFrame)
}

// fillOutbox sends the buffered ACKs, and the credit if returnCreditSoon asked for that. The outbox's writer calls it.
func (a *creditAccount) fillOutbox() {
	a.sub.acks.sendBuffered()
	if a.creditReturnDue {
		a.returnOwedCredit()
	}
}
