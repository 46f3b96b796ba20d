package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// Some runs have transactional producers on a topic of their own. They commit, roll back, contradict each other, die before deciding or never
// decide. txn_check.go compares what they were told with what the disks hold.

const (
	txTopic      = "payments"
	txGroup      = "checkout"
	txPartitions = 2
)

// The situations of transactions.
const (
	txCommitted     = "transaction committed"
	txChecked       = "transaction decided by a check"
	txContradicted  = "contradicting decision refused"
	txLettered      = "transaction dead-lettered"
	longTxCommitted = "transaction outlasts the clock faults"
	txLotResumed    = "dead-lettering of transactions resumed"
)

// txPlan is what the producers do with a transaction once it is prepared.
type txPlan uint8

const (
	planCommit txPlan = iota
	planRollback
	planRace // both decisions, at about the same time
	planDie  // nothing; a checker decides
	planLate // a commit at about the time when the broker gives up
	planNever
	txPlans        // how many are drawn at random
	planLateCommit // a commit after the faults, long before its timeout
)

// simTx is a transaction as its producers know it.
type simTx struct {
	number    uint64
	partition uint16
	plan      txPlan
	value     []byte
	schedule  protocol.TxSchedule

	id       protocol.TxID // zero until the broker has disclosed it
	sent     [3]bool       // by decision
	outcome  string        // as answered; empty if there was no answer
	sequence uint64
}

// txLoad is the transactional producers of a run.
type txLoad struct {
	s       *scenario
	topic   uint16
	all     []*simTx
	waiting int // decisions without an answer
	// risk is the probability that a node loses power within a time after it was sent a commit.
	risk   float64
	within time.Duration
}

// beginTransactions declares the topic while there are faults, and starts the producers.
func (s *scenario) beginTransactions() {
	s.insist((&protocol.Declare{Topic: []byte(txTopic), Partitions: txPartitions}).AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			s.w.fail("malformed response to DECLARE: %v", err)
			return
		}
		s.txs, s.created[res.TopicID] = txLoad{s: s, topic: res.TopicID, within: 3 * time.Millisecond}, txTopic
		if s.w.chance(0.4) {
			s.txs.risk = 0.3
		}
		s.strikeAfter(logevent.TxDeadLetterStored, 0.3, s.txs.within)
		if s.w.longLimits {
			s.txs.prepareLateCommit()
		}
		s.txs.burst()
		for range s.w.rng.IntN(3) {
			s.txs.listen()
		}
	})
}

// strike may end a node's process within the time that a round or two take. Random faults would rarely hit that.
func (l *txLoad) strike(h *host, probability float64) {
	if w := l.s.w; w.chance(probability) {
		w.after(w.between(0, l.within), func() {
			if !l.s.quiet && l.s.allUp() {
				l.s.powerCut(h)
			}
		})
	}
}

// dial connects to a node that offers transactions, mostly the leader; nil if that fails.
func (l *txLoad) dial() *session {
	w, h := l.s.w, l.s.serving()
	if h == nil || w.chance(0.2) {
		h = w.hosts[w.rng.IntN(len(w.hosts))]
	}
	return w.dial(h)
}

// repeat sends a request on new connections until answered accepts an answer or wanted reports false. Earlier attempts may still be answered.
func (l *txLoad) repeat(op protocol.Op, frame []byte, wanted func() bool, answered func(result []byte, err error) bool) {
	w, done := l.s.w, false
	var try func()
	try = func() {
		if done || !wanted() {
			return
		}
		if c := l.dial(); c != nil {
			c.ask(op, frame, func(result []byte, err error) {
				c.close()
				done = answered(result, err) || done
			})
		}
		w.after(w.between(time.Millisecond, 400*time.Millisecond), try)
	}
	try()
}

// burst prepares a few transactions at once, again and again while there are faults.
func (l *txLoad) burst() {
	w := l.s.w
	if l.s.quiet {
		return
	}
	w.after(w.between(0, 600*time.Millisecond), l.burst)
	for range 1 + w.rng.IntN(5) {
		size := 8 + w.rng.IntN(200)
		if w.chance(0.005) {
			size = 70 << 10 // more than a round
		}
		ms := func(lo, hi int) uint32 { return uint32(lo + w.rng.IntN(hi-lo)) }
		tx := &simTx{
			number: uint64(len(l.all)), partition: uint16(w.rng.IntN(txPartitions)), plan: txPlan(w.rng.IntN(int(txPlans))), value: make([]byte, size),
			schedule: protocol.TxSchedule{CheckAfterMs: ms(100, 500), CheckIntervalMs: ms(100, 400), MaxChecks: uint16(ms(1, 5)), TimeoutMs: ms(300, 2500)},
		}
		binary.BigEndian.PutUint64(tx.value, tx.number)
		l.all = append(l.all, tx)
		l.prepare(tx)
	}
}

// prepareLateCommit prepares a transaction whose timeout and checks outlast the run.
func (l *txLoad) prepareLateCommit() {
	tx := &simTx{number: uint64(len(l.all)), plan: planLateCommit, schedule: protocol.TxSchedule{
		CheckAfterMs: 500, CheckIntervalMs: 500, MaxChecks: math.MaxUint16, TimeoutMs: uint32(longLife.Milliseconds()),
	}}
	tx.value = binary.BigEndian.AppendUint64(nil, tx.number)
	l.all = append(l.all, tx)
	l.prepare(tx)
}

func (l *txLoad) prepare(tx *simTx) {
	var b batch.Builder
	b.Add(&batch.Message{Value: tx.value})
	m := protocol.TxPrepare{
		TopicID: uint32(l.topic), Partition: tx.partition, Schedule: tx.schedule, Group: []byte(txGroup), Batch: b.Finish(nil, batch.None),
	}
	binary.BigEndian.PutUint64(m.Token[4:], tx.number)
	began, until := false, l.s.w.now+2*time.Second
	// This transaction does not time out if its response was lost, so its producer keeps asking.
	wanted := func() bool { return l.s.w.now < until || tx.plan == planLateCommit }
	l.repeat(protocol.OpTxPrepare, m.AppendFrame(nil), wanted, func(result []byte, err error) bool {
		var id protocol.TxID
		if err != nil || id.Decode(result) != nil {
			return false
		}
		l.disclosed(tx, id)
		if !began {
			began = true
			l.follow(tx)
		}
		return true
	})
}

func (l *txLoad) disclosed(tx *simTx, id protocol.TxID) {
	if tx.id != (protocol.TxID{}) && tx.id != id {
		l.s.w.fail("transaction %d was prepared twice, as %v and %v", tx.number, tx.id, id)
	}
	tx.id = id
}

// follow carries out the plan of a prepared transaction.
func (l *txLoad) follow(tx *simTx) {
	w := l.s.w
	later := func(lo, hi time.Duration, decision protocol.TxDecision) {
		l.waiting++
		w.after(w.between(lo, hi), func() {
			l.waiting--
			l.end(tx, decision)
		})
	}
	switch timeout := time.Duration(tx.schedule.TimeoutMs) * time.Millisecond; tx.plan {
	case planCommit:
		later(0, 100*time.Millisecond, protocol.TxCommit)
	case planRollback:
		later(0, 100*time.Millisecond, protocol.TxRollback)
	case planRace:
		later(0, time.Millisecond, protocol.TxCommit)
		later(0, time.Millisecond, protocol.TxRollback)
	case planLate:
		later(timeout-3*time.Millisecond, timeout+3*time.Millisecond, protocol.TxCommit)
	case planLateCommit:
		later(10*time.Second, 12*time.Second, protocol.TxCommit)
	case planDie, planNever, txPlans:
	}
}

// end sends a decision until the broker says how the transaction ended.
func (l *txLoad) end(tx *simTx, decision protocol.TxDecision) {
	m := protocol.TxEnd{TopicID: uint32(l.topic), Partition: tx.partition, ID: tx.id, Decision: decision, Group: []byte(txGroup)}
	tx.sent[decision] = true
	l.waiting++
	if leader := l.s.serving(); leader != nil && decision == protocol.TxCommit {
		l.strike(leader, l.risk)
	}
	first := true
	l.repeat(protocol.OpTxEnd, m.AppendFrame(nil), func() bool { return true }, func(result []byte, err error) bool {
		if !l.ended(tx, decision, result, err) {
			return false
		}
		if first {
			first = false
			l.waiting--
		}
		return true
	})
}

// The outcomes, as failures name them.
const (
	outcomeCommitted    = "committed"
	outcomeRolledBack   = "rolled back"
	outcomeDeadLettered = "dead-lettered"
)

// ended checks an answer to a decision against the earlier ones, and reports whether it was final.
func (l *txLoad) ended(tx *simTx, decision protocol.TxDecision, result []byte, err error) bool {
	w, outcome := l.s.w, outcomeRolledBack
	var res protocol.TxEndResult
	switch {
	case errors.Is(err, protocol.CodeTxUnknown):
		w.fail("transaction %d was prepared, and is now unknown", tx.number)
	case errors.Is(err, protocol.CodeTxDeadLettered):
		outcome = outcomeDeadLettered
	case errors.Is(err, protocol.CodeTxCommitted):
		outcome = outcomeCommitted
	case errors.Is(err, protocol.CodeTxRolledBack):
	case err != nil || res.Decode(result) != nil:
		return false
	case decision == protocol.TxCommit:
		if tx.sequence != 0 && tx.sequence != res.Sequence {
			w.fail("transaction %d was committed at %d and at %d", tx.number, tx.sequence, res.Sequence)
		}
		outcome, tx.sequence = outcomeCommitted, res.Sequence
		w.count(txCommitted)
	}
	if tx.plan == planLateCommit && outcome == outcomeDeadLettered {
		w.fail("transaction %d times out early by true time", tx.number)
	} else if tx.plan == planLateCommit {
		w.count(longTxCommitted)
	}
	if err != nil {
		w.count(txContradicted)
	}
	if tx.outcome != "" && tx.outcome != outcome {
		w.fail("transaction %d has two outcomes: %s and %s", tx.number, tx.outcome, outcome)
	}
	tx.outcome = outcome
	return true
}

// listen is a producer that answers checks. It changes its connection every second or so, while there are faults.
func (l *txLoad) listen() {
	w, c := l.s.w, l.dial()
	if c != nil {
		m := protocol.TxListen{TopicID: uint32(l.topic), Group: []byte(txGroup), Answers: w.chance(0.5)}
		c.push = func(_ protocol.Op, payload []byte, _ sending) {
			if undecided := l.checked(payload); undecided != nil && m.Answers {
				c.ask(protocol.OpTxEnd, undecided.AppendFrame(nil), func([]byte, error) {})
			}
		}
		c.ask(protocol.OpTxListen, m.AppendFrame(nil), func([]byte, error) {})
	}
	w.after(w.between(100*time.Millisecond, 1500*time.Millisecond), func() {
		c.close()
		if !l.s.quiet {
			l.listen()
		}
	})
}

// checked handles a TX_CHECK. It returns the answer if that is undecided.
func (l *txLoad) checked(payload []byte) *protocol.TxEnd {
	var m protocol.TxCheck
	if err := m.Decode(payload); err != nil {
		l.s.w.fail("a malformed TX_CHECK: %v", err)
		return nil
	}
	token := m.ID.Token()
	tx := l.all[binary.BigEndian.Uint64(token[4:])]
	if !bytes.Contains(m.Batch, tx.value) || m.Partition != tx.partition || m.Checks > tx.schedule.MaxChecks {
		l.s.w.fail("check %d of transaction %d does not match what was prepared", m.Checks, tx.number)
	}
	l.disclosed(tx, m.ID)
	if tx.plan == planDie {
		l.s.w.count(txChecked)
		l.end(tx, protocol.TxCommit+protocol.TxDecision(tx.number%2))
		return nil
	}
	return &protocol.TxEnd{TopicID: m.TopicID, Partition: m.Partition, ID: m.ID, Group: m.Group}
}
