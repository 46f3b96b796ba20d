package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// fail ends a delivery as a NACK says. Its error text is kept only from the feature level that has such texts.
func (rd *reader) fail(m *protocol.Nack, level feature.Level, now time.Duration) (v ledger.Verdict) {
	seq, id := ledger.Sequence(m.Sequence), ledger.DeliveryID(m.DeliveryID)
	if m.Flags&protocol.NackFlagLost != 0 {
		v = rd.cur.Lose(seq, id, m.OwnershipEpoch, m.Reason == protocol.NackRetryNow, now)
	} else if m.DelayMs > 0 {
		v = rd.cur.NackAfter(seq, id, m.OwnershipEpoch, time.Duration(m.DelayMs)*time.Millisecond, now)
	} else {
		rejected, soon := m.Reason == protocol.NackReject, m.Reason == protocol.NackRetryNow
		v = rd.cur.Nack(seq, id, m.OwnershipEpoch, rejected, soon, now)
	}
	if v == ledger.Settling && m.Error != "" && level >= feature.ErrorTexts.Level {
		rd.cur.Explain(protocol.CleanNackError(m.Error))
	}
	return v
}

// letterHeaders returns the headers of a message's dead letter: its own without those that earlier failures have left,
// and the error text, unless that would take the message beyond its limits.
func letterHeaders(m *batch.Message, text []byte) batch.Headers {
	own := m.Headers.Without(batch.ErrorHeader).Without(batch.GroupHeader)
	if len(text) == 0 {
		return own
	}
	with := own.With(nil, batch.ErrorHeader, text)
	// The tag counts twice, and a long key becomes a header; see batch.Message.Check.
	if !with.WithinLimits() || len(m.Key)+len(m.Value)+len(with)+batch.MaxTagLen > protocol.MaxValueLen {
		return own
	}
	return with
}
