package client

import (
	"bytes"
	"sync"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// The limits of the batches that a Producer forms. A larger message travels alone.
const (
	maxDraftCount = 1024
	// maxDraftLen lets a frame fit in one of the outbox's reusable chunks.
	maxDraftLen           = link.ChunkSize - protocol.PubBatchHeaderLen - protocol.PubDueLen
	maxCompressedDraftLen = 128 << 10 // before compression
)

// sender is who waits for the result of one message, or of a run of consecutive records of a SendBatch.
type sender struct {
	future *Future
	f      func(Result, error)
	call   *batchCall
	tag    uint64 // with call, the place of the first record
	count  int32
	size   int32 // what the messages count toward MaxBufferedBytes
}

// pubOptions are what the messages of a batch have in common.
type pubOptions struct {
	flags   uint16
	alone   bool // the broker honors batch.GroupHeader only in a batch of one
	delayMs uint32
	dueMs   uint64 // what delayMs was computed for, or 0
}

// outgoing is a checked message. It borrows the Record's memory.
type outgoing struct {
	batch.Message
	pubOptions
	sender
	needsBatch bool // it has properties or is to be compressed
}

// clone returns a copy that borrows nothing.
func (m *outgoing) clone() outgoing {
	own := batch.Message{Key: bytes.Clone(m.Key), Value: bytes.Clone(m.Value), Headers: bytes.Clone(m.Headers), TimeMs: m.TimeMs}
	return outgoing{own, m.pubOptions, m.sender, m.needsBatch}
}

// draft holds consecutive messages of a partition that have never been sent. They have no producer sequences yet, and the connection that
// takes them decides whether they become one PUB_BATCH or a PUB each.
type draft struct {
	pubOptions
	builder    batch.Builder
	senders    *[]sender
	needsBatch bool
	// extendedBy is the SendBatch that added the last message, if that is plain; see extendRun.
	extendedBy *batchCall
	// A sealed draft takes no more messages. While it is compressing, compressed is being written without the lock.
	sealed, compressing bool
	compressed          []byte
}

var (
	drafts        = sync.Pool{New: func() any { return new(draft) }}
	senderLists   = sync.Pool{New: func() any { return new([]sender) }}
	headerBuffers = sync.Pool{New: func() any { return new([]byte) }}
)

func newDraft(options pubOptions) *draft {
	d := drafts.Get().(*draft)
	d.pubOptions, d.senders = options, senderLists.Get().(*[]sender)
	return d
}

// add copies m into d, unless the batch format has no space for it.
func (d *draft) add(m *outgoing) bool {
	if !d.builder.Add(&m.Message) {
		return false
	}
	*d.senders = append(*d.senders, m.sender)
	d.needsBatch, d.extendedBy = d.needsBatch || m.needsBatch, nil
	return true
}

// recycle makes d's buffers available again. The caller has taken over d.senders.
func (d *draft) recycle() {
	if d.builder.Len() <= maxCompressedDraftLen {
		d.builder.Reset()
		d.senders, d.extendedBy, d.needsBatch, d.sealed = nil, nil, false, false
		drafts.Put(d)
	}
}

func recycleSenders(list *[]sender) {
	clear(*list)
	*list = (*list)[:0]
	senderLists.Put(list)
}
