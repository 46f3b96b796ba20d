package txn

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxScopesPerConnection bounds the pairs of topic and producer group for which one connection receives checks.
	maxScopesPerConnection = 64
	// maxProducerSilence is how long a producer group may go without responding before its pending checks count as
	// failed. It is twice the time that the Go client allows the application for one check.
	maxProducerSilence = time.Minute
	// assumedConcurrentChecks is how many checks a client is assumed to run at once, in the order of their arrival. It
	// applies to clients that have not promised a response to every check (TxListen.Answers).
	assumedConcurrentChecks = 8
)

// producerGroup is the connections that answer the checks of one topic and producer group.
type producerGroup struct {
	producers []*producer
	// lastResponseAt is the Clock.Now at which a producer last responded to a check, or 0 if none has.
	lastResponseAt atomic.Int64
}

// producer is one connection's membership of a producerGroup. Its non-atomic fields change only while the loops are
// paused.
type producer struct {
	client         port.Client
	producerGroup  *producerGroup
	alwaysResponds bool // it has promised a response to every check; see TxListen.Answers
	closed         bool
	// The checks sent to each producer are numbered. These fields hold the highest number that was sent, and the
	// highest that got a response.
	lastSentCheckNumber, lastRespondedCheckNumber atomic.Uint64
}

// pendingCheck is a check that has no response yet. The zero value means that there is none.
type pendingCheck struct {
	producer *producer
	// number is the number of the latest check of this transaction. firstNumber is the number of the first check of
	// this transaction that went to the same producer. A response does not say which check it answers, so it may belong
	// to either.
	number, firstNumber uint64
	sentAt              time.Duration
}

// recordSent records that a new check was sent to p.
func (q *pendingCheck) recordSent(p *producer, now time.Duration) {
	q.number, q.sentAt = p.lastSentCheckNumber.Add(1), now
	if q.producer != p {
		q.producer, q.firstNumber = p, q.number
	}
}

// inProgress reports whether the check is presumably still queued or running at the producer, and so has not failed.
func (q *pendingCheck) inProgress(now time.Duration) bool {
	p := q.producer
	if p == nil {
		return false
	}
	respondedAt := time.Duration(p.producerGroup.lastResponseAt.Load())
	if p.alwaysResponds {
		return p.closed || now < max(q.sentAt, respondedAt)+maxProducerSilence
	}
	// This producer does not respond when it is undecided, so silence normally ends the check. The check counts as in
	// progress only while the producer is still responding to much earlier checks.
	return respondedAt != 0 && now < respondedAt+maxProducerSilence &&
		q.number > p.lastRespondedCheckNumber.Load()+assumedConcurrentChecks
}

// recordResponse records that a TX_END has arrived for the checked transaction, which shows that its producer group is
// still responding.
func (q *pendingCheck) recordResponse(by port.Client, decision protocol.TxDecision, now time.Duration) {
	p := q.producer
	if p == nil {
		return
	}
	p.producerGroup.lastResponseAt.Store(int64(max(now, 1)))
	if by.ID() == p.client.ID() && q.firstNumber > p.lastRespondedCheckNumber.Load() {
		p.lastRespondedCheckNumber.Store(q.firstNumber) // a race may lower this; the next response corrects it
	}
	if decision == protocol.TxUndecided {
		*q = pendingCheck{}
	}
}

// producerTable has the connections that respond to checks. It changes only while the loops are paused.
type producerTable struct {
	byScope  map[producerScope]*producerGroup // a group is removed with its last producer
	byClient map[uint64][]producerScope
}

func (t *Manager) onListen(r *port.Request, m *protocol.TxListen) {
	topic, ok := t.requireTopic(r, m.TopicID, m.Incarnation, 0)
	if !ok {
		return
	}
	p, key, id := t.producerTable, producerScope{topic.ID, topic.Incarnation, string(m.Group)}, r.Client.ID()
	switch {
	case slices.Contains(p.byClient[id], key):
	case len(p.byClient[id]) == maxScopesPerConnection:
		const text = "a connection answers checks for at most %d topics and producer groups: open another one"
		t.refuse(r, protocol.CodeTxLimit, fmt.Sprintf(text, maxScopesPerConnection))
		return
	default:
		g := p.byScope[key]
		if g == nil {
			g = new(producerGroup)
			p.byScope[key] = g
			for _, peer := range t.allManagers {
				peer.makeTimersDue(func(tx *transaction) bool { return tx.awaitsProducer && tx.producerScope == key })
			}
		}
		g.producers = append(g.producers, &producer{client: r.Client, producerGroup: g, alwaysResponds: m.Answers})
		p.byClient[id] = append(p.byClient[id], key)
	}
	t.reply(r.Client, r.Req, protocol.AppendOKEmpty(t.scratchFrame[:0], r.Op))
}

// AnswersChecks reports whether a connection has sent TX_LISTEN. Only the coordinator calls it, at any time.
func (s *Service) AnswersChecks(c port.Client) bool { return len(s.producerTable.byClient[c.ID()]) > 0 }

// RemoveProducer stops sending checks to a connection that has closed. Call it only while the loops are paused.
func (s *Service) RemoveProducer(c port.Client) {
	p := &s.producerTable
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

// onUndecided handles a producer's response that it cannot decide yet. The response ends the current check, so the next
// check counts toward MaxChecks.
func (t *Manager) onUndecided(r *port.Request, m *protocol.TxEnd, tx *transaction) error {
	if len(t.producerTable.byClient[r.Client.ID()]) == 0 {
		const text = "TX_END without a decision only answers a check: send TX_LISTEN first"
		return &protocol.Error{Code: protocol.CodeMalformedPayload, Message: text}
	}
	if tx != nil && tx.id == m.ID {
		tx.lastCheck.recordResponse(r.Client, m.Decision, t.Clock.Now())
	}
	t.reply(r.Client, r.Req, new(protocol.TxEndResult).AppendOK(t.scratchFrame[:0]))
	return nil
}
