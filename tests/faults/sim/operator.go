package sim

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

// One run in operatorRuns has a group whose retries are due only after an hour. Its failed jobs move on only when an
// operator retries or dead-letters them, which goes on throughout the faults. operator_check.go has the rules.
const (
	operatorRuns, operatorSeed = 19, 0

	invoiceTopic, invoiceGroup = "invoices", "collectors"
	invoicePartitions          = 2
	invoiceKeys                = 10
	maxInvoices                = 80
)

// The situations of that workload.
const (
	retriedNow      = "message retried by an operator"
	deadLetteredNow = "message dead-lettered by an operator"
	runningJobKept  = "operator refused a running job"
	runningJobTaken = "operator took a running job by force"
	overrideKept    = "operator's change checked on a later leader"
)

var operatorSituations = []string{retriedNow, deadLetteredNow, runningJobKept, runningJobTaken, overrideKept}

// operatorLoad is the producer, the workers and the operator of that group.
type operatorLoad struct {
	s     *scenario
	w     *world
	topic uint16
	group *group
	rules *operatorRules
	sent  int
}

func (s *scenario) beginOperator() {
	w := s.w
	d := protocol.Declare{Topic: []byte(invoiceTopic), Partitions: invoicePartitions}
	s.insist(d.AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			w.fail("malformed response to DECLARE: %v", err)
		}
		if s.quiet {
			return
		}
		shared, ordered := w.chance(0.7), w.chance(0.7)
		ordered = ordered && shared // the retry delays of an ordered partition are too short
		l := &operatorLoad{s: s, w: w, topic: res.TopicID, rules: newOperatorRules(w, shared, ordered)}
		s.operator, s.created[l.topic] = l, invoiceTopic
		l.group = newGroup(w, invoiceGroup, l.topic, false)
		l.group.jobs = &jobs{shared: shared, own: fmt.Appendf(nil,
			`{"shared":%t,"ordered":%t,"max_attempts":65535,"retry":[3600000]}`, shared, ordered)}
		l.group.streams, l.group.unrecorded = true, l.work
		for range 1 + w.rng.IntN(2) {
			l.group.join(newRecord(w))
		}
		s.often(150*time.Millisecond, l.publish)
		l.attend()
	})
}

// stop ends the workers. l may be nil, also for check.
func (l *operatorLoad) stop() {
	if l != nil {
		l.group.stop()
	}
}

func (l *operatorLoad) check() {
	if l != nil {
		l.rules.checkEnd()
	}
}

// dial connects to the leader, or sometimes to any node. It returns nil if that is down.
func (l *operatorLoad) dial() *session {
	h := l.s.serving()
	if h == nil || l.w.chance(0.1) {
		h = l.w.hosts[l.w.rng.IntN(len(l.w.hosts))]
	}
	return l.w.dial(h)
}

// publish sends a job whose value is its key and how often it fails. It does not repeat it after an error.
func (l *operatorLoad) publish() {
	if l.sent == maxInvoices {
		return
	}
	c := l.dial()
	if c == nil {
		return
	}
	l.sent++
	key, failures := byte(l.w.rng.IntN(invoiceKeys)), uint16(max(l.w.rng.IntN(6)-2, 0))
	pub := protocol.Pub{
		TopicID: l.topic, Partition: uint16(key % invoicePartitions), Flags: uint16(protocol.DurabilityQuorum),
		Key: []byte{key}, Value: binary.BigEndian.AppendUint16([]byte{key}, failures),
	}
	c.publish(pub, func(res protocol.PubResult, err error) {
		c.close()
		if err == nil {
			l.rules.stored(place{l.topic, pub.Partition, res.Sequence}, key)
		}
	})
}

// work runs a job.
func (l *operatorLoad) work(worker *consumer, m protocol.Msg, sent sending) {
	at, s := place{m.TopicID, m.Partition, m.Sequence}, worker.s
	sent.epoch = replica.Epoch(m.DeliveryID >> deliveryCounterBits) // see consumer.message
	held := &lease{holder: worker, session: s, sent: sent}
	job := l.rules.delivered(at, m.Value[0], m.Attempt, held)
	if !l.s.quiet && l.w.chance(0.1) {
		l.w.after(l.w.between(0, 50*time.Millisecond), func() { l.interrupt(at) })
	}
	l.w.after(l.w.between(0, 200*time.Millisecond), func() {
		if s.ended {
			return
		}
		held.answered = true
		if m.Attempt > binary.BigEndian.Uint16(m.Value[1:]) {
			job.mayHaveEnded = true
			worker.ask(protocol.OpAck, ackFrame(worker, &m), func([]byte) {})
			return
		}
		nack, asked := nackOf(worker, &m), l.w.now
		nack.Reason = protocol.NackRetryLater
		worker.ask(protocol.OpNack, nack.AppendFrame(nil), func([]byte) { job.nacked(m.Attempt, asked) })
	})
}

// attend lists the waiting messages and acts on them, until the run has drained.
func (l *operatorLoad) attend() {
	if l.s.topics != nil {
		return
	}
	l.w.after(l.w.between(50*time.Millisecond, 400*time.Millisecond), l.attend)
	list := protocol.Retries{Limit: protocol.MaxListedRetries, Flags: protocol.RetriesAllPartitions}
	l.ask(list, func(r *protocol.RetriesResult) {
		if len(r.List) > 0 {
			l.intervene(r.List[l.w.rng.IntN(len(r.List))])
		}
	})
}

// interrupt asks to dead-letter a job that is probably running.
func (l *operatorLoad) interrupt(at place) {
	m := protocol.Retries{Action: protocol.RetriesDeadLetter, Partition: at.partition, Sequence: at.seq}
	if l.w.chance(0.5) {
		m.Flags = protocol.RetriesForce
	}
	l.ask(m, nil)
}

// intervene retries or dead-letters a message that was listed, or all that wait.
func (l *operatorLoad) intervene(listed protocol.WaitingRetry) {
	m := protocol.Retries{Action: protocol.RetriesRetry, Partition: listed.Partition, Sequence: listed.Sequence}
	all := l.s.quiet || l.w.chance(0.2)
	if !l.s.quiet && l.w.chance(0.25) {
		m.Action, all = protocol.RetriesDeadLetter, l.w.chance(0.05)
	}
	if all {
		m.Flags = protocol.RetriesAllMessages
	}
	if l.s.quiet {
		m.Flags |= protocol.RetriesAllPartitions
	}
	l.ask(m, nil)
}

// ask sends a request once, and passes its outcome to the rules. then, if set, gets a result.
func (l *operatorLoad) ask(m protocol.Retries, then func(*protocol.RetriesResult)) {
	c := l.dial()
	if c == nil {
		return
	}
	m.TopicID, m.Incarnation, m.Group = uint32(l.topic), protocol.UnknownIncarnation, []byte(invoiceGroup)
	request := l.rules.asking(m, c.host.node.Status().Epoch)
	c.ask(protocol.OpRetries, m.AppendFrame(nil), func(b []byte, err error) {
		var r protocol.RetriesResult
		switch c.close(); {
		case err != nil:
			l.rules.refused(request, err)
		case r.Decode(b) != nil:
			l.w.fail("malformed response to RETRIES")
		case then != nil:
			l.rules.listed(request, r.List)
			then(&r)
		default:
			l.rules.confirmed(request, &r)
		}
	})
}
