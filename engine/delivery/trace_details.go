package delivery

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// addDetails adds the flags that say why the message is held back from the row's group or skipped by it, and the text
// of the message's last error.
func (t *trace) addDetails(row *traceRow, rd *groupReader, p ledger.Progress) {
	g, r := rd.group, &t.result
	if p.Behind {
		row.Flags |= protocol.TraceFlagBehind
	}
	if g.isRedrivenForOther(t.RedrivenForGroup) {
		row.Flags |= protocol.TraceFlagForOthers
	}
	if r.StoredAtMs != 0 && g.isTooOld(r.StoredAtMs+uint64(r.DelayMs), rd.loop.wallMs, rd.loop.service.cfg.Clock) {
		row.Flags |= protocol.TraceFlagTooOld
	}
	if t.Errors {
		row.Error = rd.cur.LastError(ledger.Sequence(t.Sequence))
	}
	switch {
	case g.tracksRedrive && p.Stage == ledger.StageDone:
		row.Flags |= protocol.TraceFlagRedriven
	case g.tracksRedrive && p.Stage == ledger.StageRetrying:
		// A redrive has skipped this dead letter, and a later redrive may take it. It is waiting and has not failed.
		row.State, row.Failures, row.LastFailure, row.AtMs = protocol.TraceWaiting, 0, 0, 0
	case p.Stage == ledger.StageDropping && row.Flags&(protocol.TraceFlagForOthers|protocol.TraceFlagTooOld) != 0:
		row.State = protocol.TraceFiltered
	case p.Stage == ledger.StageDone && row.Flags&protocol.TraceFlagForOthers != 0 &&
		slices.Contains(row.possibleOutcomes, protocol.TraceFiltered):
		row.possibleOutcomes = []protocol.TraceState{protocol.TraceFiltered}
	}
}

// noteCancelled corrects the row of a cancelled message. If the group has finished the message, it may have skipped it
// because of the cancellation, or may have processed it earlier. The cancellation is certain in two cases: the message
// is not due yet, or the topic has no other group. A CANCEL succeeds only while some group has not finished the
// message.
func (t *trace) noteCancelled(row *traceRow, rd *groupReader, p ledger.Progress) {
	skipped := slices.Index(row.possibleOutcomes, protocol.TraceFiltered)
	hasOtherGroup := slices.ContainsFunc(t.part.readers, func(o *groupReader) bool {
		return o != rd && !o.group.temporary
	})
	switch {
	case p.Stage == ledger.StagePending, p.Stage == ledger.StageRetrying, p.Stage == ledger.StageDropping:
		row.State, row.AtMs = protocol.TraceCancelled, 0
	case skipped < 0:
	case !hasOtherGroup || isFarFromDue(&t.StoredMessage, rd.loop.wallMs):
		row.possibleOutcomes = []protocol.TraceState{protocol.TraceCancelled}
	default:
		row.possibleOutcomes[skipped] = protocol.TraceCancelled
	}
}

// noteDeadLetterError takes the error text from a row's dead letter.
func (t *trace) noteDeadLetterError(row *traceRow, letter *batch.Message) {
	if text := letter.Headers.Get(batch.ErrorHeader); t.Errors {
		row.Error = []byte(protocol.CleanNackError(string(text)))
	}
}

// noteRedrive sets TraceFlagRedriven on a row if its dead letter has been redriven. p is the partition of the
// dead-letter topic. The loops must be paused.
func noteRedrive(row *traceRow, p *partition) {
	for _, rd := range p.readers {
		if row.DeadLetter != 0 && rd.group.tracksRedrive &&
			rd.cur.Progress(ledger.Sequence(row.DeadLetter)).Stage == ledger.StageDone {
			row.Flags |= protocol.TraceFlagRedriven
		}
	}
}
