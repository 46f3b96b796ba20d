package delivery

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxWaitingPulls is how many PULLs of a subscription may wait at once. Another is refused with CodeMaxWaitingPulls.
const maxWaitingPulls = 2

// consumer is the delivery state of one subscription. OpenSub creates it.
type consumer struct {
	sub       *Subscription // nil once the subscription is closed
	topic     uint16
	group     *groupDelivery
	readerSet *readerSet // the readers that its member may own
	workQueue *workQueue // nil unless the group is a work queue, whose members own no partitions
	waitEntry waitListEntry
	// letterGrants is nil unless some dead letters may be hidden from the consumer; see letterGrantsOf.
	letterGrants logread.Grants
	// reportedLeaseTime is the lease time that was last sent to the client in a LEASE frame.
	reportedLeaseTime time.Duration
	isProxy           bool // a copy of sub.IsProxy that any loop may read without holding mu
	// heldLeaseCount counts the consumer's leases. A lease that has ended is still counted until its loop calls
	// subtractEndedLeases.
	heldLeaseCount atomic.Int32
	responseOrder  responseOrder
	// suspectScheduler decides when suspect messages are sent. The members of a work queue share one scheduler, and any
	// other consumer has its own.
	suspectScheduler *suspectScheduler
	suspectPeriod    suspectPeriod

	// mu guards the fields below. It also guards the fields of groupReader that link this consumer's readers into
	// readyReaders and creditWaiters.
	mu     sync.Mutex
	credit credit
	// readers are the readers of the partitions that the consumer owns. Among them, readyReaders may have something to
	// deliver, and creditWaiters have a next message that is larger than the available credit.
	readers       []*groupReader
	readyReaders  readyList
	creditWaiters creditWaitHeap
	// starvedReader is the reader that has waited longest for credit, among those whose next message fits the credit
	// window. bytesSentAheadOfStarved counts what the other readers have sent since it was chosen. When they have sent
	// maxWindowsAheadOfStarved credit windows, they stop until starvedReader has sent its message; see
	// updateStarvedReader. lastCreditWaitOrder numbers the readers in the order in which they began to wait.
	starvedReader            *groupReader
	bytesSentAheadOfStarved  uint64
	maxWindowsAheadOfStarved uint64
	lastCreditWaitOrder      uint64
	hasCreditReserveTimer    bool // the consumer is in Loop.creditReserveTimers
	// reservingCreditSince is when the other readers began to wait for starvedReader, or 0. lastCreditRequestAt is the
	// time of the latest CREDIT.
	reservingCreditSince, lastCreditRequestAt time.Duration
	faultyReaderCount                         int                           // how many of its readers cannot read
	loadingReaderCount                        int                           // how many of its readers wait for the disk
	waitingPulls                              [maxWaitingPulls]*waitingPull // the waiting PULLs, oldest first
	pullSlots                                 [maxWaitingPulls]waitingPull  // waitingPulls points into this array
	// it is in a loop's sendQueue, or on its way there
	inSendQueue bool
	// congested is set while the connection has too much unsent data. It is cleared when the connection becomes
	// writable, or when a PULL has to end.
	congested bool
	// holdsSuspect is set while the consumer holds a suspect message and gets no other; see refreshHoldsSuspect.
	holdsSuspect          bool
	lastMessageWasSuspect bool  // its latest message was a suspect
	hasSilenceTimer       bool  // it is in Loop.workQueueTimers
	loopWithSuspect       *Loop // if set, the loop that has a suspect message for this consumer
}

// acceptsMessages reports whether the subscription is open, not congested, and either streaming or waiting in a PULL.
func (con *consumer) acceptsMessages() bool {
	return con.sub != nil && !con.congested && (con.sub.PushesWithoutPull || con.waitingPulls[0] != nil)
}

// nextReaderToServe returns the reader to serve next. That is normally the first ready reader. If none is ready, and
// every waiting message is larger than the whole credit window, it is the first reader that waits for credit. Otherwise
// it is nil.
func (con *consumer) nextReaderToServe() *groupReader {
	if con.readyReaders.length == 0 && len(con.creditWaiters) > 0 &&
		con.creditWaiters[0].neededBytes > con.credit.windowBytes {
		return con.creditWaiters[0]
	}
	return con.readyReaders.head
}

// waitingPull is a PULL request that waits for its response.
type waitingPull struct {
	con       *consumer
	requestID uint64
	maxMsgs   uint32 // 0 means that only credit limits the count
	// maxBytes, minBytes and sentBytes count keys and values. A maxBytes of 0 means that only credit limits the size.
	maxBytes, minBytes, sentBytes uint64
	sentMsgs                      uint32
	deadline                      time.Duration // the monotonic time at which the PULL stops waiting
	// diskDeadline replaces deadline if the PULL has no message by then and a disk read is in progress.
	diskDeadline   time.Duration
	deadlinePassed bool
	// extendedForDiskRead is set once diskDeadline applies. The PULL then ends as soon as it has a message.
	extendedForDiskRead bool
	interrupted         bool        // a later request has arrived, so the PULL stops waiting
	heapIndex           int         // the PULL's index in timers.heap, plus 1
	timers              *pullTimers // nil unless the PULL is waiting for its deadline
}

// credit is what a subscription may still receive. Each message reduces it, and only CREDIT raises it, never above the
// window. A batch may exceed the available credit. The excess is debt, which is repaid first when credit is returned.
type credit struct {
	windowMessages, availableMessages uint32
	windowBytes, availableBytes       uint64
	debt                              creditAmount
	windowResetCount                  uint64 // the number of CREDIT SETs so far
}

// maxCreditBytes bounds the window in bytes.
const maxCreditBytes = 64 << 20

// newCredit returns a window that is fully available.
func newCredit(count uint32, bytes uint64) credit {
	return credit{windowMessages: count, availableMessages: count, windowBytes: bytes, availableBytes: bytes}
}

// resetWindow replaces the credit window, forgives any debt and makes the whole window available.
func (k *credit) resetWindow(count uint16, bytes uint32) (grantedCount uint16, grantedBytes uint32) {
	k.windowMessages, k.windowBytes = uint32(count), min(uint64(bytes), maxCreditBytes)
	k.availableMessages, k.availableBytes = k.windowMessages, k.windowBytes
	k.debt = creditAmount{}
	k.windowResetCount++
	return count, uint32(k.windowBytes)
}

// giveBack gives credit back, up to the window, and returns how much of it was accepted.
func (k *credit) giveBack(count uint16, bytes uint32) (grantedCount uint16, grantedBytes uint32) {
	n := min(uint32(count), k.windowMessages-k.availableMessages+k.debt.count)
	b := min(uint64(bytes), k.windowBytes-k.availableBytes+k.debt.bytes)
	k.availableMessages += n
	k.availableBytes += b
	k.charge(creditAmount{})
	return uint16(n), uint32(b)
}

// resize changes how many messages the window allows. Messages whose credit has not been returned still count against
// the new window, and any excess becomes debt.
func (k *credit) resize(count uint16) {
	outstanding := k.windowMessages - k.availableMessages + k.debt.count
	k.windowMessages, k.availableMessages, k.debt.count = uint32(count), uint32(count), 0
	k.charge(creditAmount{count: outstanding})
}

// charge deducts cost and any earlier debt from the credit. What the credit does not cover becomes debt.
func (k *credit) charge(cost creditAmount) {
	owed := creditAmount{k.debt.count + cost.count, k.debt.bytes + cost.bytes}
	paid := creditAmount{min(owed.count, k.availableMessages), min(owed.bytes, k.availableBytes)}
	k.availableMessages, k.availableBytes = k.availableMessages-paid.count, k.availableBytes-paid.bytes
	k.debt = creditAmount{owed.count - paid.count, owed.bytes - paid.bytes}
}

// toCreditResult builds the response to a CREDIT request from the granted amounts and the current credit.
func (k *credit) toCreditResult(grantedCount uint16, grantedBytes uint32) protocol.CreditResult {
	return protocol.CreditResult{
		GrantedCount: grantedCount, GrantedBytes: grantedBytes,
		OutstandingCount: uint16(k.windowMessages - k.availableMessages),
		OutstandingBytes: uint32(k.windowBytes - k.availableBytes),
		CreditEpoch:      k.windowResetCount,
	}
}

func (p *waitingPull) Before(o *waitingPull) bool { return p.deadline < o.deadline }
func (p *waitingPull) Moved(place int)            { p.heapIndex = place }
