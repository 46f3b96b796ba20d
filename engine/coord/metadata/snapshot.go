package metadata

import (
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// Snapshot, version 1 to 7 (the payload of an MMMS file; integers big-endian, str as in a mutation):
//
//	u8 version | mutation_id u64 | leader_epoch u32 | leader u16 | last topic u16 | last group u16
//	topics u32, each: id u16, partitions u16, created epoch u32, name str, settings str
//	groups u32, each: id u16, topic u16, policy u8, created epoch u32, name str, settings str, membership epoch u32,
//	                  assignment epoch u32, last ownership u64, last member u64,
//	                  members u32, each: id u64, join epoch u32
//	                  parts, as many as the topic has: owner u64, ownership epoch u64, target u64
//	version 2: trimmed u32, each: topic u16, partition u16, first sequence u64
//	version 3: feature level u16 (top bit: writes are fenced); released and then deleted ids, each list a u32 count of (id u16, name hash u32);
//	           the table of incarnations; if bit 14 of the level is set, the origin, 16 bytes (feature level 3);
//	           then the trimmed list of version 2 if anything was trimmed
//	version 4: version 3 with routes before the trimmed list: a u32 count of (local share u8, route str), sorted by topic; then the
//	           ids of deleted routes, a u32 count of u64; then the routes' owner, 16 bytes
//	version 5: version 4 with stamps after the routes: a u32 count of the fields of DefinitionStamped, sorted by topic name
//	version 6: see addedPartitionsSnapshotVersion
//	version 7: see kafkaHomeSnapshotVersion
//	feature level 7: see predatesKafkaChecksBit and implicitBit; if writes are fenced, the fence's id u64 follows the origin
//
// The lowest version that can hold the state is written, so that older brokers can read it. Topics, groups and members
// are sorted by id, and trimmed partitions by topic and number, so equal states have equal bytes.

const (
	minEncodedTopicLen       = 2 + 2 + 4 + 2 + 2
	minEncodedGroupLen       = 2 + 2 + 1 + 4 + 2 + 2 + 4 + 4 + 8 + 8 + 4
	encodedMemberLen         = 8 + 4
	encodedGroupPartitionLen = 8 + 8 + 8
	trimmedEntryLen          = 2 + 2 + 8

	// trimmedSnapshotVersion is the version of a snapshot with trimmed partitions.
	trimmedSnapshotVersion = 2
	// featureLevelSnapshotVersion is the version of a snapshot whose feature level is above the base level.
	featureLevelSnapshotVersion = 3
	// routesSnapshotVersion is the version of a snapshot that has routes, or the ids of deleted routes.
	routesSnapshotVersion = 4
	// definitionStampsSnapshotVersion is the version of a snapshot in which a placement has a Stamp.
	definitionStampsSnapshotVersion = 5
)

// AppendSnapshot appends the encoding of the whole state.
func (s *State) AppendSnapshot(dst []byte) []byte {
	trimmed, stamps := s.encodeTrimmedPartitions(), s.encodeDefinitionStamps()
	switch dst = s.appendAddedPartitionsPrefix(s.appendKafkaHomePrefix(dst)); {
	case len(stamps) > 0:
		dst = append(dst, definitionStampsSnapshotVersion)
	case !s.routes.empty():
		dst = append(dst, routesSnapshotVersion)
	case s.finalizedFeatureLevel != 0:
		dst = append(dst, featureLevelSnapshotVersion)
	case len(trimmed) > 0:
		dst = append(dst, trimmedSnapshotVersion)
	default:
		dst = append(dst, Version)
	}
	dst = bigEndian.AppendUint64(dst, s.lastMutationID)
	dst = bigEndian.AppendUint32(dst, s.leaderEpoch)
	dst = bigEndian.AppendUint16(dst, s.leaderNodeID)
	dst = bigEndian.AppendUint16(dst, s.highestTopicID)
	dst = bigEndian.AppendUint16(dst, s.highestGroupID)
	topics, groups := s.Topics(), s.Groups()
	dst = bigEndian.AppendUint32(dst, uint32(len(topics)))
	for _, t := range topics {
		dst = bigEndian.AppendUint16(dst, t.ID)
		dst = bigEndian.AppendUint16(dst, t.Partitions)
		dst = bigEndian.AppendUint32(dst, t.encodeCreatedEpoch())
		dst = appendString(dst, t.Name)
		dst = appendString(dst, t.Settings.storedJSON())
	}
	dst = bigEndian.AppendUint32(dst, uint32(len(groups)))
	for _, g := range groups {
		dst = g.appendSnapshot(dst)
	}
	if s.finalizedFeatureLevel != 0 {
		dst = s.appendOrigin(s.deletedTopicIDs.appendSnapshot(bigEndian.AppendUint16(dst, s.encodeFeatureLevelField())))
		dst = s.appendFenceID(dst)
	}
	if !s.routes.empty() {
		dst = append(s.routes.appendSnapshot(dst), stamps...)
	}
	return append(dst, trimmed...)
}

// encodeTrimmedPartitions encodes the first sequence of each trimmed partition. The result is empty if there is none.
func (s *State) encodeTrimmedPartitions() (b []byte) {
	n := uint32(0)
	for _, t := range s.Topics() {
		for i, first := range t.firstSeqByPartition {
			if first == 0 {
				continue
			}
			if n++; n == 1 {
				b = bigEndian.AppendUint32(b, 0)
			}
			b = bigEndian.AppendUint16(b, t.ID)
			b = bigEndian.AppendUint16(b, uint16(i))
			b = bigEndian.AppendUint64(b, first)
		}
	}
	if n > 0 {
		bigEndian.PutUint32(b, n)
	}
	return b
}

// readTrimmedPartitions is the reverse of encodeTrimmedPartitions.
func (s *State) readTrimmedPartitions(r *fieldReader) {
	n, last := r.readCount(trimmedEntryLen), -1
	if !r.Bad && n == 0 {
		r.fail("an empty list of trimmed partitions")
	}
	for range n {
		topic, partition, first := r.U16(), r.U16(), r.U64()
		t, place := s.topics[topic], int(topic)<<16|int(partition)
		if !r.Bad && (t == nil || partition >= t.Partitions || first < 2 || place <= last) {
			r.fail("topic %d partition %d begins with %d", topic, partition, first)
		}
		if r.Bad {
			return
		}
		if t.firstSeqByPartition == nil {
			t.firstSeqByPartition = make([]uint64, t.Partitions)
		}
		t.firstSeqByPartition[partition], last = first, place
	}
}

func (g *Group) appendSnapshot(dst []byte) []byte {
	dst = bigEndian.AppendUint16(dst, g.ID)
	dst = bigEndian.AppendUint16(dst, g.Topic)
	dst = appendStartPolicy(dst, g.Policy, g.Implicit)
	dst = bigEndian.AppendUint32(dst, g.CreatedEpoch)
	dst = appendString(dst, g.Name)
	dst = appendString(dst, g.Settings.AppendJSON(nil))
	dst = bigEndian.AppendUint32(dst, g.MembershipEpoch)
	dst = bigEndian.AppendUint32(dst, g.AssignmentEpoch)
	dst = bigEndian.AppendUint64(dst, g.LastOwnership)
	dst = bigEndian.AppendUint64(dst, g.LastMember)
	dst = bigEndian.AppendUint32(dst, uint32(len(g.Members)))
	for _, m := range g.Members {
		dst = bigEndian.AppendUint64(dst, m.ID)
		dst = bigEndian.AppendUint32(dst, m.JoinEpoch)
	}
	for _, p := range g.Parts {
		dst = bigEndian.AppendUint64(dst, p.Owner)
		dst = bigEndian.AppendUint64(dst, p.OwnershipEpoch)
		dst = bigEndian.AppendUint64(dst, p.Target)
	}
	return dst
}

// DecodeSnapshot reads a snapshot. The state shares no memory with b. The error wraps ErrMalformed.
func DecodeSnapshot(b []byte) (*State, error) {
	r := newFieldReader(b)
	v := r.U8()
	if v == kafkaHomeSnapshotVersion {
		return decodeKafkaHomeSnapshot(b)
	}
	if v == addedPartitionsSnapshotVersion {
		return decodeAddedPartitionsSnapshot(b)
	}
	if !r.Bad && (v < Version || v > definitionStampsSnapshotVersion) {
		return nil, fmt.Errorf("metadata snapshot has version %d, this broker reads up to version %d: upgrade it: %w", v, NewestSnapshot(), ErrMalformed)
	}
	s := NewState()
	s.lastMutationID, s.leaderEpoch, s.leaderNodeID = r.U64(), r.U32(), r.U16()
	s.highestTopicID, s.highestGroupID = r.U16(), r.U16()
	for range r.readCount(minEncodedTopicLen) {
		t := &Topic{ID: r.U16(), Partitions: r.U16()}
		t.decodeCreatedEpoch(r.U32())
		t.Name, t.Settings = r.readName(), r.readTopicSettings()
		s.checkDecodedTopic(&r, t)
		if r.Bad {
			break
		}
		s.addTopic(t)
	}
	for range r.readCount(minEncodedGroupLen) {
		g := s.readGroup(&r)
		if r.Bad {
			break
		}
		s.addGroup(g)
	}
	if v >= featureLevelSnapshotVersion {
		moved := s.readFeatureLevelField(&r)
		if s.finalizedFeatureLevel < 2 {
			r.fail("feature level %d", s.finalizedFeatureLevel)
		}
		s.readDeletedTopicIDs(&r)
		if moved {
			s.readOrigin(&r)
		}
		s.readFenceID(&r)
	}
	if v >= routesSnapshotVersion {
		s.readRoutes(&r)
	}
	if v >= definitionStampsSnapshotVersion {
		s.readDefinitionStamps(&r)
	}
	if !r.Bad && (v == trimmedSnapshotVersion || (v >= featureLevelSnapshotVersion && len(r.Rest) > 0)) {
		s.readTrimmedPartitions(&r)
	}
	if err := r.checkFullyRead(); err != nil {
		return nil, fmt.Errorf("metadata snapshot (%d bytes): %w", len(b), err)
	}
	return s, nil
}

func (s *State) checkDecodedTopic(r *fieldReader, t *Topic) {
	after := uint16(0)
	if last := s.sortedTopics.last(); last != nil {
		after = last.ID
	}
	switch {
	case r.Bad:
	case t.ID <= after || t.ID > s.highestTopicID:
		r.fail("topic id %d after %d, the last one given is %d", t.ID, after, s.highestTopicID)
	case t.Partitions == 0 || t.Partitions == protocol.AnyPartition:
		r.fail("topic %d has %d partitions", t.ID, t.Partitions)
	case s.topicsByName[t.Name] != nil:
		r.fail("two topics are called %q", t.Name)
	case protocol.ValidateLookup([]byte(t.Name)) != nil:
		r.fail("topic %d has an invalid name", t.ID)
	case t.CreatedEpoch > s.leaderEpoch:
		r.fail("topic %d was created in epoch %d, the log is at %d", t.ID, t.CreatedEpoch, s.leaderEpoch)
	}
}

func (s *State) readGroup(r *fieldReader) *Group {
	g := &Group{ID: r.U16(), Topic: r.U16()}
	g.Policy, g.Implicit = r.readStartPolicy()
	g.CreatedEpoch, g.Name, g.Settings = r.U32(), r.readName(), r.readGroupSettings()
	g.MembershipEpoch, g.AssignmentEpoch = r.U32(), r.U32()
	g.LastOwnership, g.LastMember = r.U64(), r.U64()
	s.checkDecodedGroup(r, g)
	if r.Bad {
		return nil
	}
	if n := r.readCount(encodedMemberLen); n > 0 {
		g.Members = make([]Member, n)
	}
	last := uint64(0)
	for i := range g.Members {
		m := Member{ID: r.U64(), JoinEpoch: r.U32()}
		if !r.Bad && (m.ID <= last || m.ID > g.LastMember || m.JoinEpoch > g.MembershipEpoch) {
			r.fail("member %d of group %d", m.ID, g.ID)
		}
		g.Members[i], last = m, m.ID
	}
	n := int(s.topics[g.Topic].Partitions)
	if len(r.Rest) < n*encodedGroupPartitionLen {
		r.fail("the partitions of group %d are incomplete", g.ID)
		return nil
	}
	g.Parts = make([]Part, n)
	for i := range g.Parts {
		p := Part{Owner: r.U64(), OwnershipEpoch: r.U64(), Target: r.U64()}
		if !r.Bad && (!g.isMemberOrNobody(p.Owner) || !g.isMemberOrNobody(p.Target) || p.OwnershipEpoch > g.LastOwnership) {
			r.fail("partition %d of group %d", i, g.ID)
		}
		g.Parts[i] = p
	}
	return g
}

func (s *State) checkDecodedGroup(r *fieldReader, g *Group) {
	after := uint16(0)
	if last := s.sortedGroups.last(); last != nil {
		after = last.ID
	}
	switch {
	case r.Bad:
	case g.ID <= after || g.ID > s.highestGroupID:
		r.fail("group id %d after %d, the last one given is %d", g.ID, after, s.highestGroupID)
	case s.topics[g.Topic] == nil:
		r.fail("group %d reads topic %d, which does not exist", g.ID, g.Topic)
	case s.groupsByName[groupNameKey{g.Name, g.Topic}] != nil:
		r.fail("two groups on topic %d are called %q", g.Topic, g.Name)
	case protocol.ValidateGroup([]byte(g.Name)) != nil:
		r.fail("group %d has an invalid name", g.ID)
	case g.CreatedEpoch > s.leaderEpoch:
		r.fail("group %d was created in epoch %d, the log is at %d", g.ID, g.CreatedEpoch, s.leaderEpoch)
	}
}

func (g *Group) isMemberOrNobody(id uint64) bool {
	if id == 0 {
		return true
	}
	_, ok := g.findMember(id)
	return ok
}

// NewestSnapshot returns the highest snapshot version that DecodeSnapshot reads.
func NewestSnapshot() uint8 { return kafkaHomeSnapshotVersion }
