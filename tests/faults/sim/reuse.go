package sim

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Some runs have so few topic ids that they are reused many times while nodes fail, lag and catch up.

const (
	// fewTopicIDs leaves room for the permanent topics, their dead-letter topics, and one topic per churner.
	fewTopicIDs = 12
	churners    = 3
)

// churned is a short-lived topic in such a run. Its messages carry its number.
type churned struct {
	s      *scenario
	name   string
	n      uint64
	bursts uint64
	// acked maps a sequence in a partition to the burst and the position in it. The place has no topic.
	acked map[place]uint64
}

// churn creates a topic, publishes to it, deletes it and starts over, until the faults end.
func (s *scenario) churn() {
	w := s.w
	s.passed++
	t := &churned{s: s, n: s.passed, name: fmt.Sprintf("churned-%d", s.passed), acked: map[place]uint64{}}
	s.churned[t.name] = t
	s.insist((&protocol.Declare{Topic: []byte(t.name), Partitions: partitions}).AppendFrame(nil), func([]byte) {
		for range 1 + w.rng.IntN(3) {
			w.after(w.between(0, 100*time.Millisecond), t.publish)
		}
		w.after(w.between(50*time.Millisecond, 500*time.Millisecond), func() {
			s.insist((&protocol.Declare{Topic: []byte(t.name), Flags: protocol.DeclareFlagDelete}).AppendFrame(nil), func([]byte) { s.churn() })
		})
	})
}

// publish looks the topic up and sends a burst on the same connection, sometimes so late that the id belongs to another topic. Producer ids
// repeat from topic to topic, so deduplication state that outlives a topic loses messages.
func (t *churned) publish() {
	w, h := t.s.w, t.s.serving()
	if h == nil {
		return
	}
	c := w.dial(h)
	if c == nil {
		return
	}
	w.after(4*time.Second, c.close)
	t.bursts++
	burst, partition, delay := t.bursts, uint16(w.rng.IntN(partitions)), time.Duration(0)
	if w.chance(0.2) {
		delay = w.between(0, 3*time.Second)
	}
	c.ask(protocol.OpDeclare, (&protocol.Declare{Topic: []byte(t.name), Flags: protocol.DeclareFlagLookup}).AppendFrame(nil), func(b []byte, err error) {
		var topic protocol.DeclareResult
		if err != nil || topic.Decode(b) != nil {
			return
		}
		w.after(delay, func() {
			for seq := range 1 + w.rng.Uint64N(6) {
				message := burst<<32 | seq
				value := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, t.n), message)
				c.publish(protocol.Pub{TopicID: topic.TopicID, Partition: partition, ProducerID: burst, ProducerSeq: seq + 1, Value: value}, func(res protocol.PubResult, err error) {
					if err == nil {
						t.acked[place{partition: partition, seq: res.Sequence}] = message
					}
				})
			}
		})
	})
}

// record checks a record that a node stores under the topic's id.
func (t *churned) record(c *contents, at place, value []byte) {
	if len(value) != 16 || binary.BigEndian.Uint64(value) != t.n {
		t.s.w.fail("node %d has a message of another topic at %d of %s, partition %d", c.host.id, at.seq, t.name, at.partition)
		return
	}
	c.churned[at] = binary.BigEndian.Uint64(value[8:])
}

// checkChurned checks that the topics that outlived the faults have every acknowledged message.
func (s *scenario) checkChurned(c *contents) {
	for _, id := range slices.Sorted(maps.Keys(s.topics)) {
		t := s.churned[s.topics[id]]
		if t == nil {
			continue
		}
		for _, at := range sortedPlaces(t.acked) {
			if c.churned[place{id, at.partition, at.seq}] != t.acked[at] {
				s.w.fail("node %d has lost the acknowledged message at %d of %s, partition %d", c.host.id, at.seq, t.name, at.partition)
			}
		}
	}
}
