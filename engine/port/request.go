package port

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// MaxQueuedRequests and MaxQueuedBytes bound one inbox. Further requests are refused with
	// protocol.CodeBackpressure.
	MaxQueuedRequests = 1 << 16
	MaxQueuedBytes    = 64 << 20
	// maxInlineRequests and maxInlineBytes bound a batch that may be handled on its submitter's thread.
	maxInlineRequests = 32
	maxInlineBytes    = 8 << 10
	// maxInlineReads is higher, because the submitter of reads has nothing else to do until they are finished.
	maxInlineReads = 256
	// maxPooledBatchBytes is the largest buffer that a pooled batch may have, so that the pool does not retain the
	// memory of a huge frame.
	maxPooledBatchBytes = 1 << 20
)

// These error texts are sent by several parts of the engine.
const (
	ShuttingDownText = "the broker is shutting down: reconnect and send again"
	NotLeaderText    = "this node does not lead the cluster"
)

// Request is one request of a client.
type Request struct {
	Client Client
	// Req identifies the request in Client.Complete.
	Req uint64
	Op  protocol.Op
	// Off and Len locate the payload in the batch's Data.
	Off, Len uint32
	// ReadAt is when a PUB_ONCE was read from its connection. It is 0 for other requests.
	ReadAt time.Duration
}

// Read is a FETCH that is passed in and returned as values instead of frames. Fetch.Incarnation must be known.
type Read struct {
	Fetch protocol.Fetch
	Sink  logread.Sink
}

// Batch carries the requests of one socket read to one inbox, so that they share one lock acquisition and one wake-up.
type Batch struct {
	Requests []Request
	Data     []byte
	// Reads are fetches by callers inside the broker, which pass values instead of frames.
	Reads []Read
}

var batchPool = sync.Pool{New: func() any { return new(Batch) }}

// GetBatch returns an empty batch from the pool.
func GetBatch() *Batch { return batchPool.Get().(*Batch) }

// RecycleBatch returns a batch to the pool. The caller must not use it afterwards.
func RecycleBatch(b *Batch) {
	clear(b.Requests) // the pool must not keep clients alive
	clear(b.Reads)
	b.Requests, b.Data, b.Reads = b.Requests[:0], b.Data[:0], b.Reads[:0]
	if cap(b.Data) <= maxPooledBatchBytes {
		batchPool.Put(b)
	}
}

// Add appends a request and copies its payload.
func (b *Batch) Add(c Client, req uint64, op protocol.Op, payload []byte) {
	r := Request{Client: c, Req: req, Op: op, Off: uint32(len(b.Data)), Len: uint32(len(payload))}
	b.Requests, b.Data = append(b.Requests, r), append(b.Data, payload...)
}

// Payload returns the payload of one of the batch's requests. It is valid until RecycleBatch.
func (b *Batch) Payload(r *Request) []byte { return b.Data[r.Off : r.Off+r.Len : r.Off+r.Len] }

// isSmall reports whether b may be handled on its submitter's thread.
func (b *Batch) isSmall() bool {
	return len(b.Requests) <= maxInlineRequests && len(b.Data) <= maxInlineBytes && len(b.Reads) <= maxInlineReads
}

// Queue is the part of an mpsc.Queue that Submit needs.
type Queue[E any] interface {
	Push(E) (open bool)
	Offer(E) (open, asleep bool)
}

// Submit queues event, which carries b. If the inbox is full or closed, it refuses b's requests instead. If mayInline
// is set and the batch is small, Submit does not wake the inbox's sleeping loop, and returns runInline as true. The
// caller must then soon wake that loop, or run the loop's turn on its own thread.
func Submit[E any](inbox Queue[E], load *InboxLoad, event E, b *Batch, mayInline bool) (queued, runInline bool) {
	code, text := protocol.CodeReadOnlyDegraded, ShuttingDownText
	switch n, size := load.requestCount.Add(int64(len(b.Requests))), load.payloadBytes.Add(int64(len(b.Data))); {
	case len(b.Requests) > 0 && (n > MaxQueuedRequests || size > MaxQueuedBytes):
		code, text = protocol.CodeBackpressure, ""
	case mayInline && b.isSmall():
		queued, runInline = inbox.Offer(event)
	default:
		queued = inbox.Push(event)
	}
	if !queued {
		refuseBatch(b, code, text)
		load.ReleaseBatch(b)
	}
	return queued, runInline
}

func refuseBatch(b *Batch, code protocol.ErrorCode, text string) {
	var frame []byte
	for _, r := range b.Requests {
		frame = protocol.AppendErr(frame[:0], code, r.Op, text)
		r.Client.Complete(r.Req, frame)
		r.Client.Flush()
	}
	for _, r := range b.Reads {
		r.Sink.Fail(0, code, text)
	}
}

// InboxLoad counts the client requests in one inbox, and their bytes. It does not count the inbox's other events, nor
// a Batch's Reads, which their senders limit.
type InboxLoad struct{ requestCount, payloadBytes atomic.Int64 }

// ReleaseBatch subtracts a submitted batch from the load and returns it to the pool.
func (x *InboxLoad) ReleaseBatch(b *Batch) {
	x.requestCount.Add(-int64(len(b.Requests)))
	x.payloadBytes.Add(-int64(len(b.Data)))
	RecycleBatch(b)
}
