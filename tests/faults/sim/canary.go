package sim

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	servedDuringHang = "delivery while the leader's journal hangs"

	canaryTopic    = "canary"
	canaryProducer = 720 // only in values: the publishes are plain and never resent
	// canarySetup is how long the canary's consumer gets to join its group.
	canarySetup = 300 * time.Millisecond
	// canaryDeadline bounds the time from a publish to its OK and its delivery. It is also the time between publishes.
	canaryDeadline = 15 * time.Millisecond
	// A journal frees no space while it hangs. After a checkpoint, canaryJournalFiles have at least 630 blocks for
	// messages. That is enough for canaryRounds, of which nearly all take one block.
	canaryJournalFiles = 8
	canaryRounds       = 480
)

// canary is a producer and a consumer that observe one leader while journals hang. They have a topic of their own,
// with a partition on every shard.
type canary struct {
	s        *scenario
	leader   *host
	topic    uint16
	group    *group
	sent     uint64
	received map[uint64]bool // by the number of the message
	// checkpointed has the newest rounds when the leader was asked for checkpoints.
	checkpointed roundVector
}

// startCanary declares the topic and joins its group. It then calls ready, unless the cluster has been disturbed.
func (s *scenario) startCanary(ready func(*canary)) {
	w := s.w
	c := &canary{s: s, leader: s.serving(), received: map[uint64]bool{}}
	if c.leader == nil || !c.isUndisturbed() {
		return
	}
	d := protocol.Declare{Topic: []byte(canaryTopic), Partitions: partitions}
	conn := w.dial(c.leader)
	conn.ask(protocol.OpDeclare, d.AppendFrame(nil), func(b []byte, err error) {
		conn.close()
		var res protocol.DeclareResult
		if err != nil || res.Decode(b) != nil {
			return
		}
		c.topic, s.created[res.TopicID] = res.TopicID, canaryTopic
		c.group = newGroup(w, "canaries", c.topic, false)
		c.group.streams, c.group.check = true, c.onDelivery
		c.group.join(newRecord(w))
		s.soon(canarySetup/2, canarySetup/2, c.freeJournalSpace)
		s.canary = c
		s.soon(canarySetup, canarySetup, func() {
			if c.isUndisturbed() && c.checkpointed != nil {
				ready(c)
			}
		})
	})
}

// stop ends the consumer. c may be nil.
func (c *canary) stop() {
	if c != nil {
		c.group.stop()
	}
}

// isUndisturbed reports whether the leader still serves and no process has ever ended. Plots run before the random
// faults, so the followers are healthy then.
func (c *canary) isUndisturbed() bool {
	for _, h := range c.s.w.hosts {
		if h.life > 1 {
			return false
		}
	}
	return c.s.serving() == c.leader
}

// freeJournalSpace asks the leader for a checkpoint of each shard.
func (c *canary) freeJournalSpace() {
	if !c.isUndisturbed() {
		return
	}
	c.checkpointed = slices.Clone(c.leader.fileOrder.lastSent)
	for shard := range c.s.w.logs {
		c.leader.node.Engine().RequestSnapshot(shard, wal.SnapshotDedup)
	}
	c.leader.wake()
}

// hasJournalSpace reports whether the leader has sealed too few rounds since freeJournalSpace to fill a journal.
func (c *canary) hasJournalSpace() bool {
	for log, index := range c.leader.fileOrder.lastSent {
		if index > c.checkpointed[log]+canaryRounds {
			return false
		}
	}
	return true
}

func (c *canary) onDelivery(m *protocol.Msg) {
	id := idOf(m.Value)
	c.received[id[1]] = true
	c.s.w.visible(place{m.TopicID, m.Partition, m.Sequence}, id)
}

// publish sends the next message on conn, to the partitions in turn. It calls done if the response is an OK.
func (c *canary) publish(conn *session, done func()) {
	c.sent++
	id, partition := [2]uint64{canaryProducer, c.sent}, uint16(c.sent%partitions)
	m := protocol.Pub{
		TopicID: c.topic, Partition: partition, Value: valueOf(id[0], id[1]), Flags: uint16(protocol.DurabilityQuorum),
	}
	conn.readBackEvery(1, c.topic, partition)
	conn.publish(m, func(res protocol.PubResult, err error) {
		conn.close()
		if err == nil {
			c.s.w.visible(place{c.topic, partition, res.Sequence}, id)
			done()
		}
	})
}

// expectService checks for a while that messages are acknowledged and delivered promptly.
func (c *canary) expectService(period time.Duration) {
	if period < canaryDeadline {
		return
	}
	w, acknowledged := c.s.w, false
	c.publish(w.dial(c.leader), func() { acknowledged = true })
	w.after(canaryDeadline, func() {
		switch {
		case !c.isUndisturbed() || !c.hasJournalSpace():
		case !acknowledged:
			w.fail("a publish waits for the hanging journal of node %d, although both followers work", c.leader.id)
		case !c.received[c.sent]:
			w.fail("a delivery waits for the hanging journal of node %d, although both followers work", c.leader.id)
		default:
			w.count(servedDuringHang)
			c.expectService(period - canaryDeadline)
		}
	})
}

// auditVisibility publishes to each partition, where a FETCH waits for up to the given time. Every OK, delivery and
// fetched message is compared with the disks.
func (c *canary) auditVisibility(wait time.Duration) {
	w := c.s.w
	if conn := c.group.members[0].s; conn != nil {
		conn.audited = true
		w.after(wait, func() { conn.audited = false })
	}
	for partition := range uint16(partitions) {
		writer, reader := w.dial(c.leader), w.dial(c.leader)
		writer.audited, reader.audited = true, true
		c.publish(writer, func() {})
		f := protocol.Fetch{
			TopicID: uint32(c.topic), Incarnation: protocol.UnknownIncarnation, Partition: partition, Position: 1,
			MaxBytes: 1, WaitMs: uint16(wait.Milliseconds()),
		}
		reader.fetchMessages(&f, nil, func(_ *protocol.FetchResult, messages []batch.Stored, _ error) {
			reader.close()
			if len(messages) > 0 {
				w.visible(place{c.topic, partition, messages[0].Sequence}, idOf(messages[0].Value))
			}
		})
	}
}
