package delivery

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// tablesLevel is the feature level from which keyed tables may be written.
const tablesLevel feature.Level = 2

// Write changes the keyed tables of a journal's ledger and appends messages to that journal's partitions. It is stored in one round, so it
// is atomic across crashes and elections. From Loop.Write until Done it belongs to the journal, as does the memory that its messages alias.
type Write struct {
	// Changes must not be empty.
	Changes  ledger.Changes
	Messages []WriteMessage
	// Essential writes are accepted on a nearly full disk, like acknowledgements. They are small and have no messages.
	Essential bool
	// Done is called on the loop with nil once the write is committed and applied, or with the reason why none of it was stored.
	Done func(*Refusal)
	// Stalled, if set, is called on the loop when the write cannot commit for now, so that waiting requests can be answered. Done may still
	// follow.
	Stalled func(code protocol.ErrorCode, text string)

	loop     *Loop
	proposal uint64
}

// WriteMessage is a record for a partition. The journal sets its sequence, timestamp and epoch, and does not deduplicate it.
type WriteMessage struct {
	Topic, Partition uint16
	Incarnation      uint64
	Record           wal.Record
	// SequenceAt, unless 0, is an offset in Changes.Bytes at which the journal puts the record's sequence as a big-endian u64.
	SequenceAt int
}

// Refusal says why a Write was not stored.
type Refusal struct {
	Code protocol.ErrorCode
	Text string
	// Message is the index of the message whose partition is the cause, or -1.
	Message int
}

// Error returns the text.
func (r *Refusal) Error() string { return cmp.Or(r.Text, r.Code.Text()) }

// Unwrap returns the code.
func (r *Refusal) Unwrap() error { return r.Code }

// writeLog is a Log that takes writes.
type writeLog interface {
	ProposeWrite(journal int, w *Write) bool
}

// Proposal returns the number that the write's ledger record carries as its producer sequence.
func (w *Write) Proposal() uint64 { return w.proposal }

// Refuse is how the journal hands back a write that it did not store. Any goroutine may call it.
func (w *Write) Refuse(r *Refusal) {
	d := w.loop
	d.Do(func() { d.endWrite(slices.Index(d.ledger.writes, w), r) })
}

// Table returns a keyed table of the loop's ledger. Call it in the loop's turn or during a pause.
func (d *Loop) Table(id ledger.TableID) *ledger.Table { return d.ledger.book.Table(id) }

// Write proposes w. Call it in the loop's turn or during a pause. The writes of a loop commit in order, except for those that are refused.
// An error is a *Refusal, and Done is not called then.
func (d *Loop) Write(w *Write) error {
	if r := d.write(w); r != nil {
		return r
	}
	return nil
}

func (d *Loop) write(w *Write) *Refusal {
	if r := d.unwritable(); r != nil {
		return r
	}
	l := d.ledger
	if n := w.Changes.Len(); n == 0 || n > ledger.MaxChanges {
		return &Refusal{protocol.CodeInternal, fmt.Sprintf("a ledger write of %d bytes is outside 1..%d", n, ledger.MaxChanges), -1}
	}
	if err := l.book.Reserve(&w.Changes); err != nil {
		return &Refusal{protocol.CodeQuotaExceeded, err.Error(), -1}
	}
	l.proposal++
	w.loop, w.proposal = d, l.proposal
	if log, ok := d.s.cfg.Log.(writeLog); !ok || !log.ProposeWrite(d.journal, w) {
		l.book.Release(&w.Changes)
		return &Refusal{protocol.CodeReadOnlyDegraded, "the broker is shutting down: reconnect and send again", -1}
	}
	l.writes, d.unflushed.own = append(l.writes, w), true
	return nil
}

// unwritable returns why the loop cannot write at the moment, or nil.
func (d *Loop) unwritable() *Refusal {
	switch st := &d.s.state; {
	case !st.serving():
		return &Refusal{protocol.CodeStaleLeaderEpoch, "this node does not lead the cluster", -1}
	case st.Failed != "" || st.Frozen != "":
		return &Refusal{protocol.CodeReadOnlyDegraded, cmp.Or(st.Failed, st.Frozen), -1}
	case st.Quarantined:
		return &Refusal{protocol.CodeMetadataQuarantined, "", -1}
	case d.ledger.err != nil:
		return &Refusal{protocol.CodeInternal, "", -1}
	case d.host.FeatureLevel() < tablesLevel:
		return &Refusal{protocol.CodeFeatureNotEnabled, "", -1}
	}
	return nil
}

// writeCommitted follows a ledger record that has been applied. Refusals of earlier writes may still be on their way.
func (d *Loop) writeCommitted(proposal uint64) {
	if i := slices.IndexFunc(d.ledger.writes, func(w *Write) bool { return w.proposal == proposal }); i >= 0 {
		d.endWrite(i, nil)
	}
}

func (d *Loop) endWrite(i int, r *Refusal) {
	l := d.ledger
	w := l.writes[i]
	l.writes = slices.Delete(l.writes, i, i+1)
	l.book.Release(&w.Changes)
	w.Done(r)
}

func (d *Loop) stallWrites(code protocol.ErrorCode, text string) {
	for _, w := range d.ledger.writes {
		if w.Stalled != nil {
			w.Stalled(code, text)
		}
	}
}
