package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// TxStats is documented in package coord.
type TxStats struct {
	Pending, PendingBytes uint64
	OldestPending         time.Duration

	Prepared, Committed, RolledBack, DeadLettered, Checks, Refused uint64
}

// TxStats sums up the transactions of all journals.
func (s *Service) TxStats() (sum TxStats) {
	for _, d := range s.loops {
		pending, n := d.Table(txPendingTable), &d.txns.totals
		sum.Pending += uint64(pending.Len())
		sum.PendingBytes += uint64(pending.Bytes())
		for key, value := range pending.All() {
			if len(key) > txKeyLen && len(value) > txPendingLen {
				sum.OldestPending = max(sum.OldestPending, millis(d.wallMs-min(decodeTxRow(key, value).preparedMs, d.wallMs)))
			}
			break // the first row is the oldest
		}
		sum.Prepared += n.Prepared
		sum.Committed += n.Committed
		sum.RolledBack += n.RolledBack
		sum.DeadLettered += n.DeadLettered
		sum.Checks += n.Checks
		sum.Refused += n.Refused
	}
	return sum
}

// onList answers with the next page of the pending transactions of all journals.
func (t *transactions) onList(r *Request, m *protocol.TxList) {
	if m.TopicID == protocol.AllTopics {
		if !t.serves(r) {
			return
		}
	} else if _, ok := t.topicFor(r, m.TopicID, protocol.UnknownIncarnation, 0); !ok {
		return
	}
	var result protocol.TxListResult
	for _, tx := range t.d.s.pendingPage(m) {
		topic, _ := t.liveTopic(&tx.txScope)
		message := tx.message()
		result.Entries = append(result.Entries, protocol.TxEntry{
			ID: tx.id, Partition: tx.partition, Checks: tx.checks, PreparedMs: tx.preparedMs, ValueLen: uint32(len(message.Value)),
			Topic: []byte(topic.Name), Group: []byte(tx.group), Key: message.Key,
		})
	}
	r.Client.Complete(r.Req, result.AppendOK(nil))
	t.d.flushLater(r.Client)
}
