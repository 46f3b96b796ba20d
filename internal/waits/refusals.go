package waits

import (
	"encoding/binary"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/protocol"
)

// These refusals share their error codes with others, so only the text identifies them.
const (
	FencedText = "writes are fenced by a final backup: use the broker that was restored from it, " +
		`or run "mortarmq backup unfence"`
	ImportingText = "the topic is still being imported from Kafka, so nothing was stored: " +
		`retry after "mortarmq import kafka finish"`
)

// The offsets of the fields of an ERR frame.
const (
	errCodeOffset = protocol.HeaderSize
	errOpOffset   = errCodeOffset + 2
	errTextOffset = errOpOffset + 1 + 2
)

// Refusals counts the publishes that a listener refuses because of the broker's state. It ignores a client's own
// mistakes, redirects to the leader, and quotas, which are counted for each user. Any goroutine may use it.
type Refusals struct {
	diskFull, fenced, importing, readOnly, backpressure, transactionLimit atomic.Uint64
}

// Note counts a publish that got an error.
func (r *Refusals) Note(code protocol.ErrorCode, text string) { note(r, code, text) }

// NoteResponse counts a response of the native protocol if it refuses a publish.
func (r *Refusals) NoteResponse(frame []byte) {
	if len(frame) >= errTextOffset && protocol.Op(frame[protocol.HeaderSize-1]) == protocol.OpErr {
		r.noteErrFrame(frame)
	}
}

func (r *Refusals) noteErrFrame(frame []byte) {
	switch protocol.Op(frame[errOpOffset]) {
	case protocol.OpPub, protocol.OpPubBatch, protocol.OpPubOnce, protocol.OpTxPrepare, protocol.OpTxEnd:
		note(r, protocol.ErrorCode(binary.BigEndian.Uint16(frame[errCodeOffset:])), frame[errTextOffset:])
	default:
	}
}

// note is generic so that the text of a frame is not copied.
func note[T string | []byte](r *Refusals, code protocol.ErrorCode, text T) {
	switch {
	case string(text) == FencedText:
		r.fenced.Add(1)
	case string(text) == ImportingText:
		r.importing.Add(1)
	case code == protocol.CodeStorageHighWatermark:
		r.diskFull.Add(1)
	case code == protocol.CodeBackpressure:
		r.backpressure.Add(1)
	case code == protocol.CodeTxLimit:
		r.transactionLimit.Add(1)
	case code == protocol.CodeQuorumLost, code == protocol.CodeReadOnlyDegraded, code == protocol.CodeLeaseExpired,
		code == protocol.CodeInSyncReplicasNotEnough, code == protocol.CodeInternal:
		r.readOnly.Add(1)
	}
}

// Counts returns the count of each kind.
func (r *Refusals) Counts() []WaitCount {
	count := func(kind Kind, n *atomic.Uint64) WaitCount {
		return WaitCount{Subject: Subject{Kind: kind}, Count: n.Load()}
	}
	return []WaitCount{
		count(DiskFull, &r.diskFull), count(Fenced, &r.fenced), count(Importing, &r.importing),
		count(ReadOnly, &r.readOnly), count(Backpressure, &r.backpressure), count(TransactionLimit, &r.transactionLimit),
	}
}
