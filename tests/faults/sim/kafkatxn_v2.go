package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/protocol"
)

// In version 2 of the transaction protocol every transaction has its own epoch. The network may therefore deliver its
// requests again during later ones, and the usual checks still apply.

const (
	kafkaLateRequest = "Kafka request arrives in a later transaction"
	kafkaWentOn      = "Kafka producer goes on after a timeout"
)

// endRequest ends the current transaction in its version of the protocol. On success next, if set, gets the producer
// for the following one.
func (p *kafkaProducer) endRequest(commit bool, next *kafkatxn.Producer) request {
	c, v2 := p.caller(), p.v2
	return func(_ *host, m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		if !v2 {
			m.End(c, commit, nil, done)
			return
		}
		m.EndV2(c, commit, p.w.rng.Int64(), nil, func(got kafkatxn.Producer, code kafkatxn.Code) {
			if code == kafkatxn.OK && got != kafkatxn.NoProducer && next != nil {
				*next = got
			}
			done(code)
		})
	}
}

// abortAfterTimeout handles a commit that was refused because the broker has aborted the transaction.
func (p *kafkaProducer) abortAfterTimeout() {
	if p.w.early(p.w.now+time.Millisecond, p.began, p.timeout) {
		p.w.fail("Kafka transaction %d was aborted before its timeout, but its producer is not fenced", p.tx.number)
	}
	p.w.count(kafkaWentOn)
	p.decide(false)
}

// delayRequests has requests of the transaction that has just ended arrive later: its end and its last batch again, and
// after an abort a batch and an offset that the broker has never seen.
func (p *kafkaProducer) delayRequests(commit bool) {
	c, tx, at, a := p.caller(), p.tx, p.lastAt, p.last
	late := func(r request, then func()) {
		if !p.w.chance(0.4) {
			return
		}
		p.l.s.soon(0, 200*time.Millisecond, func() {
			p.send(r, func(kafkatxn.Code, uint32) {
				then()
				if p.tx != tx && len(p.added) > 0 {
					p.w.count(kafkaLateRequest)
				}
			})
		})
	}
	late(p.endRequest(commit, nil), func() {})
	if !commit {
		a.Batch, a.Producer.Sequence = p.l.newBatch(tx, at), p.sequences[at]
		late(stageRequest(c, tx), func() {})
	}
	// The append ignores the outcome: its partition may have been added in time.
	late(addRequest(c, at), func() { p.l.appendTo(at, a, func(protocol.ErrorCode, uint32) {}) })
}
