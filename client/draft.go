package client

import (
	"bytes"
	"sync"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// The limits of the batches that a Producer forms. A larger message is sent alone.
const (
	maxDraftCount = 1024
	// maxDraftLen lets a frame fit in one of the outbox's reusable chunks.
	maxDraftLen           = link.ChunkSize - protocol.PubBatchHeaderLen - protocol.PubDueLen
	maxCompressedDraftLen = 128 << 10 // before compression
)

// resultTarget is the future, callback or SendBatch call that receives the result of one message, or of consecutive
// records of a SendBatch.
type resultTarget struct {
	future   *Future
	callback func(Result, error)
	call     *batchCall
	tag      uint64 // Record.Tag, or with call the first record's recordPosition
	count    int32
	size     int32 // what the messages count toward MaxBufferedBytes
}

// pubOptions are what the messages of a batch have in common.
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
	needsBatch bool // it has properties or is to be compressed
}

// clone returns a copy that borrows nothing.
func (m *outgoingMessage) clone() outgoingMessage {
	own := batch.Message{Key: bytes.Clone(m.Key), Value: bytes.Clone(m.Value), Headers: bytes.Clone(m.Headers), TimeMs: m.TimeMs}
	return outgoingMessage{own, m.pubOptions, m.resultTarget, m.needsBatch}
}

// draftBatch holds consecutive messages of a partition that have never been sent. They have no producer sequences yet,
// and the connection that takes them decides whether they become one PUB_BATCH or a PUB each.
type draftBatch struct {
	pubOptions
	builder    batch.Builder
	targets    *[]resultTarget
	needsBatch bool
	// extendedBy is the SendBatch that added the last message, if that has only a key and a value; see extendRun.
	extendedBy *batchCall
	// A sealed draft takes no more messages. While it is compressing, compressed is being written without the lock.
	sealed, compressing bool
	compressed          []byte
}

var (
	draftPool      = sync.Pool{New: func() any { return new(draftBatch) }}
	targetListPool = sync.Pool{New: func() any { return new([]resultTarget) }}
	headerBuffers  = sync.Pool{New: func() any { return new([]byte) }}
)

func newDraft(options pubOptions) *draftBatch {
	d := draftPool.Get().(*draftBatch)
	d.pubOptions, d.targets = options, targetListPool.Get().(*[]resultTarget)
	return d
}

// add copies m into d, unless the batch format has no space for it.
func (d *draftBatch) add(m *outgoingMessage) bool {
	if !d.builder.Add(&m.Message) {
		return false
	}
	*d.targets = append(*d.targets, m.resultTarget)
	d.needsBatch, d.extendedBy = d.needsBatch || m.needsBatch, nil
	return true
}

// recycle returns d to the pool, unless it is oversized. The caller has taken over d.targets.
func (d *draftBatch) recycle() {
	if d.builder.Len() <= maxCompressedDraftLen {
		d.builder.Reset()
		d.targets, d.extendedBy, d.needsBatch, d.sealed = nil, nil, false, false
		draftPool.Put(d)
	}
}

func recycleTargets(list *[]resultTarget) {
	clear(*list)
	*list = (*list)[:0]
	targetListPool.Put(list)
}
