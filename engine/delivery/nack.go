package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
)

// applyNack fails a delivery as the NACK requests.
func (rd *groupReader) applyNack(m *protocol.Nack, now time.Duration) (v ledger.Verdict) {
	seq, id := ledger.Sequence(m.Sequence), ledger.DeliveryID(m.DeliveryID)
	if m.Flags&protocol.NackFlagLost != 0 {
		v = rd.cur.Lose(seq, id, m.OwnershipEpoch, m.Reason == protocol.NackRetryNow, now)
	} else if m.DelayMs > 0 {
		v = rd.cur.NackAfter(seq, id, m.OwnershipEpoch, time.Duration(m.DelayMs)*time.Millisecond, now)
	} else {
		rejected, soon := m.Reason == protocol.NackReject, m.Reason == protocol.NackRetryNow
		v = rd.cur.Nack(seq, id, m.OwnershipEpoch, rejected, soon, now)
	}
	if v == ledger.Settling && m.Error != "" {
		rd.cur.Explain(protocol.CleanNackError(m.Error))
	}
	return v
}
