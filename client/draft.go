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

// sender is who waits for one message's result.
type sender struct {
	future *Future
	f      func(Result, error)
	tag    uint64
	size   int // what the message counts toward MaxBufferedBytes
}

// pubOptions are what the messages of a batch have in common.
type pubOptions struct {
	flags   uint16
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
	// sealed means that the writer is compressing the draft, without the lock, or has left the result in compressed.
	sealed     bool
	compressed []byte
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

// add copies m into d, unless the batch format has no room for it.
func (d *draft) add(m *outgoing) bool {
	if !d.builder.Add(&m.Message) {
		return false
	}
	*d.senders = append(*d.senders, m.sender)
	d.needsBatch = d.needsBatch || m.needsBatch
	return true
}

// recycle makes d's buffers available again. The caller has taken over d.senders.
func (d *draft) recycle() {
	if d.builder.Len() <= maxCompressedDraftLen {
		d.builder.Reset()
		d.senders, d.needsBatch, d.sealed = nil, false, false
		drafts.Put(d)
	}
}

func recycleSenders(list *[]sender) {
	clear(*list)
	*list = (*list)[:0]
	senderLists.Put(list)
}
