package delivery

import (
	"strings"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// isTemporaryGroup reports whether a group is one that a tool creates to read briefly. Retention does not keep messages
// for temporary groups.
func isTemporaryGroup(group string) bool { return strings.HasPrefix(group, protocol.LookPrefix) }

// OldestNeededSeqs returns, for each partition, the oldest sequence that retention must keep, or 0 if it need keep
// none. It returns nil if that is unknown because a cursor is being created or reset. If the parameter unread is true,
// retention may remove unread messages, so the groups are ignored. Messages after the stable end are always needed.
func (s *Service) OldestNeededSeqs(t *metadata.Topic, unread bool) []wal.Sequence {
	list := make([]wal.Sequence, t.Partitions)
	for i := range list {
		p := s.existingPartition(t.ID, uint16(i))
		if p == nil {
			continue
		}
		s.noteProgress()
		if stable := p.StableEnd(); stable < p.Last {
			list[i] = stable + 1
		}
		for _, rd := range p.readers {
			switch {
			case rd.group.temporary, rd.group.tracksRedrive, unread, mutant.Is("unread-removed"):
			case !rd.cur.Recorded(): // a pending reset may move it backward
				return nil
			default:
				if from := s.oldestNeededSeq(rd); list[i] == 0 || from < list[i] {
					list[i] = from
				}
			}
		}
	}
	return list
}

// oldestNeededSeq returns the oldest message that has to stay in the partition for a reader. Delayed messages do not
// count if they can be copied into parcels.
func (s *Service) oldestNeededSeq(rd *groupReader) wal.Sequence {
	if rd.part.compactionState != nil {
		return wal.Sequence(rd.cur.Floor()) + 1
	}
	rd.adoptParcels()
	from := wal.Sequence(rd.cur.Needs(ledgerSeq(max(rd.part.First, rd.lastReportedNeededSeq))))
	if rd.cur.Recorded() {
		rd.lastReportedNeededSeq = from
	}
	return from
}

// SetFirstSequence records the sequence at which a partition's segments now begin.
func (s *Service) SetFirstSequence(topic, partition uint16, first wal.Sequence) {
	if p := s.ensurePartition(topic, partition); p != nil {
		if p.compactionState != nil {
			p.compactionState.OnTrimCommitted(first)
		}
		p.First, p.TrimmedBefore = max(p.First, first), max(p.TrimmedBefore, first)
		s.kafkaTxns.OnTrimmed(topic, partition)
	}
}

// AnnounceTrim records that the messages before the sequence first are about to be removed, so that no group starts
// among them.
func (s *Service) AnnounceTrim(topic, partition uint16, first wal.Sequence) {
	if p := s.ensurePartition(topic, partition); p != nil {
		p.pendingTrimTarget = max(p.pendingTrimTarget, first)
	}
}

// CancelTrim undoes AnnounceTrim after the trim has failed.
func (s *Service) CancelTrim(topic, partition uint16, first wal.Sequence) {
	if p := s.existingPartition(topic, partition); p != nil && p.pendingTrimTarget == first {
		p.pendingTrimTarget = 0
	}
}

// DropRemovedMessages drops the groups' unfinished messages that a partition no longer has.
func (s *Service) DropRemovedMessages(topic, partition uint16) {
	p := s.existingPartition(topic, partition)
	if p == nil {
		return
	}
	for _, rd := range p.readers {
		rd.loop.delayScheduler.dropRemovedMessages(rd)
	}
}

// OldestNeededByGroup returns, by group, the oldest message of a partition that the group needs.
func (s *Service) OldestNeededByGroup(topic, partition uint16) map[uint16]wal.Sequence {
	needed := make(map[uint16]wal.Sequence)
	if p := s.existingPartition(topic, partition); p != nil {
		for _, rd := range p.readers { // a broadcast group has a reader for each member
			from, id := s.oldestNeededSeq(rd), rd.group.id
			if rd.group.temporary || rd.group.tracksRedrive ||
				(from > p.StableEnd() && p.StableEnd() < p.Last) { // an open Kafka transaction holds these messages
				continue
			}
			if needed[id] == 0 || from < needed[id] {
				needed[id] = from
			}
		}
	}
	return needed
}
