package delivery

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxWaitingPulls is how many PULLs of a subscription may be unanswered; one more gets 0x0027.
const maxWaitingPulls = 2

// consumer is the delivery's own state of one subscription; OpenSub creates it.
type consumer struct {
	sub   *Subscription // nil once it is closed
	group *groupDelivery
	set   *readerSet // those that its member may own
	pool  *pool      // nil unless the group is shared; the member then owns no partition
	seat  seat
	lease time.Duration // the last one that it was told
	proxy bool          // sub.Proxy, which other loops may read without the lock
	// held counts its leases. Those that ended count until the end of their loop's turn.
	held    atomic.Int32
	cadence cadence
	// suspects is its pool's, or else its own.
	suspects    *suspects
	suspectTurn suspectTurn

	// mu guards the rest, and the fields of its readers that say where they wait.
	mu     sync.Mutex
	credit credit
	// readers are the partitions it owns; ready are those of them that may have something to deliver, short those whose next
	// message is larger than the available credit.
	readers []*reader
	ready   readyList
	short   shortHeap
	// hungry is the reader that has waited longest in short for a message that fits the window; passed are the bytes that others got
	// since, and once they have got so many windows as given up says they wait, see saves. shorts counts those that began to wait.
	hungry  *reader
	passed  uint64
	windows uint64
	shorts  uint64
	saving  bool // in Loop.saving
	// savedAt is when the others began to wait, 0 if they don't; creditAt when credit came back last.
	savedAt, creditAt time.Duration
	faults            int                    // how many of readers have a fault
	awaited           int                    // how many of readers are awaited
	pulls             [maxWaitingPulls]*pull // the oldest first
	pullSlots         [maxWaitingPulls]pull  // their memory
	queued            bool                   // in a Loop.turn, or on its way there
	paused            bool                   // its connection has enough to send; Writable wakes it
	alone             bool                   // it holds a suspect; see isolated
	hadSuspect        bool                   // its latest message was a suspect
	nextLoop          *Loop                  // if set, the loop that has a suspect for it
}

// wants tells whether anything may be sent to it now.
func (con *consumer) wants() bool {
	return con.sub != nil && !con.paused && (con.sub.Stream || con.pulls[0] != nil)
}

// nextReader returns the partition to attend to next: the first ready one, or else one whose message exceeds the whole window.
func (con *consumer) nextReader() *reader {
	if con.ready.n == 0 && len(con.short) > 0 && con.short[0].need > con.credit.windowBytes {
		return con.short[0]
	}
	return con.ready.head
}

// pull is an unanswered PULL.
type pull struct {
	con     *consumer
	req     uint64
	maxMsgs uint32 // 0: no limit of its own
	// maxBytes, minBytes and bytes count keys and values; maxBytes 0: no limit of its own.
	maxBytes, minBytes, bytes uint64
	msgs                      uint32
	deadline                  time.Duration // when it stops waiting
	latest                    time.Duration // the same for one that has got nothing because a read from disk is under way
	expired                   bool
	overdue                   bool        // it waits until latest, for the first message only
	hurried                   bool        // another request arrived behind it: it is answered with what there is
	at                        int         // its place in timers + 1
	timers                    *pullTimers // nil unless it waits for its deadline
}

// credit is what a subscription may still receive (rule 5 of the protocol): it counts down with every MSG and rises only
// by CREDIT. It is never above the window. A batch may overdraw it; the debt is repaid first.
type credit struct {
	windowCount, count uint32
	windowBytes, bytes uint64
	debt               amount
	epoch              uint64 // SETs so far
}

// maxCreditBytes bounds the window in bytes.
const maxCreditBytes = 64 << 20

// newCredit is a window that is wholly available.
func newCredit(count uint32, bytes uint64) credit {
	return credit{windowCount: count, count: count, windowBytes: bytes, bytes: bytes}
}

// set defines the window and makes all of it available.
func (k *credit) set(count uint16, bytes uint32) (grantedCount uint16, grantedBytes uint32) {
	k.windowCount, k.windowBytes = uint32(count), min(uint64(bytes), maxCreditBytes)
	k.count, k.bytes = k.windowCount, k.windowBytes
	k.debt = amount{}
	k.epoch++
	return count, uint32(k.windowBytes)
}

// add returns credit, up to the window, and tells how much of it fitted.
func (k *credit) add(count uint16, bytes uint32) (grantedCount uint16, grantedBytes uint32) {
	n := min(uint32(count), k.windowCount-k.count+k.debt.count)
	b := min(uint64(bytes), k.windowBytes-k.bytes+k.debt.bytes)
	k.count += n
	k.bytes += b
	k.take(amount{})
	return uint16(n), uint32(b)
}

// resize changes the window's count and keeps what is outstanding. Whatever exceeds the new window becomes debt.
func (k *credit) resize(count uint16) {
	outstanding := k.windowCount - k.count + k.debt.count
	k.windowCount, k.count, k.debt.count = uint32(count), uint32(count), 0
	k.take(amount{count: outstanding})
}

// take pays for messages, and for earlier debt, as far as the credit goes.
func (k *credit) take(cost amount) {
	owed := amount{k.debt.count + cost.count, k.debt.bytes + cost.bytes}
	paid := amount{min(owed.count, k.count), min(owed.bytes, k.bytes)}
	k.count, k.bytes = k.count-paid.count, k.bytes-paid.bytes
	k.debt = amount{owed.count - paid.count, owed.bytes - paid.bytes}
}

// result describes the credit after a CREDIT.
func (k *credit) result(grantedCount uint16, grantedBytes uint32) protocol.CreditResult {
	return protocol.CreditResult{
		GrantedCount: grantedCount, GrantedBytes: grantedBytes,
		OutstandingCount: uint16(k.windowCount - k.count), OutstandingBytes: uint32(k.windowBytes - k.bytes),
		CreditEpoch: k.epoch,
	}
}

func (p *pull) Before(o *pull) bool { return p.deadline < o.deadline }
func (p *pull) Moved(place int)     { p.at = place }
