package delivery

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// tablesLevel is the feature level from which keyed tables may be written.
const tablesLevel feature.Level = 2

// Table returns a keyed table of the loop's ledger. Call it in the loop's turn or during a pause.
func (d *Loop) Table(id ledger.TableID) *ledger.Table { return d.ledger.book.Table(id) }

// Write proposes w. Call it in the loop's turn or during a pause. The writes of a loop commit in order, except for those that are refused.
// An error is a *port.Refusal, and Done is not called then.
func (d *Loop) Write(w *port.Write) error {
	if r := d.write(w); r != nil {
		return r
	}
	return nil
}

func (d *Loop) write(w *port.Write) *port.Refusal {
	if r := d.unwritable(); r != nil {
		return r
	}
	l := d.ledger
	if n := w.Changes.Len(); n == 0 || n > ledger.MaxChanges {
		return port.Refused(protocol.CodeInternal, fmt.Sprintf("a ledger write of %d bytes is outside 1..%d", n, ledger.MaxChanges))
	}
	if err := l.book.Reserve(&w.Changes); err != nil {
		return port.Refused(protocol.CodeQuotaExceeded, err.Error())
	}
	l.proposal++
	w.Prepare(l.proposal, d.writeRefused)
	if log, ok := d.s.cfg.Log.(port.WriteLog); !ok || !log.ProposeWrite(d.journal, w) {
		l.book.Release(&w.Changes)
		return port.Refused(protocol.CodeReadOnlyDegraded, port.ShuttingDownText)
	}
	l.writes, d.unflushed.own = append(l.writes, w), true
	return nil
}

// unwritable returns why the loop cannot write at the moment, or nil.
func (d *Loop) unwritable() *port.Refusal {
	switch st := &d.s.state; {
	case !st.serving():
		return port.Refused(protocol.CodeStaleLeaderEpoch, port.NotLeaderText)
	case st.Failed != "" || st.Frozen != "":
		return port.Refused(protocol.CodeReadOnlyDegraded, cmp.Or(st.Failed, st.Frozen))
	case st.Quarantined:
		return port.Refused(protocol.CodeMetadataQuarantined, "")
	case d.ledger.err != nil:
		return port.Refused(protocol.CodeInternal, "")
	case d.topics.FeatureLevel() < tablesLevel:
		return port.Refused(protocol.CodeFeatureNotEnabled, "")
	}
	return nil
}

// writeCommitted follows a ledger record that has been applied. Refusals of earlier writes may still be on their way.
func (d *Loop) writeCommitted(proposal uint64) {
	if i := slices.IndexFunc(d.ledger.writes, func(w *port.Write) bool { return w.Proposal() == proposal }); i >= 0 {
		d.endWrite(i, nil)
	}
}

func (d *Loop) endWrite(i int, r *port.Refusal) {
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
