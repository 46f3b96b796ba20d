package port

import (
	"cmp"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Write is an atomic update of one journal. It changes the key-value tables in the journal's ledger, and appends
// messages to that journal's partitions. It is stored in one round, so a crash or an election keeps all of it or none.
// From the proposal until Done is called, the journal owns the Write and the memory that its messages point to.
type Write struct {
	// Changes are the changes to the ledger's tables. There must be at least one.
	Changes     ledger.Changes
	Messages    []WriteMessage
	GateChanges []GateChange
	// AllowOnFullDisk marks a write that is accepted even on a nearly full disk, as ACKs are. Such a write must be
	// small and have no messages.
	AllowOnFullDisk bool
	// ReclaimsSpace marks a write by a task that frees more disk space than it uses, such as compaction. Such a write
	// may use the disk's reserve, up to DiskSpace.BytesForReclaiming.
	ReclaimsSpace bool
	// Done is called on the delivery loop: with nil once the write is committed and applied, or with the reason why
	// none of it was stored.
	Done func(*Refusal)
	// OnStalled, if set, is called on the loop when the write cannot commit for now, so that waiting requests can get a
	// response. Done may still follow.
	OnStalled func(code protocol.ErrorCode, text string)

	proposalID uint64
	onRefused  func(*Write, *Refusal)
}

// Size returns the bytes of the write's changes and of its messages' values.
func (w *Write) Size() int {
	size := w.Changes.Len()
	for i := range w.Messages {
		size += len(w.Messages[i].Record.Value)
	}
	return size
}

// ProposeThen proposes w, and reports the outcome to the callback named then. If propose refuses w, the callback runs
// before ProposeThen returns. ProposeThen overwrites w.Done.
func ProposeThen(propose func(*Write) *Refusal, w *Write, then func(error)) {
	w.Done = func(r *Refusal) {
		if r != nil {
			then(r)
		} else {
			then(nil) // a nil *Refusal is not a nil error
		}
	}
	if r := propose(w); r != nil {
		then(r)
	}
}

// WriteMessage is a record for a partition. The journal sets its sequence, timestamp and epoch, and does not
// deduplicate it.
type WriteMessage struct {
	Topic, Partition uint16
	Incarnation      uint64
	Record           wal.Record
	// SequenceOffset, unless 0, is the offset in Changes.Bytes at which the journal writes the record's sequence, as a
	// big-endian u64.
	SequenceOffset int
	// DueTimeOffset is the offset in Changes.Bytes at which the journal writes the message's due time, in Unix
	// milliseconds, as a big-endian u64. 0 means that the due time is not written.
	DueTimeOffset int
	// DueMs, unless 0, is the due time from which Record.DelayMs was computed.
	DueMs uint64
}

// SetProposal is called by the loop that proposes w. It sets the proposal number and the callback that Refuse calls.
func (w *Write) SetProposal(proposal uint64, refused func(*Write, *Refusal)) {
	w.proposalID, w.onRefused = proposal, refused
}

// ProposalID returns the number that the write's ledger record carries as its producer sequence.
func (w *Write) ProposalID() uint64 { return w.proposalID }

// Refuse tells the write's proposer that the journal did not store it, for the reason r. Any goroutine may call it.
func (w *Write) Refuse(r *Refusal) { w.onRefused(w, r) }

// Refusal says why a Write was not stored.
type Refusal struct {
	Code protocol.ErrorCode
	Text string
	// MessageIndex is the index of the message whose partition is the cause, or -1.
	MessageIndex int
}

// NewRefusal returns a refusal that no single message caused.
func NewRefusal(code protocol.ErrorCode, text string) *Refusal { return &Refusal{code, text, -1} }

// Error returns the text.
func (r *Refusal) Error() string { return cmp.Or(r.Text, r.Code.Text()) }

// Unwrap returns the code.
func (r *Refusal) Unwrap() error { return r.Code }
