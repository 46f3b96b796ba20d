package port

import "github.com/mortarmq/mortarmq/protocol"

// Inboxes is where a Router delivers. Any goroutine may call its methods. Those that take a batch take ownership of
// it, and report runInline as Submit does.
type Inboxes interface {
	// Detouring reports whether the coordinator's inbox holds a barrier: an event that the loops must not overtake.
	Detouring() bool
	ToLoop(journal int, b *Batch) (runInline bool)
	ToCoordinator(b *Batch, barrier bool) (runInline bool)
}

// Router sorts the requests of one event loop into a batch for each inbox, and copies each payload once. It belongs to
// one goroutine.
//
// Requests for a delivery loop normally go straight to it. Two rules keep the order that a single inbox would give:
//
//   - The coordinator does not overtake the loops. Before it touches delivery it pauses them, which handles what they
//     have queued. Submit therefore serves the loops first.
//   - The loops do not overtake the coordinator. While its inbox or this router holds a barrier, such as a
//     CONTROL_ACK, their requests take a detour through that inbox, where they are a barrier in turn.
type Router struct {
	layout           Layout
	inboxes          Inboxes
	loopBatches      []*Batch // by journal
	coordinatorBatch *Batch
	hasBarrier       bool // coordinatorBatch is a barrier
	// requests and bytes count what was added since the last Submit.
	requests, bytes int
}

// NewRouter returns an empty router.
func NewRouter(layout Layout, inboxes Inboxes) *Router {
	return &Router{layout: layout, inboxes: inboxes, loopBatches: make([]*Batch, layout.Journals)}
}

// Add takes a request and copies its payload.
func (x *Router) Add(c Client, req uint64, op protocol.Op, payload []byte) {
	to := &x.coordinatorBatch
	switch r := &routes[op]; {
	case x.checkBarrier():
	case r.owner == Loop:
		to = &x.loopBatches[x.layout.LoopOf(c, op, payload)]
	default:
		x.hasBarrier = r.mayBeOvertaken == nil || !r.mayBeOvertaken(payload)
	}
	x.batchForRequest(to).Add(c, req, op, payload)
	x.bytes += len(payload)
}

// AddRead takes a read.
func (x *Router) AddRead(r Read) {
	to := &x.coordinatorBatch
	if !x.checkBarrier() {
		to = &x.loopBatches[x.layout.Place(uint16(r.Fetch.TopicID), r.Fetch.Partition)]
	}
	b := x.batchForRequest(to)
	b.Reads = append(b.Reads, r)
}

// checkBarrier updates hasBarrier from the coordinator's inbox and returns it. It runs for every request, because a
// request must follow each barrier that was queued before it arrived.
func (x *Router) checkBarrier() bool {
	x.hasBarrier = x.hasBarrier || x.inboxes.Detouring()
	return x.hasBarrier
}

// batchForRequest counts a request and returns its batch.
func (x *Router) batchForRequest(slot **Batch) *Batch {
	x.requests++
	if *slot == nil {
		*slot = GetBatch()
	}
	return *slot
}

// Pending returns how many requests, and how many payload bytes, wait for Submit.
func (x *Router) Pending() (requests, bytes int) { return x.requests, x.bytes }

// Submit queues the batches. If runInline is true, the owner of a small one was not woken, and the caller must call
// Coordinator.Lend soon.
func (x *Router) Submit() (runInline bool) {
	if x.requests == 0 {
		return false
	}
	for journal, b := range x.loopBatches {
		if b != nil {
			x.loopBatches[journal] = nil
			runInline = x.inboxes.ToLoop(journal, b) || runInline
		}
	}
	b, barrier := x.coordinatorBatch, x.hasBarrier
	x.coordinatorBatch, x.hasBarrier, x.requests, x.bytes = nil, false, 0, 0
	return (b != nil && x.inboxes.ToCoordinator(b, barrier)) || runInline
}
