package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// applyNack fails a delivery as the NACK requests. It keeps the error text only if the feature level allows that.
func (rd *groupReader) applyNack(m *protocol.Nack, level feature.Level, now time.Duration) (v ledger.Verdict) {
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

// deadLetterHeaders returns the headers for a message's dead letter. It removes the headers that an earlier
// dead-lettering or redrive has left, and adds the failure's details unless the message would then exceed its limits.
func deadLetterHeaders(m *batch.Message, text []byte, givenUp bool) batch.Headers {
	own := m.Headers.Without(batch.ErrorHeader).Without(batch.GroupHeader).Without(protocol.GivenUpHeader)
	with := own
	if len(text) > 0 {
		with = with.With(nil, batch.ErrorHeader, text)
	}
	if givenUp {
		with = with.With(nil, protocol.GivenUpHeader, []byte(protocol.GivenUpByOperator))
	}
	// Leave out the failure's details if the message could become too large. The size includes the key, because a long
	// key becomes a header. It also includes the longest possible tag, because a tag is counted twice; see
	// batch.Message.Check.
	if !with.WithinLimits() || len(m.Key)+len(m.Value)+len(with)+batch.MaxTagLen > protocol.MaxValueLen {
		return own
	}
	return with
}
