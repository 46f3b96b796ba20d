package sim

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// One run in floodRuns has bursts of publishes that fill several rounds.
	floodRuns, floodSeed = 29, 25
	floodTopics          = 2
	floodProducer        = 800
	maxFloodBursts       = 16
	floodBurstMessages   = 48

	floodAcknowledged = "publish acknowledged in a flood"
)

// floodSizes are drawn with equal weights. They include light messages and one that is larger than a round.
var floodSizes = [...]int{16, 16, 16, 100, 100, 100, 1000, 1000, 3000, 3000, 3000, 8000, 8000, 20_000, 70_000}

// flood saturates the leader's shards just before other clients' transactions and transfers, and at random times. Its
// publishes have no producer id, so only the shard's queue keeps them in order. It checks that:
//
//   - The messages of one connection and topic get ascending sequences.
//   - Each acknowledged message is on the disks at its sequence.
//
// The zero value sends nothing.
type flood struct {
	s      *scenario
	topics []uint16
	bursts int
	sent   uint64
	acked  map[place]uint64 // the message's number
}

func (f *flood) begin(s *scenario) {
	f.s, f.acked = s, map[place]uint64{}
	for i := range floodTopics {
		name := fmt.Sprint("flood-", i)
		s.insist((&protocol.Declare{Topic: []byte(name), Partitions: 1}).AppendFrame(nil), func(b []byte) {
			var res protocol.DeclareResult
			if err := res.Decode(b); err != nil {
				s.w.fail("malformed response to DECLARE: %v", err)
				return
			}
			f.topics, s.created[res.TopicID] = append(f.topics, res.TopicID), name
		})
	}
	s.often(3*time.Second, func() { f.maybeBurst(1) })
}

// maybeBurst queues a burst at the leader, with the given probability.
func (f *flood) maybeBurst(probability float64) {
	if len(f.topics) == 0 || f.bursts == maxFloodBursts || f.s.quiet || !f.s.w.chance(probability) {
		return
	}
	w, leader := f.s.w, f.s.serving()
	if leader == nil {
		return
	}
	c := w.dial(leader)
	if c == nil {
		return
	}
	f.bursts++
	lastSequence := map[uint16]uint64{}
	// All arrive in one read, so that a batch holds several topics.
	c.arrive(func() {
		for range floodBurstMessages {
			f.publish(c, lastSequence)
		}
	})
	w.after(2*time.Second, c.close)
}

func (f *flood) publish(c *session, lastSequence map[uint16]uint64) {
	w := f.s.w
	f.sent++
	number, topic := f.sent, f.topics[w.rng.IntN(len(f.topics))]
	value := make([]byte, floodSizes[w.rng.IntN(len(floodSizes))])
	binary.BigEndian.PutUint64(value, floodProducer)
	binary.BigEndian.PutUint64(value[8:], number)
	request := c.publishRequest(func(res protocol.PubResult, err error) {
		if err != nil {
			return
		}
		if res.Sequence <= lastSequence[topic] {
			w.fail("a connection's publishes were reordered: sequence %d of topic %d was sent after %d",
				res.Sequence, topic, lastSequence[topic])
		}
		at := place{topic, 0, res.Sequence}
		if other, ok := f.acked[at]; ok {
			w.fail("sequence %d of topic %d was acknowledged for message %d, now for %d", at.seq, topic, other, number)
		}
		lastSequence[topic], f.acked[at] = res.Sequence, number
		w.count(floodAcknowledged)
	})
	c.in.Publish(c, request, &protocol.Pub{TopicID: topic, Value: value, Flags: uint16(protocol.DurabilityQuorum)})
}

// record compares a stored record with the message that was acknowledged at its place, if any.
func (f *flood) record(c *contents, at place, value []byte) {
	if number, ok := f.acked[at]; ok && idOf(value) != [2]uint64{floodProducer, number} {
		f.s.w.fail("node %d has message %v at %d of topic %d, which was acknowledged as %d",
			c.host.id, idOf(value), at.seq, at.topic, number)
	}
}

func (f *flood) check(c *contents) {
	for _, at := range sortedPlaces(f.acked) {
		if _, ok := c.sums[at]; !ok {
			f.s.w.fail("node %d has lost the acknowledged message %d of topic %d", c.host.id, at.seq, at.topic)
		}
	}
}
