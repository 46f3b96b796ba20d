package delivery

import (
	"fmt"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// A transactional message waits in the ledger's pending table, where no reader can see it. A commit is one Write that appends the message to
// its partition, deletes the pending row and stores the outcome, so the message appears exactly once whenever the broker dies.
//
//	preparing ──▶ pending ──▶ ending ──▶ committed or rolled back
//	                 ▲──refused──┘ └──▶ parked ──▶ dead-lettered
//
// Only the leader has this state; it builds it from the tables when it starts to lead.

// Limits of one journal's transactions.
const (
	maxPendingTx      = 1 << 16
	maxPendingTxBytes = 64 << 20
	// keptTxOutcomes is how many of the latest outcomes answer a repeated TX_END.
	keptTxOutcomes = 100_000
	// maxTxWaiters bounds the requests that wait for one transaction's write.
	maxTxWaiters = 16
)

type txState uint8

const (
	txPreparing txState = iota // its row is queued or being written
	txPending
	txEnding // its outcome is queued or being written; no other decision is taken meanwhile
	txParked // it is committed to going to the dead-letter topic
)

// transaction is one that has not ended.
type transaction struct {
	txRow
	state   txState
	outcome txOutcome // from txEnding on
	waiters []txWaiter
	txTimer
}

// txWaiter is a TX_PREPARE, if its decision is TxUndecided, or a TX_END.
type txWaiter struct {
	client   Client
	req      uint64
	decision protocol.TxDecision
}

func (w *txWaiter) op() protocol.Op {
	if w.decision == protocol.TxUndecided {
		return protocol.OpTxPrepare
	}
	return protocol.OpTxEnd
}

// transactions are those of one loop's partitions.
type transactions struct {
	d     *Loop
	open  map[string]*transaction // by row key
	bytes int                     // of their rows

	// Rollbacks have a queue of their own, because they are accepted on a full disk.
	writes, rollbacks txQueue
	// Every pending transaction is in one of these heaps. Those in overdue wait for their turn to be dead-lettered.
	timers, overdue container.Heap[*transaction]
	letters         txLetters
	index           txIndex
	totals          TxStats
	key             []byte // scratch
}

func newTransactions(d *Loop) *transactions {
	return &transactions{d: d, open: make(map[string]*transaction), rollbacks: txQueue{essential: true}}
}

// restore builds the state from the tables.
func (t *transactions) restore() error {
	if mutant.Is("tx-forgotten") {
		return nil
	}
	for key, value := range t.d.Table(txPendingTable).All() {
		if !validTxRow(key, value) {
			return errTxRow
		}
		tx := t.add(decodeTxRow(key, value))
		t.startTimers(tx, true)
	}
	return t.restoreLetters()
}

func (t *transactions) add(row txRow) *transaction {
	tx := &transaction{txRow: row}
	t.open[tx.key] = tx
	t.bytes += tx.size()
	t.index.add(tx)
	return tx
}

func (t *transactions) remove(tx *transaction) {
	delete(t.open, tx.key)
	t.bytes -= tx.size()
	t.index.changed()
}

// tick does what is due and returns when to call it again, or 0.
func (t *transactions) tick(now time.Duration) time.Duration {
	if len(t.open) == 0 {
		return 0
	}
	t.runTimers(now)
	next := t.moveLetters(now)
	t.flush(&t.rollbacks)
	t.flush(&t.writes)
	if len(t.timers) > 0 {
		next = earliest(next, max(t.timers[0].due, now, 1))
	}
	return next
}

// request handles a transaction request. TX_LISTEN and TX_LIST need a pause. An error means that the payload is malformed.
func (t *transactions) request(r *Request, payload []byte) (err error) {
	switch r.Op {
	case protocol.OpTxPrepare:
		var m protocol.TxPrepare
		if err = m.Decode(payload); err == nil {
			t.onPrepare(r, &m)
		}
	case protocol.OpTxEnd:
		var m protocol.TxEnd
		if err = m.Decode(payload); err == nil {
			t.onEnd(r, &m)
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

func (t *transactions) refuse(r *Request, code protocol.ErrorCode, text string) {
	t.d.answerErr(r.Client, r.Req, r.Op, code, text)
}

// serves reports whether the loop can take transaction requests, and answers the request if not.
func (t *transactions) serves(r *Request) bool {
	refusal := t.d.unwritable()
	if refusal != nil {
		t.refuse(r, refusal.Code, refusal.Text)
	}
	return refusal == nil
}

// topicFor finds the topic that a request names, or answers the request.
func (t *transactions) topicFor(r *Request, id uint32, incarnation uint64, partition uint16) (Topic, bool) {
	if !t.serves(r) {
		return Topic{}, false
	}
	topic, ok := t.d.topics.Topic(uint16(id))
	switch {
	case !ok || id > math.MaxUint16 || incarnation != protocol.UnknownIncarnation && incarnation != topic.Incarnation:
		t.refuse(r, protocol.CodeUnknownTopic, "the topic was deleted or never existed; deleting a topic rolls back its pending transactions")
	case incarnation == protocol.UnknownIncarnation && topic.RefuseStale(r.Client, r.Req, r.Op):
	case t.d.topics.RefuseShare(&topic, r.Client, r.Req, r.Op):
	case topic.Name[0] == '$':
		t.refuse(r, protocol.CodeInvalidTopic, "topic names that begin with '$' are reserved for the broker: use another topic")
	case partition >= topic.Partitions:
		t.refuse(r, protocol.CodeUnknownPartition, "")
	default:
		return topic, true
	}
	return Topic{}, false
}

// liveTopic returns the topic of a scope unless it was deleted.
func (t *transactions) liveTopic(s *txScope) (Topic, bool) {
	topic, ok := t.d.topics.Topic(s.topic)
	return topic, ok && topic.Incarnation == s.incarnation
}

func (t *transactions) onPrepare(r *Request, m *protocol.TxPrepare) {
	d := t.d
	topic, ok := t.topicFor(r, m.TopicID, m.Incarnation, m.Partition)
	if !ok {
		return
	}
	w := txWaiter{client: r.Client, req: r.Req}
	t.key = appendTxKey(t.key[:0], m.Token, topic, m.Partition, m.Group)
	if tx := t.open[string(t.key)]; tx != nil && tx.state == txPreparing {
		t.wait(tx, w)
		return
	} else if tx != nil {
		t.answerPrepared(&w, tx.id)
		return
	}
	if id, _, _, ended := d.storedOutcome(t.key); ended {
		t.answerPrepared(&w, id)
		return
	}
	if err := t.admit(m); err != nil {
		t.refuse(r, err.Code, err.Text)
		return
	}
	// A token can be prepared again only after its outcome was forgotten. The ledger has moved on by then, so the id is a new one.
	id := protocol.NewTxID(uint32(d.s.state.Epoch), uint32(d.ledger.position), m.Token)
	tx := t.add(decodeTxRow(string(t.key), newTxValue(id, d.wallMs, m)))
	t.wait(tx, w)
	t.writes.Push(tx)
}

// admit checks a new transaction, whose key is in t.key, against the rules and limits.
func (t *transactions) admit(m *protocol.TxPrepare) *port.Refusal {
	var err error
	switch {
	case len(m.Batch) > protocol.MaxTxBatchLen:
		text := fmt.Sprintf("the message takes %d bytes; a transactional message is limited to %d", len(m.Batch), protocol.MaxTxBatchLen)
		return &port.Refusal{Code: protocol.CodeBatchTooLarge, Text: text}
	case len(t.open) >= maxPendingTx || t.bytes+len(t.key)+txPendingLen+len(m.Batch) > maxPendingTxBytes:
		t.totals.Refused++
		text := fmt.Sprintf("this shard has %d pending transactions of %d bytes, and the limits are %d and %d: commit or roll back some (mortarmq tx list)",
			len(t.open), t.bytes, maxPendingTx, maxPendingTxBytes)
		return &port.Refusal{Code: protocol.CodeTxLimit, Text: text}
	}
	if err = protocol.ValidateGroup(m.Group); err == nil {
		err = checkTxBatch(m.Batch)
	}
	if code, refused := protocol.CodeOf(err); refused {
		return &port.Refusal{Code: code, Text: err.Error()}
	}
	return nil
}

func (t *transactions) onEnd(r *Request, m *protocol.TxEnd) {
	d := t.d
	if d.s.cfg.Replicated && m.ID.Epoch() > uint32(d.s.state.Epoch) {
		// This node may have been replaced without knowing it, and must not call the transaction unknown.
		t.refuse(r, protocol.CodeMutationFenced, "the transaction id is from a later leader epoch than this node knows: retry, and check the handle")
		return
	}
	topic, ok := t.topicFor(r, m.TopicID, m.Incarnation, m.Partition)
	if !ok {
		return
	}
	w := txWaiter{r.Client, r.Req, m.Decision}
	t.key = appendTxKey(t.key[:0], m.ID.Token(), topic, m.Partition, m.Group)
	switch tx := t.open[string(t.key)]; {
	case m.Decision == protocol.TxUndecided:
		t.onUndecided(r, m, tx)
	case tx == nil || tx.id != m.ID || tx.state == txPreparing:
		if id, outcome, sequence, ok := d.storedOutcome(t.key); ok && id == m.ID {
			t.answerEnded(&w, outcome, sequence)
		} else {
			t.refuse(r, protocol.CodeTxUnknown, "")
		}
	case tx.state == txParked:
		t.answerEnded(&w, txDeadLettered, 0)
	case tx.state == txEnding && tx.outcome == txCommitted && m.Decision == protocol.TxRollback && mutant.Is("tx-decided-twice"):
		t.answerEnded(&w, txRolledBack, 0)
	default:
		tx.asked.answered(r.Client, m.Decision, d.now)
		if t.wait(tx, w); tx.state == txPending {
			t.decide(tx, txOutcome(m.Decision))
		}
	}
}

// decide queues the commit or rollback of a pending transaction.
func (t *transactions) decide(tx *transaction, outcome txOutcome) {
	tx.unschedule()
	if tx.state, tx.outcome = txEnding, outcome; outcome == txRolledBack {
		t.rollbacks.Push(tx)
	} else {
		t.writes.Push(tx)
	}
}

// wait has w answered when the transaction's write ends.
func (t *transactions) wait(tx *transaction, w txWaiter) {
	if len(tx.waiters) == maxTxWaiters {
		t.d.answerErr(w.client, w.req, w.op(), protocol.CodeBackpressure, "too many requests are waiting for this transaction: retry")
		return
	}
	tx.waiters = append(tx.waiters, w)
}

// answerWaiters calls answer for each request that waits for tx, and forgets them.
func (tx *transaction) answerWaiters(answer func(*txWaiter)) {
	for i := range tx.waiters {
		answer(&tx.waiters[i])
	}
	clear(tx.waiters)
	tx.waiters = tx.waiters[:0]
}

func (t *transactions) refuseWaiters(tx *transaction, code protocol.ErrorCode, text string) {
	tx.answerWaiters(func(w *txWaiter) { t.d.answerErr(w.client, w.req, w.op(), code, text) })
}

func (t *transactions) answerPrepared(w *txWaiter, id protocol.TxID) {
	d := t.d
	d.frame = id.AppendOK(d.frame[:0])
	w.client.Complete(w.req, d.frame)
	d.flushLater(w.client)
}

// txConflicts are the answers to a decision that differs from the outcome.
var txConflicts = map[txOutcome]protocol.ErrorCode{
	txCommitted: protocol.CodeTxCommitted, txRolledBack: protocol.CodeTxRolledBack, txDeadLettered: protocol.CodeTxDeadLettered,
}

func (t *transactions) answerEnded(w *txWaiter, outcome txOutcome, sequence uint64) {
	d := t.d
	if txOutcome(w.decision) != outcome {
		d.answerErr(w.client, w.req, protocol.OpTxEnd, txConflicts[outcome], "")
		return
	}
	d.frame = (&protocol.TxEndResult{Sequence: sequence}).AppendOK(d.frame[:0])
	w.client.Complete(w.req, d.frame)
	d.flushLater(w.client)
}
