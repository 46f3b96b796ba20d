package delivery

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxTxListens bounds the topics and producer groups that one connection answers checks for.
	maxTxListens = 64
	// txSilence is how long a producer group may answer no check before its unanswered ones count. It is twice the time
	// that the Go client gives a checker.
	txSilence = time.Minute
	// txCheckers is how many checks a client without TxListen.Answers is taken to run at once, in order of arrival.
	txCheckers = 8
)

// txProducerGroup is the connections that answer the checks of one topic and producer group.
type txProducerGroup struct {
	producers []*txProducer
	// heardAt is when one of them last answered a check, on the clock of the timers; 0 if none has.
	heardAt atomic.Int64
}

// txProducer is one connection's membership of a txProducerGroup. Its plain fields change only during a pause.
type txProducer struct {
	client  Client
	group   *txProducerGroup
	answers bool // protocol.TxListen.Answers
	closed  bool
	// sent numbers its checks, and reached is the highest number that it has answered.
	sent, reached atomic.Uint64
}

// txQuestion is a check that has no answer yet. The zero value is none.
type txQuestion struct {
	producer *txProducer
	// first is the number of the producer's earliest check of the transaction, which an answer may belong to.
	number, first uint64
	at            time.Duration
}

// put makes q a new check that was sent to p.
func (q *txQuestion) put(p *txProducer, now time.Duration) {
	if q.number, q.at = p.sent.Add(1), now; q.producer != p {
		q.producer, q.first = p, q.number
	}
}

// waits reports whether the check is still waiting for a checker, or running, and so has not failed.
func (q *txQuestion) waits(now time.Duration) bool {
	p := q.producer
	if p == nil {
		return false
	}
	heardAt := time.Duration(p.group.heardAt.Load())
	if p.answers {
		return p.closed || now < max(q.at, heardAt)+txSilence
	}
	// Silence may mean undecided, unless the producer is visibly working through the checks before this one.
	return heardAt != 0 && now < heardAt+txSilence && q.number > p.reached.Load()+txCheckers
}

// answered notes a TX_END for the transaction.
func (q *txQuestion) answered(by Client, decision protocol.TxDecision, now time.Duration) {
	p := q.producer
	if p == nil {
		return
	}
	p.group.heardAt.Store(int64(max(now, 1)))
	if by.ID() == p.client.ID() && q.first > p.reached.Load() {
		p.reached.Store(q.first) // a lower number from another loop may win, which the next answer corrects
	}
	if decision == protocol.TxUndecided {
		*q = txQuestion{}
	}
}

// txProducers are the connections that answer checks. They change only during a pause.
type txProducers struct {
	byScope  map[txScope]*txProducerGroup // none is empty
	byClient map[uint64][]txScope
}

func newTxProducers() txProducers {
	return txProducers{make(map[txScope]*txProducerGroup), make(map[uint64][]txScope)}
}

func (t *transactions) onListen(r *Request, m *protocol.TxListen) {
	topic, ok := t.topicFor(r, m.TopicID, m.Incarnation, 0)
	if !ok {
		return
	}
	p, scope, id := &t.d.s.txProducers, txScope{topic.ID, topic.Incarnation, string(m.Group)}, r.Client.ID()
	switch {
	case slices.Contains(p.byClient[id], scope):
	case len(p.byClient[id]) == maxTxListens:
		t.refuse(r, protocol.CodeTxLimit, fmt.Sprintf("a connection answers checks for at most %d topics and producer groups: open another one", maxTxListens))
		return
	default:
		g := p.byScope[scope]
		if g == nil {
			g = new(txProducerGroup)
			p.byScope[scope] = g
			for _, d := range t.d.s.loops {
				d.txns.hasten(func(tx *transaction) bool { return tx.unasked && tx.txScope == scope })
			}
		}
		g.producers = append(g.producers, &txProducer{client: r.Client, group: g, answers: m.Answers})
		p.byClient[id] = append(p.byClient[id], scope)
	}
	t.d.answerOK(r.Client, r.Req, r.Op)
}

// AnswersChecks reports whether a connection has sent TX_LISTEN. Only the coordinator calls it, at any time.
func (s *Service) AnswersChecks(c Client) bool { return len(s.txProducers.byClient[c.ID()]) > 0 }

// ForgetProducer sends no more checks to a connection that has closed.
func (s *Service) ForgetProducer(c Client) {
	p := &s.txProducers
	for _, scope := range p.byClient[c.ID()] {
		g := p.byScope[scope]
		at := slices.IndexFunc(g.producers, func(o *txProducer) bool { return o.client.ID() == c.ID() })
		g.producers[at].closed = true
		if g.producers = slices.Delete(g.producers, at, at+1); len(g.producers) == 0 {
			delete(p.byScope, scope)
		}
	}
	delete(p.byClient, c.ID())
}

// onUndecided takes a producer's answer that it cannot decide yet, which makes the check count.
func (t *transactions) onUndecided(r *Request, m *protocol.TxEnd, tx *transaction) {
	d := t.d
	if len(d.s.txProducers.byClient[r.Client.ID()]) == 0 {
		const text = "TX_END without a decision only answers a check: send TX_LISTEN first"
		d.refuseMalformed(r, &protocol.Error{Code: protocol.CodeMalformedPayload, Message: text})
		return
	}
	if tx != nil && tx.id == m.ID {
		tx.asked.answered(r.Client, m.Decision, d.now)
	}
	d.frame = new(protocol.TxEndResult).AppendOK(d.frame[:0])
	r.Client.Complete(r.Req, d.frame)
	d.flushLater(r.Client)
}
