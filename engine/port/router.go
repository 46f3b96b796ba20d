package port

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Inboxes gives a Router access to the inboxes of the coordinator and the delivery loops. Any goroutine may call its
// methods. The methods that take a batch take ownership of it. They return runInline as true if they left the recipient
// asleep; see Submit.
type Inboxes interface {
	// HoldsBarrier reports whether the coordinator's inbox holds a barrier: an event that the loops must not overtake.
	HoldsBarrier() bool
	ToLoop(journal int, b *Batch) (runInline bool)
	ToCoordinator(b *Batch, barrier bool) (runInline bool)
}

// Router sorts the requests of one event loop into a batch for each inbox, and copies each payload once. It belongs to
// one goroutine.
//
// Requests for a delivery loop normally go straight to it. Two rules keep the order that a single inbox would give:
//
//   - The coordinator does not overtake the loops. Before it changes their state it pauses them, and pausing makes them
//     handle their queued requests. Submit therefore queues the loops' batches first.
//   - The loops do not overtake the coordinator. A barrier is a request that must not be overtaken, such as a
//     CONTROL_ACK. While the coordinator's inbox or this router holds one, the loops' requests go through the
//     coordinator's inbox, and count as barriers too.
type Router struct {
	layout           LoopLayout
	inboxes          Inboxes
	loopBatches      []*Batch // by journal
	coordinatorBatch *Batch
	hasBarrier       bool // later requests must not overtake coordinatorBatch
	// pendingRequestCount and pendingBytes count what was added since the last Submit.
	pendingRequestCount, pendingBytes int
}

// NewRouter returns an empty router.
func NewRouter(layout LoopLayout, inboxes Inboxes) *Router {
	return &Router{layout: layout, inboxes: inboxes, loopBatches: make([]*Batch, layout.JournalCount)}
}

// Add puts a request into the batch for its inbox, and copies its payload.
func (x *Router) Add(c Client, req uint64, op protocol.Op, payload []byte) {
	x.AddTimed(c, req, op, payload, 0)
}

// AddTimed is like Add, and sets the request's ReadAt.
func (x *Router) AddTimed(c Client, req uint64, op protocol.Op, payload []byte, readAt time.Duration) {
	to := &x.coordinatorBatch
	switch r := &dispatchRulesByOp[op]; {
	case x.refreshBarrier():
	case r.owner == OwnerLoop:
		to = &x.loopBatches[x.layout.LoopOf(c, op, payload)]
	default:
		x.hasBarrier = r.mayBeOvertaken == nil || !r.mayBeOvertaken(payload)
	}
	b := x.batchForRequest(to)
	b.Add(c, req, op, payload)
	b.Requests[len(b.Requests)-1].ReadAt = readAt
	x.pendingBytes += len(payload)
}

// AddRead puts a read into the batch for its partition's delivery loop, or for the coordinator if a barrier is pending.
func (x *Router) AddRead(r Read) {
	to := &x.coordinatorBatch
	if !x.refreshBarrier() {
		to = &x.loopBatches[x.layout.JournalOf(uint16(r.Fetch.TopicID), r.Fetch.Partition)]
	}
	b := x.batchForRequest(to)
	b.Reads = append(b.Reads, r)
}

// refreshBarrier updates hasBarrier from the coordinator's inbox and returns it. It runs for every request, because a
// request must follow each barrier that was queued before it arrived.
func (x *Router) refreshBarrier() bool {
	x.hasBarrier = x.hasBarrier || x.inboxes.HoldsBarrier()
	return x.hasBarrier
}

// batchForRequest counts one more pending request, and returns the batch in slot. It fills an empty slot from the pool.
func (x *Router) batchForRequest(slot **Batch) *Batch {
	x.pendingRequestCount++
	if *slot == nil {
		*slot = GetBatch()
	}
	return *slot
}

// Pending returns how many requests, and how many payload bytes, wait for Submit.
func (x *Router) Pending() (requests, bytes int) { return x.pendingRequestCount, x.pendingBytes }

// Submit passes the batches to their inboxes. If runInline is true, the recipient of a small batch was not woken, and
// the caller must soon call Coordinator.Lend, which runs the recipient's turn inline.
func (x *Router) Submit() (runInline bool) {
	if x.pendingRequestCount == 0 {
		return false
	}
	for journal, b := range x.loopBatches {
		if b != nil {
			x.loopBatches[journal] = nil
			runInline = x.inboxes.ToLoop(journal, b) || runInline
		}
	}
	b, barrier := x.coordinatorBatch, x.hasBarrier
	x.coordinatorBatch, x.hasBarrier, x.pendingRequestCount, x.pendingBytes = nil, false, 0, 0
	return (b != nil && x.inboxes.ToCoordinator(b, barrier)) || runInline
}
