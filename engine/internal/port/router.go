package port

import "github.com/mortarmq/mortarmq/protocol"

// Inboxes is where a Router delivers. Any goroutine may call its methods. Those that take a batch take ownership of
// it, and report runInline as Submit does.
type Inboxes interface {
	// Detouring reports whether the coordinator's inbox holds a barrier: an event that the loops must not overtake.
	Detouring() bool
	ToLoop(journal int, b *Batch) (lend bool)
	ToCoordinator(b *Batch, barrier bool) (lend bool)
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
	layout  Layout
	inboxes Inboxes
	loops   []*Batch // by journal
	control *Batch
	barrier bool // control is one
	// requests and bytes count what was added since the last Submit.
	requests, bytes int
}

// NewRouter returns an empty router.
func NewRouter(layout Layout, inboxes Inboxes) *Router {
	return &Router{layout: layout, inboxes: inboxes, loops: make([]*Batch, layout.Journals)}
}

// Add takes a request and copies its payload.
func (x *Router) Add(c Client, req uint64, op protocol.Op, payload []byte) {
	to := &x.control
	switch r := &routes[op]; {
	case x.detouring():
	case r.owner == Loop:
		to = &x.loops[x.layout.LoopOf(c, op, payload)]
	default:
		x.barrier = r.passive == nil || !r.passive(payload)
	}
	x.batch(to).Add(c, req, op, payload)
	x.bytes += len(payload)
}

// AddRead takes a read.
func (x *Router) AddRead(r Read) {
	to := &x.control
	if !x.detouring() {
		to = &x.loops[x.layout.Place(uint16(r.Fetch.TopicID), r.Fetch.Partition)]
	}
	b := x.batch(to)
	b.Reads = append(b.Reads, r)
}

// detouring asks for every request, because a request must follow each barrier that was queued before it arrived.
func (x *Router) detouring() bool {
	x.barrier = x.barrier || x.inboxes.Detouring()
	return x.barrier
}

// batch counts a request and returns its batch.
func (x *Router) batch(slot **Batch) *Batch {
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
	for journal, b := range x.loops {
		if b != nil {
			x.loops[journal] = nil
			runInline = x.inboxes.ToLoop(journal, b) || runInline
		}
	}
	b, barrier := x.control, x.barrier
	x.control, x.barrier, x.requests, x.bytes = nil, false, 0, 0
	return b != nil && x.inboxes.ToCoordinator(b, barrier) || runInline
}
