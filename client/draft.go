package client

import (
	"bytes"
	"sync"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// These constants limit the batches that a Producer forms. A message that exceeds the size limit is sent alone.
const (
	maxDraftMessages = 1024
	// maxDraftBytes lets a frame fit in one of the outbox's reusable chunks.
	maxDraftBytes             = link.ChunkSize - protocol.PubBatchHeaderLen - protocol.PubDueLen
	maxCompressibleDraftBytes = 128 << 10 // before compression
)

// resultTarget is the future, callback or SendBatch call that receives the result of one message, or of consecutive
// records of a SendBatch.
type resultTarget struct {
	future    *Future
	callback  func(Result, error)
	batchCall *sendBatchCall
	tag       uint64 // Record.Tag or, if batchCall is set, the recordPosition of the first record
	count     int32
	size      int32 // what the messages count toward MaxBufferedBytes
}

// pubOptions are the publish options that all messages of a batch must have in common.
type pubOptions struct {
	flags         uint16
	needsOwnBatch bool // the broker honors batch.GroupHeader only in a batch of one
	delayMs       uint32
	dueMs         uint64 // Record.DeliverAt in Unix milliseconds, or 0
}

// outgoingMessage is a validated message. It borrows the Record's memory.
type outgoingMessage struct {
	batch.Message
	pubOptions
	resultTarget
	needsBatch bool // only a PUB_BATCH can carry it, because it has properties or is to be compressed
}

// clone returns a copy that borrows nothing.
func (m *outgoingMessage) clone() outgoingMessage {
	own := batch.Message{Key: bytes.Clone(m.Key), Value: bytes.Clone(m.Value), Headers: bytes.Clone(m.Headers), TimeMs: m.TimeMs}
	return outgoingMessage{own, m.pubOptions, m.resultTarget, m.needsBatch}
}

// draftBatch, or draft, holds consecutive messages of a partition that have never been sent. They have no producer
// sequences yet. When they are sent, the connection's features decide whether they become one PUB_BATCH or one PUB
// each.
type draftBatch struct {
	pubOptions
	builder       batch.Builder
	resultTargets *[]resultTarget
	needsBatch    bool
	// extendingCall is the SendBatch call whose next record tryAppendToDraft may append. It is nil unless the draft's
	// last message came from that call and has only a key and a value.
	extendingCall *sendBatchCall
	// A sealed draft takes no more messages. While compressing is set, a goroutine fills the compressed field without
	// holding the lock.
	sealed, compressing bool
	compressed          []byte
}

var (
	draftPool        = sync.Pool{New: func() any { return new(draftBatch) }}
	targetListPool   = sync.Pool{New: func() any { return new([]resultTarget) }}
	headerBufferPool = sync.Pool{New: func() any { return new([]byte) }}
)

func newDraft(options pubOptions) *draftBatch {
	d := draftPool.Get().(*draftBatch)
	d.pubOptions, d.resultTargets = options, targetListPool.Get().(*[]resultTarget)
	return d
}

// add copies m into d and reports whether it did. It fails if m would exceed the limits of the batch format.
func (d *draftBatch) add(m *outgoingMessage) bool {
	if !d.builder.Add(&m.Message) {
		return false
	}
	*d.resultTargets = append(*d.resultTargets, m.resultTarget)
	d.needsBatch, d.extendingCall = d.needsBatch || m.needsBatch, nil
	return true
}

// recycle returns d to the pool, unless it is oversized. The caller has taken over d.resultTargets.
func (d *draftBatch) recycle() {
	if d.builder.Len() <= maxCompressibleDraftBytes {
		d.builder.Reset()
		d.resultTargets, d.extendingCall, d.needsBatch, d.sealed = nil, nil, false, false
		draftPool.Put(d)
	}
}

func recycleTargets(list *[]resultTarget) {
	clear(*list)
	*list = (*list)[:0]
	targetListPool.Put(list)
}
