// Package coord is the goroutine beside the hot path: it applies the metadata log and runs the consumer groups. The decisions are made
// by the pure packages engine/metadata and engine/group; this one gives them events and carries out their effects. Messages and
// acknowledgements pass through its entry points to one delivery loop per journal (engine/internal/delivery) without waking it.
package coord

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Client is the broker's handle on one client connection; the network layer implements it. Every method may be called
// from any goroutine, none blocks, and all are no-ops once the connection is closed.
type Client interface {
	// ID is unique for the life of the process.
	ID() uint64
	// Addr is where the client is, for operators.
	Addr() string
	// Complete gives the answer to request req, a whole OK or ERR frame, which is copied. Answers leave in the order of
	// the requests whatever the order of the calls. Each request is completed exactly once.
	Complete(req uint64, frame []byte)
	// CompleteRun is Complete for req and the requests that follow it: frames holds their answers, of size bytes each.
	CompleteRun(req uint64, frames []byte, size int)
	// CompleteLast is Complete with an ERR that closes the connection: requests behind req get no answer, and no more of them
	// are taken in.
	CompleteLast(req uint64, frame []byte)
	// Push queues whole frames (MSG, NOTICE, ERR) that need not wait for earlier answers. The bytes are copied.
	Push(frames []byte)
	// PushOwned is Push without the copy: frames stay valid until owner.Release is called, once, when the bytes have
	// left or the connection is gone.
	PushOwned(frames []byte, owner Releaser)
	// PushValue queues one frame in two pieces with nothing between them: head, which is copied, and value, which stays
	// valid until owner.Release is called, once.
	PushValue(head, value []byte, owner Releaser)
	// Flush hands what was queued to the socket. Call it once per batch, not per frame.
	Flush()
	// Outstanding is the number of pushed bytes that the socket has not taken yet. Above OutboundPause the pusher
	// stops and is called back by Coordinator.Writable.
	Outstanding() int
	// Pulls is the number of the connection's PULLs that wait. The coordinator counts them there; the event loop reads it to
	// know whether a request interrupts one.
	Pulls() *atomic.Int32
	// Shut sends an ERR with code, after the answers that are ready, and closes the connection. Those that are not ready are
	// never sent.
	Shut(code protocol.ErrorCode, op protocol.Op, text string)
}

// Releaser is memory with a reference count.
type Releaser interface{ Release() }

// OutboundPause is the number of outstanding pushed bytes of a connection above which delivery to it pauses.
const OutboundPause = delivery.OutboundPause

// ZeroCopyMin is the size in bytes from which a message's value is sent from where it lies instead of being copied.
const ZeroCopyMin = delivery.ZeroCopyMin

// Log takes records for the journal; the engine implements it over its shards. A proposed record rides in the next round
// of its journal and comes back, committed, as an entry of a Round, in the order of the proposals of its stream, or not at
// all if the journal fails (the broker then stops serving). value is borrowed until the call returns. proposal is kept
// in the record's producer_seq field so that the proposer recognises its own record.
type Log interface {
	ProposeMetadata(proposal uint64, value []byte) error
	ProposeLedger(journal int, proposal uint64, value []byte) error
	// ProposeMessage appends a message to a partition: it gets the next sequence there, whatever else is published. Its
	// value is head and value together; key, head and value are borrowed until the call returns. A message that can't be
	// stored, for want of space too, comes back through Coordinator.Refused, in the order of the proposals.
	ProposeMessage(topic, partition uint16, proposal uint64, key, head, value []byte) error
	// Flush has the journals look at what was proposed: until then they may sleep on.
	Flush()
}

// RecordLog is an optional interface of a Log. Without it, dead letters keep only their key and value.
type RecordLog interface {
	// ProposeRecord is ProposeMessage for one message with the flags, producer sequence, key and value of rec, which is borrowed.
	// The message's timestamp is at least that of rec.
	ProposeRecord(topic, partition uint16, proposal uint64, rec *wal.Record) error
}

// Store is the cold side: reads of what is no longer in memory and snapshots of the folded state. Calls may come from
// the coordinator's goroutine only, or whoever lends it a thread, unless Options.LoopSleepers is set; results come back through
// ReadRequest.Done or Coordinator.ReadDone.
type Store interface {
	Read(journal int, req *wal.ReadRequest)
	SaveSnapshot(journal int, kind wal.SnapshotKind, position uint64, data []byte)
	DropTopic(topic uint16)
	// Expire finds what is beyond a topic's limits, Trim removes what lies before first; see wal.Store.
	Expire(journal int, e *wal.Expiry)
	Trim(topic, partition uint16, first wal.Sequence)
}

// Placement says which journal a partition lives in.
type Placement func(topic, partition uint16) int

// FileSender is an optional interface of a Client that can send from a file without copying it to user space.
type FileSender interface {
	// SendsFiles reports whether PushFile may be called. It is false for TLS and WebSocket connections.
	SendsFiles() bool
	// PushFile is Client.PushValue for n bytes of a file.
	PushFile(head []byte, fd int, off, n int64, owner Releaser)
}

// JournalLog is an optional interface of a Log. Without it, a delivery loop flushes every journal.
type JournalLog interface {
	// FlushJournal is Flush for one journal.
	FlushJournal(journal int)
}
