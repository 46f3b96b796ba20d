package delivery

import (
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/protocol"
)

// OrderedBacklog returns how many unfinished messages of an ordered group must precede later ones.
func (s *Service) OrderedBacklog(group uint16) (n uint64) {
	g := s.groups[group]
	if g == nil {
		return 0
	}
	for rd := range g.readers() {
		stats := rd.cur.Stats()
		n += stats.Unsettled
		if g.cursorOptions.ByKey {
			n -= stats.Deferred // order per key does not apply to delayed messages
		}
		// The cursor does not see beyond the start of an open Kafka transaction.
		n += uint64(rd.part.Last - min(rd.part.StableEnd(), rd.part.Last))
	}
	return n
}

// KeyedIDs returns the ids that all journals hold for a topic's messages with keys.
func (s *Service) KeyedIDs(topic uint16) (held jobs.HeldIDs) {
	if t, ok := s.cfg.Topics.Topic(topic); ok {
		for _, d := range s.loops {
			s.noteProgress()
			d.jobs.AddKeyedIDs(&t, &held)
		}
	}
	return held
}

// OnPartitionsAdded tells the service that partitions were added to a group's topic. The group reads them from their
// first message.
func (s *Service) OnPartitionsAdded(group uint16) {
	g := s.groups[group]
	if g == nil {
		return
	}
	t, _ := s.cfg.Topics.Topic(g.topic)
	for _, set := range g.readerSets {
		for len(set.readers) < int(t.Partitions) {
			rd := s.openReader(g, set, protocol.StartEarliest)
			rd.loop.wakeReader(rd)
		}
	}
}
