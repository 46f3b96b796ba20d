package sim

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// aging is a topic that keeps its messages for a second, and a group that reads it: whatever is removed when, and whoever leads, the
// group misses nothing.
type aging struct {
	topic    uint16
	r        *record
	group    *group
	producer *producer
}

const (
	agingTopic    = "short-lived"
	agingProducer = 900
	agingLife     = time.Second
	agingBytes    = 32 << 10
	// agingBurst is the fewest messages that can fill agingBytes, if each is padded and has a segment of its own.
	agingBurst = 2
)

// agingSettings returns the settings of a topic that keeps its messages for agingLife.
func (w *world) agingSettings() []byte {
	size := agingBytes
	if w.agesOnly {
		size = 0
	}
	return fmt.Appendf(nil, `{"retention_bytes":%d,"retention_ms":%d}`, size, agingLife.Milliseconds())
}

// beginAging declares the topic while there are faults, has a member join, and begins to publish once it owns something: before there is a
// group nothing is kept for it.
func (s *scenario) beginAging() {
	w, a := s.w, &s.short
	d := protocol.Declare{
		Topic: []byte(agingTopic), Partitions: 1, Flags: protocol.DeclareFlagSettings, Settings: w.agingSettings(),
	}
	s.insist(d.AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			w.fail("malformed response to DECLARE: %v", err)
			return
		}
		a.topic, a.r = res.TopicID, newRecord(w)
		a.r.fades = true
		s.created[a.topic] = agingTopic
		a.group = newGroup(w, "passers-by", a.topic, false)
		a.group.join(a.r)
		s.publishAging()
	})
}

func (s *scenario) publishAging() {
	w, a := s.w, &s.short
	switch member := a.group.members[0]; {
	case s.quiet:
	case len(member.owns) == 0:
		w.after(100*time.Millisecond, s.publishAging)
	default:
		a.producer = &producer{
			w: w, r: a.r, id: agingProducer, topic: a.topic, limit: messagesEach, pipeline: 4, v2: w.chance(0.5), pace: w.between(0, 300*time.Millisecond),
		}
		s.producers = append(s.producers, a.producer)
		a.producer.begin(0)
	}
}

// check compares what was acknowledged with what the group got.
func (a *aging) check(w *world) {
	if a.group == nil {
		return
	}
	for p, id := range a.r.who {
		if d := a.group.messages[p]; d == nil {
			w.fail("group %s never got message %v at %d of partition %d, which was acknowledged and may have been removed", a.group.name, id, p.seq, p.partition)
			return
		}
	}
}
