package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// One run in queueRuns has a topic of keyed messages with three groups. keyedGroup has order per key, and fails one key
// until it has finished all others. youngGroup has a maximum age. Some messages are redriven for youngGroup alone;
// plainGroup joins late, so that it meets them in the backlogs that are sent in bulk.
const (
	queueRuns, queueSeed = 8, 5

	queueTopic    = "transfers"
	queueProducer = 450
	queueKeys     = 7
	failingKey    = 3

	keyedGroup, youngGroup = "by-key", "young"
	plainGroup             = "plain"
	queueMaxAge            = time.Second
	queueRetryDelay        = 400 * time.Millisecond
	// queueTimeout is how long the other keys may take once the faults and the publishes have ended.
	queueTimeout = 45 * time.Second
)

// Situations of those groups.
const (
	keyFollowed     = "message delivered after an earlier one of its key"
	keyOutlasted    = "all keys finished while one was failing"
	oldSkipped      = "message skipped for its age"
	redrivenForSome = "message redriven for one group"
)

// queues is what the clients know of that topic. Messages are named by their producer sequence, whose order is that of
// the log.
type queues struct {
	s        *scenario
	r        *record
	producer *producer
	groups   []*group

	keyed map[uint64]*keyedMessage
	// healed: failingKey does not fail any more. doneAt is when the load had ended.
	healed bool
	doneAt time.Duration

	// storedBy is when each message was first confirmed, and youngAcked has youngGroup's confirmed ACKs.
	storedBy   map[uint64]time.Duration
	youngAcked map[uint64]bool
}

// keyedMessage is the state of a message in keyedGroup.
type keyedMessage struct {
	sent []sending // its deliveries
	// ending: a member has asked to finish it.
	ending bool
	// notBefore is the earliest time for the retry of the delivery with the id failed, after a confirmed NACK.
	notBefore time.Duration
	failed    uint64
}

func (s *scenario) beginQueues() {
	w := s.w
	q := &queues{
		s: s, r: newRecord(w), keyed: map[uint64]*keyedMessage{},
		storedBy: map[uint64]time.Duration{}, youngAcked: map[uint64]bool{},
	}
	q.r.fades, s.queues = true, q // only the main topic is compared with the disks
	s.insist((&protocol.Declare{Topic: []byte(queueTopic), Partitions: 1}).AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			w.fail("malformed response to DECLARE: %v", err)
			return
		}
		if s.quiet {
			return
		}
		s.created[res.TopicID] = queueTopic
		q.addGroup(keyedGroup, res.TopicID, true, `"ordered":true,"max_attempts":65535,"retry":[20]`, q.keyedDelivery)
		shared := w.chance(0.5)
		young := fmt.Sprintf(`"ordered":%t,"max_age_ms":%d`, shared && w.chance(0.5), queueMaxAge.Milliseconds())
		q.addGroup(youngGroup, res.TopicID, shared, young, q.youngDelivery)
		w.after(w.between(0, 6*time.Second), func() {
			if !s.quiet {
				q.addGroup(plainGroup, res.TopicID, false, `"max_attempts":100`, q.plainDelivery)
			}
		})
		q.producer = &producer{
			w: w, r: q.r, id: queueProducer, topic: res.TopicID, limit: messagesEach, pipeline: 12, v2: true,
			pace: w.between(0, 400*time.Millisecond), queues: q,
		}
		s.producers = append(s.producers, q.producer)
		q.producer.begin(0)
		q.watch()
	})
}

func (q *queues) addGroup(name string, topic uint16, shared bool, settings string, handle handler) {
	g := newGroup(q.s.w, name, topic, false)
	g.jobs = &jobs{r: q.r, shared: shared, own: fmt.Appendf(nil, `{"shared":%t,%s}`, shared, settings)}
	g.handle, q.groups = handle, append(q.groups, g)
	for range 1 + q.s.w.rng.IntN(3) {
		g.join(q.r)
	}
}

// stop ends the groups. q may be nil.
func (q *queues) stop() {
	if q == nil {
		return
	}
	for _, g := range q.groups {
		g.stop()
	}
}

// queueKey returns the number of a message's key; 0 is none.
func queueKey(seq uint64) uint64 { return seq * seq / 3 % queueKeys }

func (q *queues) delay(seq uint64) time.Duration { return q.s.w.delayOf([2]uint64{queueProducer, seq}) }

// forYoungOnly reports whether a message that has been sent is redriven for youngGroup.
func (q *queues) forYoungOnly(seq uint64) bool {
	return !q.r.framings[[2]uint64{queueProducer, seq}].batched && seq%2 == 0
}

// order returns the key that orders a message in keyedGroup, or 0.
func (q *queues) order(seq uint64) uint64 {
	if q.delay(seq) > 0 || q.forYoungOnly(seq) {
		return 0
	}
	return queueKey(seq)
}

// publish is the end of producer.send, with keys.
func (q *queues) publish(s *session, m protocol.Pub, f framing, done func(protocol.PubResult, error)) {
	keyOf := func(seq uint64) []byte {
		if queueKey(seq) == 0 {
			return nil
		}
		return fmt.Append(nil, "key-", queueKey(seq))
	}
	note := func(res protocol.PubResult, err error) {
		for seq := f.first; err == nil && seq < f.first+f.count && q.storedBy[seq] == 0; seq++ {
			q.storedBy[seq] = q.s.w.now
		}
		done(res, err)
	}
	m.Key = keyOf(f.first)
	if !f.batched && !q.forYoungOnly(f.first) {
		s.publish(m, note)
		return
	}
	var b batch.Builder
	for seq := f.first; seq < f.first+f.count; seq++ {
		headers := headersOf(seq)
		if !f.batched {
			headers = headers.With(nil, batch.GroupHeader, []byte(youngGroup))
			m.Flags |= protocol.PubFlagRedriven
		}
		b.Add(&batch.Message{Key: keyOf(seq), Value: valueOf(m.ProducerID, seq), TimeMs: int64(seq), Headers: headers})
	}
	request := batchOf(&m, f)
	request.Batch = b.Finish(nil, f.codec)
	s.publishBatch(request, note)
}

func (q *queues) state(seq uint64) *keyedMessage {
	if q.keyed[seq] == nil {
		q.keyed[seq] = new(keyedMessage)
	}
	return q.keyed[seq]
}

// keyedDelivery checks and answers a delivery to keyedGroup.
func (q *queues) keyedDelivery(c *consumer, m protocol.Msg, sent sending) {
	w, seq := c.w, m.ProducerSeq
	k, key := q.state(seq), q.order(seq)
	k.sent = append(k.sent, sent)
	if q.forYoungOnly(seq) {
		w.fail("group %s gets message %d, which was redriven for another group", keyedGroup, seq)
	}
	sameLeader := m.DeliveryID>>deliveryCounterBits == k.failed>>deliveryCounterBits
	if sameLeader && m.DeliveryID > k.failed && sent.at < k.notBefore {
		w.fail("group %s gets message %d %v before the delay of its NACK is over", keyedGroup, seq, k.notBefore-sent.at)
	}
	for earlier := uint64(1); earlier < seq && key != 0; earlier++ {
		switch {
		case q.order(earlier) != key:
		case q.state(earlier).ending:
			w.count(keyFollowed)
		default:
			w.fail("group %s gets message %d while %d of its key is unfinished", keyedGroup, seq, earlier)
		}
	}
	mine := c.timer
	switch {
	case queueKey(seq) == failingKey && !q.healed:
		q.retryLater(c, &m, k)
	case w.chance(0.02): // it is forgotten, and its lease runs out
	case w.chance(0.05):
		c.release(&m)
	default:
		w.after(w.between(0, 40*time.Millisecond), func() {
			if c.timer == mine {
				q.finish(c, &m, sent)
			}
		})
	}
}

func nackOf(c *consumer, m *protocol.Msg) *protocol.Nack {
	return &protocol.Nack{
		SubscriptionID: c.sub.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch,
		Flags: protocol.NackFlagError, Error: fmt.Sprint("attempt ", m.Attempt),
	}
}

func ackFrame(c *consumer, m *protocol.Msg) []byte {
	return (&protocol.Ack{
		SubscriptionID: c.sub.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch,
	}).AppendFrame(nil)
}

func (q *queues) retryLater(c *consumer, m *protocol.Msg, k *keyedMessage) {
	nack, asked := nackOf(c, m), c.w.now
	nack.Flags, nack.DelayMs = nack.Flags|protocol.NackFlagDelay, uint32(queueRetryDelay.Milliseconds())
	c.ask(protocol.OpNack, nack.AppendFrame(nil), func([]byte) {
		k.notBefore, k.failed = asked+queueRetryDelay*9/10, m.DeliveryID // the nodes' clocks drift
	})
}

// finish acknowledges or rejects a message. Once that is confirmed, no later one of its key may have left the same
// leader, or an earlier one, before the confirmation did.
func (q *queues) finish(c *consumer, m *protocol.Msg, sent sending) {
	seq, s := m.ProducerSeq, c.s
	op, frame := protocol.OpAck, ackFrame(c, m)
	q.state(seq).ending = true
	if seq%23 == 0 {
		nack := nackOf(c, m)
		nack.Reason = protocol.NackReject
		op, frame = protocol.OpNack, nack.AppendFrame(nil)
	}
	c.ask(op, frame, func([]byte) {
		answered := s.answeredAt
		c.w.after(10*time.Millisecond, func() { // deliveries on other connections may still be under way
			for later := seq + 1; later <= messagesEach+20 && q.order(seq) != 0; later++ {
				early := func(d sending) bool { return d.at < answered && d.epoch <= sent.epoch && !d.follower }
				k := q.keyed[later]
				if k != nil && q.order(later) == q.order(seq) && slices.ContainsFunc(k.sent, early) {
					c.w.fail("group %s gets message %d while %d of its key is unfinished: its end was not committed",
						keyedGroup, later, seq)
				}
			}
		})
	})
}

// youngDelivery checks and answers a delivery to youngGroup.
func (q *queues) youngDelivery(c *consumer, m protocol.Msg, sent sending) {
	const slack = 100 * time.Millisecond
	w, seq := c.w, m.ProducerSeq
	latest := q.delay(seq) + queueMaxAge + slack + w.tolerance(q.r.first[[2]uint64{queueProducer, seq}])
	if by := q.storedBy[seq]; by != 0 && w.clocks.agedUntil(sent.at) > by+latest {
		w.fail("group %s gets message %d, %v after it was due", youngGroup, seq, sent.at-by-q.delay(seq))
	}
	if q.forYoungOnly(seq) {
		w.count(redrivenForSome)
	}
	if w.chance(0.03) {
		return // it is too old when its lease has run out
	}
	c.ask(protocol.OpAck, ackFrame(c, &m), func([]byte) { q.youngAcked[seq] = true })
}

func (q *queues) plainDelivery(c *consumer, m protocol.Msg, _ sending) {
	if q.forYoungOnly(m.ProducerSeq) {
		c.w.fail("group %s gets message %d, which was redriven for another group", plainGroup, m.ProducerSeq)
	}
	c.ask(protocol.OpAck, ackFrame(c, &m), func([]byte) {})
}

// watch checks the groups until the run has drained.
func (q *queues) watch() {
	s := q.s
	if s.topics != nil {
		return
	}
	s.w.after(250*time.Millisecond, q.watch)
	q.heal()
	h := s.serving()
	if h == nil || h.paused {
		return
	}
	if stats := h.stats(); stats != nil {
		if i := slices.IndexFunc(stats.Groups, func(g coord.GroupStats) bool { return g.Name == youngGroup }); i >= 0 {
			q.checkSkipped(stats.Groups[i].Skipped)
		}
	}
}

// checkSkipped requires youngGroup to have skipped no more messages than are old enough and not acknowledged.
func (q *queues) checkSkipped(skipped uint64) {
	w, old := q.s.w, uint64(0)
	for id, sent := range q.r.first {
		if !q.youngAcked[id[1]] && !w.early(w.now+time.Millisecond, sent, q.delay(id[1])+queueMaxAge) {
			old++
		}
	}
	if skipped > old {
		w.fail("group %s has skipped %d messages, but only %d are beyond its maximum age", youngGroup, skipped, old)
	}
	if skipped > 0 {
		w.count(oldSkipped)
	}
}

// heal ends the failures of failingKey once the load has ended and all other keys are finished.
func (q *queues) heal() {
	w := q.s.w
	if q.healed || !q.s.quiet || !q.producer.done() {
		return
	}
	if q.doneAt == 0 {
		q.doneAt = w.now
	}
	for seq := uint64(1); seq <= q.producer.acked; seq++ {
		if queueKey(seq) == failingKey || q.forYoungOnly(seq) || q.state(seq).ending {
			continue
		}
		if w.now > q.doneAt+queueTimeout {
			w.fail("group %s does not get message %d while another key is failing", keyedGroup, seq)
		}
		return
	}
	q.healed = true
	w.count(keyOutlasted)
}

// check requires keyedGroup to have received all its messages. q may be nil.
func (q *queues) check() {
	if q == nil || q.producer == nil {
		return
	}
	for seq := uint64(1); seq <= q.producer.acked; seq++ {
		if !q.forYoungOnly(seq) && !q.state(seq).ending {
			q.s.w.fail("group %s never received message %d", keyedGroup, seq)
		}
	}
}
