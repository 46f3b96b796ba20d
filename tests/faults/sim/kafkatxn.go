package sim

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// Some runs have Kafka transactions. Their producers (kafkatxn_producer.go) call the leader's coordinator and append as
// the Kafka listener does. Readers on all nodes and a native group see only what they may (kafkatxn_check.go).

// Runs whose seed leaves kafkaSeed when divided by kafkaRuns have them.
const kafkaRuns, kafkaSeed = 6, 5

const (
	// keptTopic keeps its messages, so that outcomes can be checked. purgedTopic is purged all the time.
	keptTopic   = "invoices"
	purgedTopic = "drafts"
	kafkaGroup  = "accounting"
	kafkaIDs    = 3
)

// The situations of Kafka transactions.
const (
	kafkaAcrossShards = "Kafka transaction committed across shards"
	kafkaAborted      = "Kafka transaction aborted"
	kafkaTimedOut     = "Kafka transaction timed out"
	kafkaFenced       = "Kafka producer fenced"
	kafkaGateClosed   = "batch refused at a closed gate"
	kafkaFailedOver   = "Kafka transaction survives a failover"
	kafkaGapRead      = "follower leaves out an aborted batch"
	kafkaPaged        = "aborted ranges stored in a partition"
	kafkaPurged       = "purge among Kafka transactions"
)

var kafkaSituations = []string{
	kafkaAcrossShards, kafkaAborted, kafkaTimedOut, kafkaFenced, kafkaGateClosed, kafkaFailedOver, kafkaGapRead,
	kafkaPurged, kafkaLateRequest, kafkaPaged,
}

// kafkaLoad is the Kafka transactions of a run.
type kafkaLoad struct {
	s *scenario
	w *world
	// kept and purged are topic ids, and 0 until both topics exist.
	kept, purged uint16
	group        *group
	// risk is the probability that the leader loses power while it decides a transaction.
	risk     float64
	txs      []*kafkaTx
	messages []*kafkaMessage
	// passed are the sequences of the kept topic that a read has left out.
	passed map[place]bool
}

// kafkaTx is a transaction as its producer knows it. An append outside any transaction counts as one too.
type kafkaTx struct {
	number   int
	messages []*kafkaMessage
	// staged: the coordinator has confirmed an offset whose key is offsetKey.
	staged bool
	// commitSent is set before a commit is first sent, and told once an outcome is confirmed.
	commitSent bool
	told       string
	// read: some consumer got one of its messages.
	read bool
}

func (tx *kafkaTx) offsetKey() string { return fmt.Sprint("offset of ", tx.number) }

// kafkaMessage is a message whose value begins with its index in kafkaLoad.messages.
type kafkaMessage struct {
	tx        *kafkaTx
	at        place // seq is 0 until a read has returned it
	delivered bool  // to the group
}

// beginKafkaTransactions declares the topics while there are faults, and then starts the clients.
func (s *scenario) beginKafkaTransactions() {
	l := &kafkaLoad{s: s, w: s.w, passed: map[place]bool{}}
	s.kafka = l
	l.declare(keptTopic, func(kept uint16) {
		l.declare(purgedTopic, func(purged uint16) {
			l.kept, l.purged = kept, purged
			l.begin()
		})
	})
}

func (l *kafkaLoad) declare(name string, then func(topic uint16)) {
	l.s.insist((&protocol.Declare{Topic: []byte(name), Partitions: partitions}).AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			l.w.fail("malformed response to DECLARE: %v", err)
			return
		}
		l.s.created[res.TopicID] = name
		then(res.TopicID)
	})
}

func (l *kafkaLoad) begin() {
	if l.s.quiet {
		return
	}
	if l.w.chance(0.6) {
		l.risk = 0.1
	}
	l.group = newGroup(l.w, kafkaGroup, l.kept, false)
	l.group.check = l.delivered
	if l.w.chance(0.3) {
		l.group.jobs = &jobs{shared: true, own: []byte(`{"shared":true,"ordered":true}`)}
	} else {
		l.group.streams = l.w.chance(0.5)
	}
	l.group.join(newRecord(l.w))
	for i := range kafkaIDs {
		(&kafkaProducer{l: l, w: l.w, id: fmt.Sprint("producer-", i), modern: l.w.chance(0.6)}).restart()
	}
	for _, h := range l.w.hosts {
		l.follow(h, place{l.kept, uint16(l.w.rng.IntN(partitions)), 1})
	}
	l.every(200*time.Millisecond, func() { l.appendPlain(l.anyPartition()) })
	l.every(100*time.Millisecond, func() {
		at := l.anyPartition()
		at.seq = 1 + l.w.rng.Uint64N(40)
		l.read(l.w.hosts[l.w.rng.IntN(len(l.w.hosts))], at, 0, func(*protocol.FetchResult) {})
	})
	l.every(800*time.Millisecond, l.purge)
}

// every calls f at random intervals of up to most, while there are faults.
func (l *kafkaLoad) every(most time.Duration, f func()) {
	l.w.after(l.w.between(0, most), func() {
		if !l.s.quiet {
			f()
			l.every(most, f)
		}
	})
}

func (l *kafkaLoad) anyPartition() place {
	at := place{topic: l.kept, partition: uint16(l.w.rng.IntN(partitions))}
	if l.w.chance(0.3) {
		at.topic = l.purged
	}
	return at
}

func (l *kafkaLoad) newTx() *kafkaTx {
	tx := &kafkaTx{number: len(l.txs)}
	l.txs = append(l.txs, tx)
	return tx
}

// newBatch returns a few new messages of tx for a partition.
func (l *kafkaLoad) newBatch(tx *kafkaTx, at place) []byte {
	var b batch.Builder
	for range 1 + l.w.rng.IntN(3) {
		value := make([]byte, 16+l.w.rng.IntN(300))
		binary.BigEndian.PutUint64(value, uint64(len(l.messages)))
		b.Add(&batch.Message{Key: []byte{byte(l.w.rng.IntN(4))}, Value: value})
		m := &kafkaMessage{tx: tx, at: at}
		l.messages, tx.messages = append(l.messages, m), append(tx.messages, m)
	}
	return b.Finish(nil, batch.None)
}

// onLeader runs f after the network's delay on a node, if that leads and holds its lease. Unless it does, or if the
// node is paused, the request is lost.
func (l *kafkaLoad) onLeader(f func(h *host, v *engine.View)) {
	h := l.s.serving()
	if h == nil || l.w.chance(0.05) {
		h = l.w.hosts[l.w.rng.IntN(len(l.w.hosts))]
	}
	l.w.after(l.latency(), func() {
		if h.node == nil || h.paused {
			return
		}
		if v := h.node.View(); v.Writable {
			f(h, &v)
			h.wake()
		}
	})
}

func (l *kafkaLoad) latency() time.Duration {
	return l.w.between(20*time.Microsecond, 300*time.Microsecond)
}

// appendSink is a function that implements port.AppendSink.
type appendSink func(*port.Append)

func (f appendSink) Appended(a *port.Append) { f(a) }

// appendTo sends a to the partition at, and passes its outcome and the leader's epoch to done.
func (l *kafkaLoad) appendTo(at place, a port.Append, done func(protocol.ErrorCode, uint32)) {
	l.w.flood.maybeBurst(0.05)
	l.onLeader(func(_ *host, v *engine.View) {
		a.Topic, _ = v.Registry.Topic(at.topic)
		a.Partition, a.Sink = at.partition, appendSink(func(a *port.Append) {
			l.w.after(l.latency(), func() { done(a.Code, v.Epoch) })
		})
		if a.Topic != nil {
			in := v.Engine.NewIngress()
			in.Append(&a)
			in.Flush()
		}
	})
}

// appendPlain sends a batch outside any transaction, once.
func (l *kafkaLoad) appendPlain(at place) {
	tx := l.newTx()
	tx.commitSent = true
	b := l.newBatch(tx, at)
	a := port.Append{Batch: b, Durability: protocol.DurabilityQuorum}
	l.appendTo(at, a, func(code protocol.ErrorCode, _ uint32) {
		if code == 0 {
			tx.told = outcomeCommitted
		}
	})
}

// purge empties the purged topic. Then it keeps that topic's journals busy and reads from the followers, which may
// learn that the aborted ranges are gone before they learn of the purge.
func (l *kafkaLoad) purge() {
	h := l.s.serving()
	if h == nil {
		return
	}
	c := l.w.dial(h)
	if c == nil {
		return
	}
	d := protocol.Declare{Topic: []byte(purgedTopic), Flags: protocol.DeclareFlagPurge}
	c.ask(protocol.OpDeclare, d.AppendFrame(nil), func(_ []byte, err error) {
		c.close()
		if err != nil || l.s.quiet {
			return
		}
		l.w.count(kafkaPurged)
		at := place{topic: l.purged, partition: uint16(l.w.rng.IntN(partitions))}
		l.w.after(time.Millisecond, func() { l.appendPlain(at) })
		l.w.after(l.w.between(2*time.Millisecond, 5*time.Millisecond), func() {
			for _, h := range l.w.hosts {
				l.read(h, place{at.topic, at.partition, 1}, 0, func(*protocol.FetchResult) {})
			}
		})
	})
}

// stallFirstJournal hangs a write to journal 0 on the leader and a follower. That round is neither flushed nor
// committed, so what is decided a millisecond later is never sent. The other journals continue until the leader loses
// power.
func (l *kafkaLoad) stallFirstJournal() {
	h := l.s.serving()
	if h == nil || l.s.quiet || !l.s.allUp() {
		return
	}
	const stall = 5 * time.Millisecond
	l.appendPlain(place{topic: l.kept, partition: uint16((l.w.logs - int(l.kept)%l.w.logs) % l.w.logs % partitions)})
	life := h.life
	l.w.after(stall, func() {
		if h.life == life && !l.s.quiet {
			l.s.powerCut(h)
		}
	})
	for _, stalled := range []*host{h, l.w.hosts[h.id%3]} {
		stalled.hangFor(stall, simdisk.Fault{Kind: ring.WriteSync, Path: "/data/journal/0/*"})
	}
}

// strike may cut a node's power within the time that a round or two take.
func (l *kafkaLoad) strike(h *host, probability float64) {
	if l.w.chance(probability) {
		l.w.after(l.w.between(0, 1500*time.Microsecond), func() {
			if !l.s.quiet && l.s.allUp() {
				l.s.powerCut(h)
			}
		})
	}
}
