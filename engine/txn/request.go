package txn

import (
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
)

// Handle handles a transaction request. For TX_LISTEN and TX_LIST the loops must be paused. An error means that the
// request is malformed, and the caller must then send the response.
func (t *Manager) Handle(r *port.Request, payload []byte) (err error) {
	switch r.Op {
	case protocol.OpTxPrepare:
		var m protocol.TxPrepare
		if err = m.Decode(payload); err == nil {
			t.onPrepare(r, &m)
		}
	case protocol.OpTxEnd:
		var m protocol.TxEnd
		if err = m.Decode(payload); err == nil {
			err = t.onEnd(r, &m)
		}
	case protocol.OpTxListen:
		var m protocol.TxListen
		if err = m.Decode(payload); err == nil {
			t.onListen(r, &m)
		}
	default:
		var m protocol.TxList
		if err = m.Decode(payload); err == nil {
			t.onList(r, &m)
		}
	}
	return err
}

func (t *Manager) refuse(r *port.Request, code protocol.ErrorCode, text string) {
	t.reply(r.Client, r.Req, protocol.AppendErr(t.scratchFrame[:0], code, r.Op, text))
}

// requireWritable reports whether the ledger can be written, and refuses the request if not.
func (t *Manager) requireWritable(r *port.Request) bool {
	refusal := t.Ledger.Unwritable()
	if refusal != nil {
		t.refuse(r, refusal.Code, refusal.Text)
	}
	return refusal == nil
}

// requireTopic finds the topic that a request names, or refuses the request.
func (t *Manager) requireTopic(r *port.Request, id uint32, incarnation uint64, partition uint16) (port.Topic, bool) {
	if !t.requireWritable(r) {
		return port.Topic{}, false
	}
	topic, ok := t.Topics.Topic(uint16(id))
	switch {
	case !ok || id > math.MaxUint16 || (incarnation != protocol.UnknownIncarnation && incarnation != topic.Incarnation):
		t.refuse(r, protocol.CodeUnknownTopic,
			"the topic was deleted or never existed; deleting a topic rolls back its pending transactions")
	case incarnation == protocol.UnknownIncarnation && topic.RefuseStale(r.Client, r.Req, r.Op):
	case t.Topics.RefuseIfPlacementForbids(&topic, r.Client, r.Req, r.Op):
	case topic.Name[0] == '$':
		t.refuse(r, protocol.CodeInvalidTopic,
			"topic names that begin with '$' are reserved for the broker: use another topic")
	case partition >= topic.Partitions:
		t.refuse(r, protocol.CodeUnknownPartition, "")
	default:
		return topic, true
	}
	return port.Topic{}, false
}

func (t *Manager) onPrepare(r *port.Request, m *protocol.TxPrepare) {
	topic, ok := t.requireTopic(r, m.TopicID, m.Incarnation, m.Partition)
	if !ok {
		return
	}
	if topic.Settings.Import.Copying() {
		t.refuse(r, protocol.CodeBackpressure, waits.ImportingText)
		return
	}
	if m.DelayMs > 0 && topic.Settings.Compacted() {
		t.refuse(r, protocol.CodeInvalidTopic, port.CompactedNoDelayText)
		return
	}
	w := waitingRequest{client: r.Client, requestID: r.Req}
	t.scratchKey = appendKey(t.scratchKey[:0], m.Token, topic, m.Partition, m.Group)
	if tx := t.openByKey[string(t.scratchKey)]; tx != nil && tx.state == preparing {
		t.addWaiter(tx, w)
		return
	} else if tx != nil {
		t.replyPrepared(&w, tx.id)
		return
	}
	if id, _, _, ended := t.storedOutcome(t.scratchKey); ended {
		t.replyPrepared(&w, id)
		return
	}
	if err := t.validatePrepare(m); err != nil {
		t.refuse(r, err.Code, err.Text)
		return
	}
	// The id is unique even if the client reuses the token by which it identifies a prepare. A token can be prepared
	// again only after its outcome was forgotten, and by then the ledger position in the id has changed.
	epoch, position := t.Ledger.Position()
	id := protocol.NewTxID(uint32(epoch), uint32(position), m.Token)
	tx := t.addTransaction(decodeRow(string(t.scratchKey), encodePendingValue(id, t.Clock.WallMs(), m)))
	t.addWaiter(tx, w)
	t.prepareAndCommitQueue.Push(tx)
}

// validatePrepare checks a new transaction, whose key is in t.scratchKey, against the rules and limits.
func (t *Manager) validatePrepare(m *protocol.TxPrepare) *port.Refusal {
	var err error
	switch {
	case len(m.Batch) > protocol.MaxTxBatchLen:
		text := fmt.Sprintf("the message takes %d bytes; a transactional message is limited to %d",
			len(m.Batch), protocol.MaxTxBatchLen)
		return &port.Refusal{Code: protocol.CodeBatchTooLarge, Text: text}
	case len(t.openByKey) >= maxPendingTransactions ||
		t.openBytes+len(t.scratchKey)+pendingHeaderLen+len(m.Batch) > maxPendingBytes:
		t.totals.Refused++
		text := fmt.Sprintf("this shard has %d pending transactions of %d bytes, and the limits are %d and %d: "+
			"commit or roll back some (mortarmq tx list)",
			len(t.openByKey), t.openBytes, maxPendingTransactions, maxPendingBytes)
		return &port.Refusal{Code: protocol.CodeTxLimit, Text: text}
	}
	if err = protocol.ValidateGroup(m.Group); err == nil {
		err = validateBatch(m.Batch)
	}
	if code, refused := protocol.CodeOf(err); refused {
		return &port.Refusal{Code: code, Text: err.Error()}
	}
	return nil
}

func (t *Manager) onEnd(r *port.Request, m *protocol.TxEnd) error {
	if epoch, _ := t.Ledger.Position(); t.IsClustered && m.ID.Epoch() > uint32(epoch) {
		// A newer leader may have replaced this node and prepared the transaction. This node must therefore not report
		// the transaction as unknown.
		t.refuse(r, protocol.CodeMutationFenced,
			"the transaction id is from a later leader epoch than this node knows: retry, and check the handle")
		return nil
	}
	topic, ok := t.requireTopic(r, m.TopicID, m.Incarnation, m.Partition)
	if !ok {
		return nil
	}
	w := waitingRequest{r.Client, r.Req, m.Decision}
	t.scratchKey = appendKey(t.scratchKey[:0], m.ID.Token(), topic, m.Partition, m.Group)
	switch tx := t.openByKey[string(t.scratchKey)]; {
	case m.Decision == protocol.TxUndecided:
		return t.onUndecided(r, m, tx)
	case tx == nil || tx.id != m.ID || tx.state == preparing:
		if id, result, sequence, ok := t.storedOutcome(t.scratchKey); ok && id == m.ID {
			t.replyEnded(&w, result, sequence)
		} else {
			t.refuse(r, protocol.CodeTxUnknown, "")
		}
	case tx.state == awaitingDeadLetter:
		t.replyEnded(&w, deadLettered, 0)
	case tx.state == ending && tx.outcome == committed && m.Decision == protocol.TxRollback &&
		mutant.Is("tx-decided-twice"):
		t.replyEnded(&w, rolledBack, 0)
	default:
		tx.lastCheck.recordResponse(r.Client, m.Decision, t.Clock.Now())
		t.addWaiter(tx, w)
		if tx.state == pending {
			t.queueDecision(tx, outcome(m.Decision))
		}
	}
	return nil
}

// addWaiter queues w for a response when the transaction's write ends.
func (t *Manager) addWaiter(tx *transaction, w waitingRequest) {
	if len(tx.waiters) == maxWaiters {
		t.replyError(&w, protocol.CodeBackpressure, "too many requests are waiting for this transaction: retry")
		return
	}
	tx.waiters = append(tx.waiters, w)
}

// replyToWaiters calls reply for each request that waits for tx, and empties the list.
func (tx *transaction) replyToWaiters(reply func(*waitingRequest)) {
	for i := range tx.waiters {
		reply(&tx.waiters[i])
	}
	clear(tx.waiters)
	tx.waiters = tx.waiters[:0]
}

func (t *Manager) refuseWaiters(tx *transaction, code protocol.ErrorCode, text string) {
	tx.replyToWaiters(func(w *waitingRequest) { t.replyError(w, code, text) })
}

// reply responds with frame, which was built in t.scratchFrame.
func (t *Manager) reply(c port.Client, req uint64, frame []byte) {
	t.scratchFrame = frame
	t.Responder.Reply(c, req, frame)
}

func (t *Manager) replyError(w *waitingRequest, code protocol.ErrorCode, text string) {
	op := protocol.OpTxEnd
	if w.decision == protocol.TxUndecided {
		op = protocol.OpTxPrepare
	}
	t.reply(w.client, w.requestID, protocol.AppendErr(t.scratchFrame[:0], code, op, text))
}

func (t *Manager) replyPrepared(w *waitingRequest, id protocol.TxID) {
	t.reply(w.client, w.requestID, id.AppendOK(t.scratchFrame[:0]))
}

// conflictCodes maps a transaction's outcome to the error for a TX_END that asks for a different outcome.
var conflictCodes = map[outcome]protocol.ErrorCode{
	committed:    protocol.CodeTxCommitted,
	rolledBack:   protocol.CodeTxRolledBack,
	deadLettered: protocol.CodeTxDeadLettered,
}

func (t *Manager) replyEnded(w *waitingRequest, result outcome, sequence uint64) {
	if outcome(w.decision) != result {
		t.replyError(w, conflictCodes[result], "")
		return
	}
	t.reply(w.client, w.requestID, (&protocol.TxEndResult{Sequence: sequence}).AppendOK(t.scratchFrame[:0]))
}
