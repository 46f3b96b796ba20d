package sim

import "github.com/mortarmq/mortarmq/protocol"

const (
	readAfterOK = "message read right after its OK"
	// Producers read back one sequence in readBackSample.
	readBackSample = 16
)

// readBackEvery checks every nth sequence that a session is acknowledged. All its publishes must go to one partition,
// with quorum durability.
func (s *session) readBackEvery(n uint64, topic, partition uint16) {
	s.onPublished = func(res protocol.PubResult) {
		if res.Sequence%n == 0 {
			s.w.readBack(s.host, place{topic, partition, res.Sequence})
		}
	}
}

// readBack checks that a leader serves the message that it is acknowledging at this moment. The FETCH skips the
// network and is queued before the shard continues, as if the shard's thread were preempted after sending the OK.
func (w *world) readBack(h *host, m place) {
	c := w.dial(h)
	if c == nil {
		return
	}
	f := protocol.Fetch{
		TopicID: uint32(m.topic), Incarnation: protocol.UnknownIncarnation, Partition: m.partition, Position: m.seq,
		MaxBytes: 1,
	}
	request := c.request(func(payload []byte, err error) {
		c.close()
		if err != nil {
			return // the node no longer leads, or cannot read its disk
		}
		var res protocol.FetchResult
		if res.Decode(payload) != nil || res.Last < m.seq || res.Next <= m.seq {
			w.fail("node %d has acknowledged %d of topic %d, partition %d, but a FETCH after the OK misses it: %+v",
				h.id, m.seq, m.topic, m.partition, res)
		}
		w.count(readAfterOK)
	})
	c.in.Request(c, request, protocol.OpFetch, f.AppendFrame(nil)[protocol.HeaderSize:])
	c.in.Flush()
}
