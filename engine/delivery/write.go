package delivery

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Table returns one of the key-value tables that the loop's ledger stores. Call it in the loop's turn or during a
// pause.
func (d *Loop) Table(id ledger.TableID) *ledger.Table { return d.tableWriter.Table(id) }

// ProposeTableWrite proposes w, an atomic change of the ledger's tables that may also publish messages. Call it in the
// loop's turn or during a pause. The writes of a loop commit in order, except for those that are refused. If it returns
// an error, that error is a *port.Refusal, and w.Done is not called.
func (d *Loop) ProposeTableWrite(w *port.Write) error {
	if r := d.tableWriter.Propose(w); r != nil {
		return r
	}
	return nil
}

// tableWriter reads and writes the keyed tables of a journal's ledger. It implements txn.Ledger and jobs.Ledger.
type tableWriter struct {
	ledger            *ledgerLog
	state             *State
	journals          port.Log
	unflushedJournals *unflushedJournals
	runOnLoop         func(func()) bool                // Loop.Do
	refusalCallback   func(*port.Write, *port.Refusal) // onRefusal, bound once so that a write allocates nothing
	// proposedWrites are proposed and neither committed nor refused, in order. They are numbered by
	// ledgerLog.lastProposalID.
	proposedWrites []*port.Write
}

func (x *tableWriter) Table(id ledger.TableID) *ledger.Table { return x.ledger.stateMachine.Table(id) }
func (x *tableWriter) Packed(id ledger.TableID) *ledger.PackedTable {
	return x.ledger.stateMachine.Packed(id)
}
func (x *tableWriter) Position() (wal.Epoch, wal.Sequence) {
	return x.state.Epoch, x.ledger.lastAppliedSeq
}
func (x *tableWriter) Do(f func()) bool { return x.runOnLoop(f) }

func (x *tableWriter) Propose(w *port.Write) *port.Refusal {
	if r := x.Unwritable(); r != nil {
		return r
	}
	l := x.ledger
	if n := w.Changes.Len(); n == 0 || n > ledger.MaxChanges {
		text := fmt.Sprintf("a ledger write of %d bytes is outside 1..%d", n, ledger.MaxChanges)
		return port.NewRefusal(protocol.CodeInternal, text)
	}
	if err := l.stateMachine.Reserve(&w.Changes); err != nil {
		return port.NewRefusal(protocol.CodeQuotaExceeded, err.Error())
	}
	l.lastProposalID++
	w.SetProposal(l.lastProposalID, x.refusalCallback)
	if log, ok := x.journals.(port.WriteLog); !ok || !log.ProposeWrite(l.journal, w) {
		l.stateMachine.Release(&w.Changes)
		return port.NewRefusal(protocol.CodeReadOnlyDegraded, port.ShuttingDownText)
	}
	x.proposedWrites, x.unflushedJournals.ownIsUnflushed = append(x.proposedWrites, w), true
	return nil
}

func (x *tableWriter) Unwritable() *port.Refusal {
	switch st := x.state; {
	case !st.servesConsumers():
		return port.NewRefusal(protocol.CodeStaleLeaderEpoch, port.NotLeaderText)
	case st.FailureReason != "" || st.FrozenReason != "":
		return port.NewRefusal(protocol.CodeReadOnlyDegraded, cmp.Or(st.FailureReason, st.FrozenReason))
	case st.MetadataQuarantined:
		return port.NewRefusal(protocol.CodeMetadataQuarantined, "")
	case x.ledger.fatalErr != nil:
		return port.NewRefusal(protocol.CodeInternal, "")
	}
	return nil
}

// onCommitted finishes the write with the given proposal id, if there is one, after its ledger record was applied. That
// write need not be the first in proposedWrites, because the refusals of earlier writes may still be in the inbox.
func (x *tableWriter) onCommitted(proposal uint64) {
	if i := slices.IndexFunc(x.proposedWrites, func(w *port.Write) bool { return w.ProposalID() == proposal }); i >= 0 {
		x.finishWrite(i, nil)
	}
}

// onRefusal fails a write that the journal did not store. Any goroutine may call it.
func (x *tableWriter) onRefusal(w *port.Write, r *port.Refusal) {
	x.runOnLoop(func() { x.finishWrite(slices.Index(x.proposedWrites, w), r) })
}

func (x *tableWriter) finishWrite(i int, r *port.Refusal) {
	w := x.proposedWrites[i]
	x.proposedWrites = slices.Delete(x.proposedWrites, i, i+1)
	x.ledger.stateMachine.Release(&w.Changes)
	w.Done(r)
}

// notifyStalled notifies the writes in flight that they cannot commit for now.
func (x *tableWriter) notifyStalled(code protocol.ErrorCode, text string) {
	for _, w := range x.proposedWrites {
		if w.OnStalled != nil {
			w.OnStalled(code, text)
		}
	}
}
