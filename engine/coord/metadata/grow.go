package metadata

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// QuietPeriod is how long a topic with an ordered group must have had no publish before it grows.
const QuietPeriod = 500 * time.Millisecond

// TopicGrown raises the partition count of a topic.
type TopicGrown struct {
	Topic      uint16
	Partitions uint16
}

// Type returns TypeTopicGrown.
func (*TopicGrown) Type() Type { return TypeTopicGrown }

func (m *TopicGrown) appendFields(dst []byte) []byte {
	return bigEndian.AppendUint16(bigEndian.AppendUint16(dst, m.Topic), m.Partitions)
}

// CheckGrowth checks that a client may give t a higher partition count, and returns how many cursors that adds.
// pendingPartitions and pendingCursors count what is proposed but not applied yet. The error wraps the code to respond
// with.
func (s *State) CheckGrowth(t *Topic, partitions uint16, pendingPartitions, pendingCursors int) (int, error) {
	refuse := func(format string, args ...any) (int, error) {
		return 0, fmt.Errorf("topic %.64q cannot have %d partitions: %s: %w",
			t.Name, partitions, fmt.Sprintf(format, args...), protocol.CodeInvalidPartitions)
	}
	added, sets := int(partitions)-int(t.Partitions), 0
	for _, g := range t.Groups() {
		sets += g.Cursors() / len(g.Parts)
	}
	switch {
	case s.Routes().Find(t.Name) != nil:
		return 0, fmt.Errorf("topic %.64q is spread over replica groups: add a share with mortarctl: %w",
			t.Name, protocol.CodeSpreadTopic)
	case strings.HasPrefix(t.Name, "$"):
		return refuse("it belongs to the broker")
	case added < 0:
		return refuse("it has %d, and partitions cannot be removed", t.Partitions)
	case partitions > MaxPartitionsPerTopic:
		return refuse("the limit is %d", MaxPartitionsPerTopic)
	case s.partitionCount+pendingPartitions+added > MaxPartitions:
		return refuse("the broker has %d and holds at most %d", s.partitionCount+pendingPartitions, MaxPartitions)
	case s.CheckCursors(sets*added, pendingCursors) != nil:
		return refuse("all groups together may read %d partitions; delete groups", MaxAssignments)
	}
	return sets * added, nil
}

func (s *State) applyTopicGrown(m *TopicGrown) error {
	t := s.topics[m.Topic]
	switch {
	case s.FeatureLevel() < growthLevel:
		return invalidMutationError("partitions are added at feature level %d", s.FeatureLevel())
	case t == nil:
		return invalidMutationError("topic %d does not exist", m.Topic)
	case m.Partitions <= t.Partitions || m.Partitions > MaxPartitionsPerTopic:
		return invalidMutationError("topic %d has %d partitions and cannot grow to %d",
			t.ID, t.Partitions, m.Partitions)
	}
	if err := s.checkNotSpreadTopic(t.Name); err != nil {
		return err
	}
	added := m.Partitions - t.Partitions
	t.Partitions, t.Added, s.partitionCount = m.Partitions, t.Added+added, s.partitionCount+int(added)
	if t.firstSeqByPartition != nil {
		t.firstSeqByPartition = append(t.firstSeqByPartition, make([]uint64, added)...)
	}
	for _, g := range t.Groups() {
		s.cursorCount -= g.Cursors()
		g.Parts, g.Added = append(g.Parts, make([]Part, added)...), g.Added+added
		s.groupPartitionCount += int(added)
		s.cursorCount += g.Cursors()
		for i := range g.Members {
			g.Members[i].Added += added
		}
	}
	return nil
}

// If any topic has gained partitions, the snapshot has version 6. That is a prefix, followed by a complete snapshot of
// an earlier version:
//
//	u8 version (6) | count u32, each: topic u16, group u16, member u64, added u16 | snapshot
//
// Each entry holds the Added field of a topic (group and member are 0), of a group (member is 0) or of a member. An
// Added of 0 gets no entry. The entries are sorted by their first three fields.
const (
	addedPartitionsSnapshotVersion = 6
	addedPartitionsEntryLen        = 2 + 2 + 8 + 2
)

// appendAddedPartitionsPrefix appends the snapshot prefix that records how many partitions were added to each topic. It
// appends nothing if no topic has gained partitions.
func (s *State) appendAddedPartitionsPrefix(dst []byte) []byte {
	var list []byte
	add := func(topic, group uint16, member uint64, added uint16) {
		if added > 0 {
			list = bigEndian.AppendUint16(
				bigEndian.AppendUint64(bigEndian.AppendUint16(bigEndian.AppendUint16(list, topic), group), member),
				added,
			)
		}
	}
	for _, t := range s.Topics() {
		if t.Added == 0 {
			continue
		}
		add(t.ID, 0, 0, t.Added)
		for _, g := range t.Groups() {
			add(t.ID, g.ID, 0, g.Added)
			for _, m := range g.Members {
				add(t.ID, g.ID, m.ID, m.Added)
			}
		}
	}
	if list == nil {
		return dst
	}
	return append(
		bigEndian.AppendUint32(append(dst, addedPartitionsSnapshotVersion), uint32(len(list)/addedPartitionsEntryLen)),
		list...,
	)
}

// decodeAddedPartitionsSnapshot decodes a version 6 snapshot: a prefix that lists added partitions, followed by a
// snapshot of an earlier version.
func decodeAddedPartitionsSnapshot(b []byte) (*State, error) {
	r := newFieldReader(b[1:])
	list := newFieldReader(r.Take(r.readCount(addedPartitionsEntryLen) * addedPartitionsEntryLen))
	if len(r.Rest) == 0 || r.Rest[0] >= addedPartitionsSnapshotVersion {
		r.fail("no snapshot follows the added partitions")
	}
	if r.Bad {
		return nil, fmt.Errorf("metadata snapshot (%d bytes): %w", len(b), r.firstError())
	}
	s, err := DecodeSnapshot(r.Rest)
	if err != nil {
		return nil, err
	}
	for len(list.Rest) > 0 {
		s.setAddedPartitions(list.U16(), list.U16(), list.U64(), list.U16())
	}
	if !bytes.Equal(s.appendAddedPartitionsPrefix(nil), b[:len(b)-len(r.Rest)]) {
		return nil, fmt.Errorf("metadata snapshot (%d bytes): the added partitions do not fit its topics: %w",
			len(b), ErrMalformed)
	}
	return s, nil
}

// setAddedPartitions applies one entry of a version 6 snapshot's prefix, by setting the Added field of a topic, group
// or member. It ignores an entry that contradicts the state. The caller detects that by encoding the prefix again.
func (s *State) setAddedPartitions(topic, group uint16, member uint64, added uint16) {
	switch t, g := s.topics[topic], s.groups[group]; {
	case t == nil || added >= t.Partitions:
	case group == 0:
		t.Added = added
	case g == nil || g.Topic != topic || added > t.Added:
	case member == 0:
		g.Added = added
	default:
		if at, ok := g.findMember(member); ok && added <= g.Added {
			g.Members[at].Added = added
		}
	}
}
