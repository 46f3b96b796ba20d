package delivery

import "github.com/mortarmq/mortarmq/protocol"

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
