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
	// maxSilence is how long a producer group may go without responding before its pending checks count as failed. It
	// is twice the time that the Go client gives a checker.
	maxSilence = time.Minute
	// assumedCheckers is how many checks a client without TxListen.Answers is assumed to run at once, in order.
	assumedCheckers = 8
)

// producerGroup is the connections that answer the checks of one topic and producer group.
type producerGroup struct {
	producers []*producer
	// lastResponseAt is the Clock.Now at which a producer last responded to a check, or 0 if none has.
	lastResponseAt atomic.Int64
}

// producer is one connection's membership of a producerGroup. Its plain fields change only during a pause.
type producer struct {
	client         port.Client
	group          *producerGroup
	alwaysResponds bool // protocol.TxListen.Answers
	closed         bool
	// Checks are numbered for each producer. These are the highest numbers that were sent and responded to.
	lastSent, lastResponded atomic.Uint64
}

// pendingCheck is a check that has no response yet. The zero value means that there is none.
type pendingCheck struct {
	producer *producer
	// number is that of the latest check, and firstNumber that of the first check of this transaction that the producer
	// was sent. A response may belong to either.
	number, firstNumber uint64
	sentAt              time.Duration
}

// recordSent records that a new check was sent to p.
func (q *pendingCheck) recordSent(p *producer, now time.Duration) {
	q.number, q.sentAt = p.lastSent.Add(1), now
	if q.producer != p {
		q.producer, q.firstNumber = p, q.number
	}
}

// inProgress reports whether the check is still waiting for a checker, or running, and so has not failed.
func (q *pendingCheck) inProgress(now time.Duration) bool {
	p := q.producer
	if p == nil {
		return false
	}
	respondedAt := time.Duration(p.group.lastResponseAt.Load())
	if p.alwaysResponds {
		return p.closed || now < max(q.sentAt, respondedAt)+maxSilence
	}
	// Silence may mean undecided, unless the producer is visibly working through the checks before this one.
	return respondedAt != 0 && now < respondedAt+maxSilence && q.number > p.lastResponded.Load()+assumedCheckers
}

// recordResponse records a TX_END for the transaction as progress of the producer group.
func (q *pendingCheck) recordResponse(by port.Client, decision protocol.TxDecision, now time.Duration) {
	p := q.producer
	if p == nil {
		return
	}
	p.group.lastResponseAt.Store(int64(max(now, 1)))
	if by.ID() == p.client.ID() && q.firstNumber > p.lastResponded.Load() {
		p.lastResponded.Store(q.firstNumber) // a lower number from another loop may win, which the next answer corrects
	}
	if decision == protocol.TxUndecided {
		*q = pendingCheck{}
	}
}

// producerTable has the connections that answer checks. They change only during a pause.
type producerTable struct {
	byScope  map[scope]*producerGroup // none is empty
	byClient map[uint64][]scope
}

func (t *Manager) onListen(r *port.Request, m *protocol.TxListen) {
	topic, ok := t.requireTopic(r, m.TopicID, m.Incarnation, 0)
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
				peer.makeDue(func(tx *transaction) bool { return tx.needsProducer && tx.scope == key })
			}
		}
		g.producers = append(g.producers, &producer{client: r.Client, group: g, alwaysResponds: m.Answers})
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

// onUndecided handles a producer's response that it cannot decide yet. That ends the check, so the next one is counted.
func (t *Manager) onUndecided(r *port.Request, m *protocol.TxEnd, tx *transaction) error {
	if len(t.producers.byClient[r.Client.ID()]) == 0 {
		const text = "TX_END without a decision only answers a check: send TX_LISTEN first"
		return &protocol.Error{Code: protocol.CodeMalformedPayload, Message: text}
	}
	if tx != nil && tx.id == m.ID {
		tx.lastCheck.recordResponse(r.Client, m.Decision, t.Clock.Now())
	}
	t.reply(r.Client, r.Req, new(protocol.TxEndResult).AppendOK(t.frame[:0]))
	return nil
}
