package txn

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxListens bounds the topics and producer groups that one connection answers checks for.
	maxListens = 64
	// maxSilence is how long a producer group may answer no check before its unanswered ones count. It is twice the
	// time that the Go client gives a checker.
	maxSilence = time.Minute
	// assumedCheckers is how many checks a client without TxListen.Answers is assumed to run at once, in order.
	assumedCheckers = 8
)

// producerGroup is the connections that answer the checks of one topic and producer group.
type producerGroup struct {
	producers []*producer
	// heardAt is when one of them last answered a check, on the clock of the timers; 0 if none has.
	heardAt atomic.Int64
}

// producer is one connection's membership of a producerGroup. Its plain fields change only during a pause.
type producer struct {
	client  port.Client
	group   *producerGroup
	answers bool // protocol.TxListen.Answers
	closed  bool
	// sent numbers its checks, and reached is the highest number that it has answered.
	sent, reached atomic.Uint64
}

// openCheck is a check that has no answer yet. The zero value is none.
type openCheck struct {
	producer *producer
	// first is the number of the producer's earliest check of the transaction, which an answer may belong to.
	number, first uint64
	at            time.Duration
}

// put makes q a new check that was sent to p.
func (q *openCheck) put(p *producer, now time.Duration) {
	q.number, q.at = p.sent.Add(1), now
	if q.producer != p {
		q.producer, q.first = p, q.number
	}
}

// waits reports whether the check is still waiting for a checker, or running, and so has not failed.
func (q *openCheck) waits(now time.Duration) bool {
	p := q.producer
	if p == nil {
		return false
	}
	heardAt := time.Duration(p.group.heardAt.Load())
	if p.answers {
		return p.closed || now < max(q.at, heardAt)+maxSilence
	}
	// Silence may mean undecided, unless the producer is visibly working through the checks before this one.
	return heardAt != 0 && now < heardAt+maxSilence && q.number > p.reached.Load()+assumedCheckers
}

// answered notes a TX_END for the transaction.
func (q *openCheck) answered(by port.Client, decision protocol.TxDecision, now time.Duration) {
	p := q.producer
	if p == nil {
		return
	}
	p.group.heardAt.Store(int64(max(now, 1)))
	if by.ID() == p.client.ID() && q.first > p.reached.Load() {
		p.reached.Store(q.first) // a lower number from another loop may win, which the next answer corrects
	}
	if decision == protocol.TxUndecided {
		*q = openCheck{}
	}
}

// producerTable has the connections that answer checks. They change only during a pause.
type producerTable struct {
	byScope  map[scope]*producerGroup // none is empty
	byClient map[uint64][]scope
}

func (t *Manager) onListen(r *port.Request, m *protocol.TxListen) {
	topic, ok := t.topicFor(r, m.TopicID, m.Incarnation, 0)
	if !ok {
		return
	}
	p, key, id := t.producers, scope{topic.ID, topic.Incarnation, string(m.Group)}, r.Client.ID()
	switch {
	case slices.Contains(p.byClient[id], key):
	case len(p.byClient[id]) == maxListens:
		const text = "a connection answers checks for at most %d topics and producer groups: open another one"
		t.refuse(r, protocol.CodeTxLimit, fmt.Sprintf(text, maxListens))
		return
	default:
		g := p.byScope[key]
		if g == nil {
			g = new(producerGroup)
			p.byScope[key] = g
			for _, peer := range t.peers {
				peer.hasten(func(tx *transaction) bool { return tx.unasked && tx.scope == key })
			}
		}
		g.producers = append(g.producers, &producer{client: r.Client, group: g, answers: m.Answers})
		p.byClient[id] = append(p.byClient[id], key)
	}
	t.reply(r.Client, r.Req, protocol.AppendOKEmpty(t.frame[:0], r.Op))
}

// AnswersChecks reports whether a connection has sent TX_LISTEN. Only the coordinator calls it, at any time.
func (s *Service) AnswersChecks(c port.Client) bool { return len(s.producers.byClient[c.ID()]) > 0 }

// ForgetProducer sends no more checks to a connection that has closed. It needs a pause.
func (s *Service) ForgetProducer(c port.Client) {
	p := &s.producers
	for _, key := range p.byClient[c.ID()] {
		g := p.byScope[key]
		at := slices.IndexFunc(g.producers, func(o *producer) bool { return o.client.ID() == c.ID() })
		g.producers[at].closed = true
		g.producers = slices.Delete(g.producers, at, at+1)
		if len(g.producers) == 0 {
			delete(p.byScope, key)
		}
	}
	delete(p.byClient, c.ID())
}

// onUndecided takes a producer's answer that it cannot decide yet, which makes the check count.
func (t *Manager) onUndecided(r *port.Request, m *protocol.TxEnd, tx *transaction) error {
	if len(t.producers.byClient[r.Client.ID()]) == 0 {
		const text = "TX_END without a decision only answers a check: send TX_LISTEN first"
		return &protocol.Error{Code: protocol.CodeMalformedPayload, Message: text}
	}
	if tx != nil && tx.id == m.ID {
		tx.asked.answered(r.Client, m.Decision, t.Clock.Now())
	}
	t.reply(r.Client, r.Req, new(protocol.TxEndResult).AppendOK(t.frame[:0]))
	return nil
}
