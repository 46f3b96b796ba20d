package delivery

import (
	"encoding/binary"
	"sync"

	"github.com/mortarmq/mortarmq/protocol"
)

// Bounds of a loop's requests.
const (
	// Beyond maxQueuedRequests or maxQueuedBytes in the inbox, requests are refused with 0x4001.
	maxQueuedRequests = 1 << 16
	maxQueuedBytes    = 64 << 20
	// lentRequests and lentBytes bound a batch that its submitter may handle with Lend.
	lentRequests = 32
	lentBytes    = 8 << 10
	// maxPooledBytes keeps a batch that once held a huge frame out of the pool.
	maxPooledBytes = 1 << 20
)

// Request is one request of a client.
type Request struct {
	Client Client
	Req    uint64
	Op     protocol.Op
	size   int // of its payload, in a requestBatch
}

// Handles reports whether requests with op belong to the loops.
func Handles(op protocol.Op) bool {
	return settles(op) || op == protocol.OpCredit || op == protocol.OpPull || op == protocol.OpFetch || op == protocol.OpQuery ||
		op == protocol.OpPrefetched || op == protocol.OpTxPrepare || op == protocol.OpTxEnd
}

// settles reports whether requests with op need a commit.
func settles(op protocol.Op) bool {
	return op == protocol.OpAck || op == protocol.OpNack || op == protocol.OpAckRanges
}

// Home returns the loop for a client's requests that name no partition. Any goroutine may call it.
func (s *Service) Home(c Client) *Loop { return s.loops[c.ID()%uint64(len(s.loops))] }

// route returns the loop of the partition that a request names. Validation is left to that loop.
func (s *Service) route(r *Request, payload []byte) *Loop {
	var topic, partition int // offsets in the payload; of the low half where the topic id has 32 bits
	switch r.Op {
	case protocol.OpAck, protocol.OpNack:
		topic, partition = 2, 4
	case protocol.OpAckRanges, protocol.OpPrefetched:
		topic, partition = 4, 6
	case protocol.OpFetch, protocol.OpQuery, protocol.OpTxPrepare, protocol.OpTxEnd:
		topic, partition = 2, 12
	default:
		return s.Home(r.Client)
	}
	if len(s.loops) == 1 || len(payload) < partition+2 {
		return s.loops[0]
	}
	return s.loopOf(binary.BigEndian.Uint16(payload[topic:]), binary.BigEndian.Uint16(payload[partition:]))
}

// requestBatch carries requests to one loop, with their payloads back to back.
type requestBatch struct {
	list []Request
	data []byte
}

var (
	requestBatches = sync.Pool{New: func() any { return new(requestBatch) }}
	routers        = sync.Pool{New: func() any { return new(Router) }}
)

func (b *requestBatch) recycle() {
	clear(b.list) // clients must not be kept alive
	b.list, b.data = b.list[:0], b.data[:0]
	if cap(b.data) <= maxPooledBytes {
		requestBatches.Put(b)
	}
}

// Router sorts requests into one batch for each loop.
type Router struct {
	s       *Service
	batches []*requestBatch // by journal
}

// Router returns an empty router, to be used until its Submit. Any goroutine may call it.
func (s *Service) Router() *Router {
	x := routers.Get().(*Router)
	if x.s = s; len(x.batches) != len(s.loops) {
		x.batches = make([]*requestBatch, len(s.loops))
	}
	return x
}

// Add takes a request for which Handles is true. payload is copied.
func (x *Router) Add(r Request, payload []byte) {
	journal := x.s.route(&r, payload).journal
	if x.batches[journal] == nil {
		x.batches[journal] = requestBatches.Get().(*requestBatch)
	}
	b := x.batches[journal]
	r.size = len(payload)
	b.list, b.data = append(b.list, r), append(b.data, payload...)
}

// Submit queues the requests. If it reports lend, a loop got a small batch and was left asleep: the caller calls Loop.Lend soon.
func (x *Router) Submit() (lend bool) {
	for journal, b := range x.batches {
		if b != nil {
			lend = x.s.loops[journal].submit(b) || lend
		}
	}
	clear(x.batches)
	x.s = nil
	routers.Put(x)
	return lend
}

func (d *Loop) submit(b *requestBatch) (lend bool) {
	ev, open := event{kind: evRequests, requests: b}, true
	switch n, size := d.queuedRequests.Add(int64(len(b.list))), d.queuedBytes.Add(int64(len(b.data))); {
	case n > maxQueuedRequests || size > maxQueuedBytes:
		d.refuseBatch(b, protocol.CodeBackpressure, "")
	case len(b.list) <= lentRequests && len(b.data) <= lentBytes:
		open, lend = d.inbox.Offer(ev)
	default:
		open = d.inbox.Push(ev)
	}
	if !open {
		d.refuseBatch(b, protocol.CodeReadOnlyDegraded, "the broker is shutting down: reconnect and send again")
	}
	return lend
}

// requests handles a batch from the inbox.
func (d *Loop) requests(b *requestBatch) {
	data := b.data
	for i := range b.list {
		r := &b.list[i]
		if payload := data[:r.size:r.size]; d.s.state.serving() || IsRead(r.Op, payload) {
			d.request(r, payload)
		} else {
			d.answerErr(r.Client, r.Req, r.Op, protocol.CodeStaleLeaderEpoch, "this node does not lead the cluster")
		}
		data = data[r.size:]
	}
	d.retire(b)
}

// refuseBatch responds to every request of a batch with an error, on any goroutine.
func (d *Loop) refuseBatch(b *requestBatch, code protocol.ErrorCode, text string) {
	var frame []byte
	for _, r := range b.list {
		frame = protocol.AppendErr(frame[:0], code, r.Op, text)
		r.Client.Complete(r.Req, frame)
		r.Client.Flush()
	}
	d.retire(b)
}

func (d *Loop) retire(b *requestBatch) {
	d.queuedRequests.Add(-int64(len(b.list)))
	d.queuedBytes.Add(-int64(len(b.data)))
	b.recycle()
}
