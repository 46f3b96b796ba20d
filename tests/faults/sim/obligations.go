package sim

import (
	"iter"
	"slices"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// Which messages a node has to keep. That follows only from what the clients have sent and received.

// holdings is a set of messages.
type holdings map[place]bool

// eachMessage visits the messages of a stored record, or of the records inside it if it is a parcel.
func (s *scenario) eachMessage(stream wal.StreamID, r *wal.Record, visit func(m place, copied bool)) {
	each := func(at place, r *wal.Record, copied bool) {
		if at.topic == 0 {
			return
		}
		if copied && r.IsSparse() {
			s.w.count(survivorsSparse)
		}
		for at.seq = range sequencesOf(r) {
			visit(at, copied)
		}
	}
	if intactRecord(r.Value) == 0 {
		at := place{topic: stream.Topic, partition: stream.Partition}
		if at.topic == 0 || s.w.topicIDs != 0 { // the id is unreadable, or may be that of a deleted topic
			at = s.partitionOf(r)
		}
		each(at, r, false)
		return
	}
	var inner wal.Record
	for b := r.Value; intactRecord(b) > 0; {
		b = b[wal.PeekRecord(b, &inner):]
		each(s.partitionOf(&inner), &inner, true)
	}
}

// sequencesOf yields the sequences at which an intact record has a message.
func sequencesOf(r *wal.Record) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		if !r.IsSparse() {
			for seq := r.Sequence; seq <= r.Last() && yield(uint64(seq)); seq++ {
			}
			return
		}
		h, _ := batch.ParseHeader(r.Value)
		body, _ := batch.Inflate(r.Value, nil) // what cannot be read counts as missing
		var m batch.Message
		for n, index := batch.NextAt(body, &h, &m, -1); n > 0 && yield(uint64(r.Sequence)+uint64(index)); {
			body = body[n:]
			n, index = batch.NextAt(body, &h, &m, index)
		}
	}
}

// partitionOf returns where a record's producer publishes, or the zero value if it is none of the numbered ones.
func (s *scenario) partitionOf(r *wal.Record) place {
	switch id := r.ProducerID; {
	case id == compactedProducer:
		return place{topic: s.compacted.topic}
	case r.Flags&wal.FlagBatch == 0 && !isValueOf(r.Value, id, r.ProducerSeq):
		return place{}
	}
	for _, p := range s.producers {
		if p.id == r.ProducerID {
			return place{topic: p.topic, partition: p.partition}
		}
	}
	return place{}
}

// needed reports whether neither a user nor retention can have removed a message.
func (s *scenario) needed(m place) bool {
	awaits := func(g *group) bool { return g.messages[m] == nil }
	switch m.topic {
	case s.topic:
		return true
	case s.compacted.topic:
		return m.seq >= s.compacted.purgeAsked
	case s.short.topic:
		return awaits(s.short.group) || s.withinLimits(s.short.r, m, s.short.group.messages[m].id)
	case s.resized.topic:
		x := &s.resized
		if m.seq < x.asked[m.partition] {
			return false
		}
		return !x.ages || slices.ContainsFunc(x.groups, awaits) ||
			(len(x.groups) > 0 && s.withinLimits(x.r, m, x.groups[0].messages[m].id))
	}
	return s.created[m.topic] != "" && s.created[m.topic] != purgedTopic
}

// withinLimits reports whether a message is too young, by true time, and has too few successors for agingSettings to
// remove it. Its successors may come from any producer of its partition.
func (s *scenario) withinLimits(r *record, m place, id [2]uint64) bool {
	var sent uint64
	for _, p := range s.producers {
		if p.r == r && p.partition == m.partition {
			sent += r.sentBy[p.id]
		}
	}
	crowded := !s.w.agesOnly && sent >= m.seq+agingBurst
	return !crowded && s.w.early(s.w.now, r.first[id], agingLife)
}

// missing returns the messages of had that are needed, and that have neither contains nor replaces.
func (s *scenario) missing(had holdings, have func(place) bool) holdings {
	var replaced *[compactedKeys]uint64
	gone := holdings{}
	for m := range had {
		if have(m) || !s.needed(m) {
			continue
		}
		if key, _ := accountOf(m.seq); m.topic == s.compacted.topic && key >= 0 {
			if replaced == nil {
				replaced = s.compacted.replaced(have)
			}
			if m.seq <= replaced[key] {
				continue
			}
		}
		gone[m] = true
	}
	return gone
}

// nameOf returns the name of a topic whose messages are needed.
func (s *scenario) nameOf(topic uint16) string {
	if topic == s.topic {
		return topicName
	}
	return s.created[topic]
}
