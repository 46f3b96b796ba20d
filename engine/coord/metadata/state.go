package metadata

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// Errors of State.Apply. For a mutation with an old mutation_id or leader_epoch, Apply wraps
// protocol.CodeMutationFenced instead.
var (
	// ErrGap means that earlier mutations are missing.
	ErrGap = errors.New("gap in mutation_id")
	// ErrInvalid means that the mutation contradicts the current state.
	ErrInvalid = errors.New("mutation contradicts the state")
)

// Topic is one live topic.
type Topic struct {
	ID           uint16
	Partitions   uint16
	CreatedEpoch uint32 // leader epoch of the mutation that created it
	Name         string
	Settings     TopicSettings
	Stamp        Stamp
	// Added is how many of the partitions were added after the topic was created.
	Added uint16

	// lastDefinitionMutationID is the id of the mutation that last changed a placement's definition; see LastRedefined.
	// cachedDefinitionDigest is the result of State.Digest, or "" if that has to be computed again.
	lastDefinitionMutationID uint64
	cachedDefinitionDigest   string

	// firstSeqByPartition holds where each partition begins, or 0 if it was never trimmed. It is nil until
	// the first trim.
	firstSeqByPartition []uint64
	groups              sortedList[*Group] // the groups that read the topic
	deleted             bool
	predatesKafkaChecks bool // see State.SkipsKafkaChecks
}

// First returns the lowest sequence of a partition that has not been removed, which is 1 if the partition was never
// trimmed. The message with that sequence may not have been published yet.
func (t *Topic) First(partition uint16) uint64 {
	if int(partition) < len(t.firstSeqByPartition) {
		return max(t.firstSeqByPartition[partition], 1)
	}
	return 1
}

// Trimmed reports whether any of the topic's messages have been removed.
func (t *Topic) Trimmed() bool { return t.firstSeqByPartition != nil }

func (t *Topic) isGone() bool { return t.deleted }

// Group is one live consumer group.
type Group struct {
	ID           uint16
	Topic        uint16
	Policy       protocol.StartPolicy
	CreatedEpoch uint32
	Name         string
	Settings     GroupSettings
	// Implicit is set while a group that was created without settings has not been given any. Such a group takes the
	// settings of its first declaration, instead of refusing them as a mismatch. The queue of a Kafka share group is
	// implicit too.
	Implicit bool
	// DefinedID identifies the group in a spread topic's definition, and is the same in all placements. It is 0 if the
	// group is in no definition.
	DefinedID uint64
	// Added is how many partitions the topic has gained since the group was created. The start policy, Policy, does not
	// apply to those partitions.
	Added uint16

	MembershipEpoch uint32
	AssignmentEpoch uint32
	// LastOwnership is the highest ownership epoch issued so far, and LastMember is the highest member id issued so
	// far.
	LastOwnership uint64
	LastMember    uint64
	// Members is sorted by id.
	Members []Member
	// Parts has one element per partition of the topic.
	Parts []Part

	deleted bool
}

func (g *Group) isGone() bool { return g.deleted }

// Cursors returns the number of the group's cursors: one per partition or, in a broadcast group, one per partition and
// member.
func (g *Group) Cursors() int {
	if g.Settings.Broadcast {
		return len(g.Parts) * len(g.Members)
	}
	return len(g.Parts)
}

// Member is one member of a group.
type Member struct {
	ID        uint64
	JoinEpoch uint32 // the membership epoch that began when it joined
	Added     uint16 // how many partitions the topic has gained since then
}

// Part is the ownership of one partition within a group. A member id of 0 means none.
type Part struct {
	// Owner holds the partition under OwnershipEpoch. The epoch stays when the owner leaves.
	Owner          uint64
	OwnershipEpoch uint64
	// Target is the intended owner. It differs from Owner while the partition is being moved.
	Target uint64
}

func (g *Group) findMember(id uint64) (int, bool) {
	return slices.BinarySearchFunc(g.Members, id, func(m Member, id uint64) int { return cmp.Compare(m.ID, id) })
}

// State is the result of applying the log up to MutationID. It belongs to one goroutine. The results of its methods are
// read-only, and valid until the next Apply.
type State struct {
	lastMutationID        uint64
	leaderEpoch           uint32
	leaderNodeID          uint16
	finalizedFeatureLevel uint16   // the feature level; 0 until it is first raised
	writesFenced          bool     // see WriteFence
	fenceID               uint64   // see FenceID
	originClusterID       [16]byte // see Origin
	highestTopicID        uint16
	highestGroupID        uint16
	partitionCount        int // of all topics
	trimmableTopicCount   int // topics that may have to remove messages; see Limited
	groupPartitionCount   int // of all groups
	cursorCount           int // cursors of all groups, see Group.Cursors

	topics          map[uint16]*Topic
	topicsByName    map[string]*Topic
	sortedTopics    sortedList[*Topic] // by id
	deletedTopicIDs deletedTopicIDs
	routes          routeState
	kafkaHome       *kafkahome.State

	groups       map[uint16]*Group
	groupsByName map[groupNameKey]*Group
	sortedGroups sortedList[*Group] // by id
}

type groupNameKey struct {
	name  string
	topic uint16
}

// NewState returns the state before the first mutation.
func NewState() *State {
	return &State{
		deletedTopicIDs: deletedTopicIDs{isReusable: make(map[uint16]bool)},
		topics:          make(map[uint16]*Topic),
		topicsByName:    make(map[string]*Topic),
		groups:          make(map[uint16]*Group),
		groupsByName:    make(map[groupNameKey]*Group),
	}
}

// MutationID returns the id of the last mutation applied; the next one must have the id after it.
func (s *State) MutationID() uint64 { return s.lastMutationID }

// Epoch returns the highest leader epoch applied.
func (s *State) Epoch() uint32 { return s.leaderEpoch }

// Leader returns the node of the last leader change.
func (s *State) Leader() uint16 { return s.leaderNodeID }

// LastTopic returns the highest topic id ever given.
func (s *State) LastTopic() uint16 { return s.highestTopicID }

// LastGroup returns the highest group id ever given.
func (s *State) LastGroup() uint16 { return s.highestGroupID }

// Topic returns the live topic with the id, nil if there is none.
func (s *State) Topic(id uint16) *Topic { return s.topics[id] }

// TopicByName returns the live topic with the name, nil if there is none.
func (s *State) TopicByName(name string) *Topic { return s.topicsByName[name] }

// TopicDeleted reports whether the id belonged to a topic that has been deleted.
func (s *State) TopicDeleted(id uint16) bool {
	return id != 0 && id <= s.highestTopicID && s.topics[id] == nil
}

// Topics returns the live topics in the order of their ids.
func (s *State) Topics() []*Topic { return s.sortedTopics.all() }

// Group returns the live group with the id, nil if there is none.
func (s *State) Group(id uint16) *Group { return s.groups[id] }

// GroupByName returns the live group of that name on that topic, nil if there is none.
func (s *State) GroupByName(name string, topic uint16) *Group {
	return s.groupsByName[groupNameKey{name, topic}]
}

// Limited returns how many topics may have to remove messages: those with a retention, and the dead-letter topics.
func (s *State) Limited() int { return s.trimmableTopicCount }

// Groups returns the live groups in the order of their ids.
func (s *State) Groups() []*Group { return s.sortedGroups.all() }

// Apply applies the mutation m. id is the sequence of the log record that carries m, and epoch is that record's leader
// epoch. On an error the state is unchanged. The error wraps protocol.CodeMutationFenced, ErrGap or ErrInvalid. If the
// record is committed, any of these means that the log cannot be trusted.
func (s *State) Apply(id uint64, epoch uint32, m Mutation) error {
	switch {
	case id <= s.lastMutationID:
		return fmt.Errorf("mutation %d steps back, %d is applied: %w", id, s.lastMutationID, protocol.CodeMutationFenced)
	case id != s.lastMutationID+1:
		return fmt.Errorf("mutation %d follows %d: %w", id, s.lastMutationID, ErrGap)
	case epoch < s.leaderEpoch:
		return fmt.Errorf("mutation %d has leader epoch %d, the log is at %d: %w", id, epoch, s.leaderEpoch, protocol.CodeMutationFenced)
	}
	var err error
	switch m := m.(type) {
	case *TopicCreated:
		if err = s.checkNotSpreadTopic(m.Name); err == nil {
			err = s.applyTopicCreated(epoch, m)
		}
	case *TopicDeleted:
		if t := s.topics[m.Topic]; t != nil {
			err = s.checkNotSpreadTopic(t.Name)
		}
		if err == nil {
			err = s.applyTopicDeleted(m)
		}
	case *RouteChanged:
		err = s.applyRouteChanged(epoch, m)
	case *DefinitionStamped:
		err = s.applyDefinitionStamped(m)
	case *GroupCreated:
		err = s.applyGroupCreated(epoch, m)
	case *GroupDeleted:
		err = s.applyGroupDeleted(m)
	case *MemberJoined:
		err = s.applyMemberJoined(m)
	case *MemberLeft:
		err = s.applyMemberLeft(m)
	case *Assigned:
		err = s.applyAssigned(m)
	case *LeaderChanged:
		s.leaderNodeID = m.Node
	case *GroupChanged:
		err = s.applyGroupChanged(m)
	case *GroupDeclared:
		err = s.applyGroupDeclared(m)
	case *TopicChanged:
		err = s.applyTopicChanged(m)
	case *TopicTrimmed:
		err = s.applyTopicTrimmed(m)
	case *TopicGrown:
		err = s.applyTopicGrown(m)
	case *KafkaHomeChanged:
		err = s.applyKafkaHomeChanged(m)
	case *WriteFence:
		err = s.applyWriteFence(m)
	case *FeatureLevel:
		err = s.applyFeatureLevel(m)
	case *TopicIDsReleased:
		err = s.deletedTopicIDs.releaseOldest(id, int(m.Count))
	default:
		err = invalidMutationError("unknown type %T", m)
	}
	if err != nil {
		return fmt.Errorf("mutation %d (%v): %w", id, m.Type(), err)
	}
	s.lastMutationID, s.leaderEpoch = id, epoch
	return nil
}

func invalidMutationError(format string, args ...any) error {
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), ErrInvalid)
}

func (s *State) applyTopicCreated(epoch uint32, m *TopicCreated) error {
	switch {
	case m.Topic <= s.highestTopicID && !s.deletedTopicIDs.isReusable[m.Topic]:
		return invalidMutationError("topic id %d, but ids up to %d are used", m.Topic, s.highestTopicID)
	case m.Partitions == 0 || m.Partitions == protocol.AnyPartition:
		return invalidMutationError("topic %q with %d partitions", m.Name, m.Partitions)
	case s.topicsByName[m.Name] != nil:
		return invalidMutationError("topic %q exists with id %d", m.Name, s.topicsByName[m.Name].ID)
	}
	if err := protocol.ValidateLookup([]byte(m.Name)); err != nil {
		return invalidMutationError("%v", err)
	}
	s.addTopic(&Topic{ID: m.Topic, Partitions: m.Partitions, CreatedEpoch: epoch, Name: m.Name, Settings: m.Settings})
	s.highestTopicID = max(s.highestTopicID, m.Topic)
	s.deletedTopicIDs.markReused(m.Topic)
	return nil
}

func (s *State) addTopic(t *Topic) {
	s.topics[t.ID] = t
	s.topicsByName[t.Name] = t
	s.sortedTopics.insert(t, func(a, b *Topic) int { return cmp.Compare(a.ID, b.ID) })
	s.partitionCount += int(t.Partitions)
	s.adjustTrimmableCount(t, 1)
}

func (s *State) adjustTrimmableCount(t *Topic, n int) {
	if t.Settings.Retention.Limited() || strings.HasPrefix(t.Name, protocol.DLQPrefix) {
		s.trimmableTopicCount += n
	}
}

func (s *State) applyTopicDeleted(m *TopicDeleted) error {
	t := s.topics[m.Topic]
	if t == nil {
		return invalidMutationError("topic %d does not exist", m.Topic)
	}
	for _, g := range t.groups.all() {
		s.removeGroup(g)
	}
	t.deleted = true
	delete(s.topics, t.ID)
	delete(s.topicsByName, t.Name)
	s.sortedTopics.noteDeletion()
	if s.reusesTopicIDs() {
		s.deletedTopicIDs.awaitingRelease = append(s.deletedTopicIDs.awaitingRelease,
			deletedTopicID{t.ID, nameHash(t.Name)})
	}
	s.partitionCount -= int(t.Partitions)
	s.adjustTrimmableCount(t, -1)
	return nil
}

func (s *State) applyTopicChanged(m *TopicChanged) error {
	t := s.topics[m.Topic]
	if t == nil {
		return invalidMutationError("topic %d does not exist", m.Topic)
	}
	s.adjustTrimmableCount(t, -1)
	t.Settings = m.Settings
	s.adjustTrimmableCount(t, 1)
	s.markDefinitionChanged(t)
	return nil
}

func (s *State) applyTopicTrimmed(m *TopicTrimmed) error {
	t := s.topics[m.Topic]
	switch {
	case t == nil:
		return invalidMutationError("topic %d does not exist", m.Topic)
	case len(m.Parts) == 0:
		return invalidMutationError("nothing of topic %d is trimmed", m.Topic)
	}
	for i, p := range m.Parts {
		switch {
		case p.Partition >= t.Partitions || (i > 0 && p.Partition <= m.Parts[i-1].Partition):
			return invalidMutationError("partition %d of topic %d, which has %d", p.Partition, m.Topic, t.Partitions)
		case p.First <= t.First(p.Partition):
			return invalidMutationError("partition %d of topic %d begins with %d, not before %d", p.Partition, m.Topic,
				t.First(p.Partition), p.First)
		}
	}
	if t.firstSeqByPartition == nil {
		t.firstSeqByPartition = make([]uint64, t.Partitions)
	}
	for _, p := range m.Parts {
		t.firstSeqByPartition[p.Partition] = p.First
	}
	return nil
}

func (s *State) applyGroupCreated(epoch uint32, m *GroupCreated) error {
	t := s.topics[m.Topic]
	switch {
	case m.Group <= s.highestGroupID && s.highestGroupID < MaxGroupID:
		return invalidMutationError("group id %d, but ids up to %d are used", m.Group, s.highestGroupID)
	case m.Group == 0 || s.groups[m.Group] != nil:
		return invalidMutationError("group id %d is used", m.Group)
	case t == nil:
		return invalidMutationError("group %q reads topic %d, which does not exist", m.Name, m.Topic)
	case s.groupsByName[groupNameKey{m.Name, m.Topic}] != nil:
		return invalidMutationError("group %q exists on topic %d", m.Name, m.Topic)
	}
	if err := protocol.ValidateGroup([]byte(m.Name)); err != nil {
		return invalidMutationError("%v", err)
	}
	s.addGroup(&Group{
		ID: m.Group, Topic: m.Topic, Policy: m.Policy, CreatedEpoch: epoch, Name: m.Name, Settings: m.Settings,
		Implicit: m.Implicit, Parts: make([]Part, t.Partitions), DefinedID: s.markDefinitionChanged(t),
	})
	s.highestGroupID = max(s.highestGroupID, m.Group)
	return nil
}

func (s *State) addGroup(g *Group) {
	s.groups[g.ID] = g
	s.groupsByName[groupNameKey{g.Name, g.Topic}] = g
	s.sortedGroups.insert(g, (*Group).compare)
	s.topics[g.Topic].groups.insert(g, (*Group).compare)
	s.groupPartitionCount += len(g.Parts)
	s.cursorCount += g.Cursors()
}

func (g *Group) compare(o *Group) int { return cmp.Compare(g.ID, o.ID) }

func (s *State) removeGroup(g *Group) {
	g.deleted = true
	delete(s.groups, g.ID)
	delete(s.groupsByName, groupNameKey{g.Name, g.Topic})
	s.sortedGroups.noteDeletion()
	s.groupPartitionCount -= len(g.Parts)
	s.cursorCount -= g.Cursors()
}

func (s *State) applyGroupDeleted(m *GroupDeleted) error {
	g := s.groups[m.Group]
	if g == nil {
		return invalidMutationError("group %d does not exist", m.Group)
	}
	s.removeGroup(g)
	s.topics[g.Topic].groups.noteDeletion()
	s.markDefinitionChanged(s.topics[g.Topic])
	return nil
}

func (s *State) applyGroupChanged(m *GroupChanged) error {
	g := s.groups[m.Group]
	switch {
	case g == nil:
		return invalidMutationError("group %d does not exist", m.Group)
	case g.Settings.Broadcast != m.Settings.Broadcast || g.Settings.Shared != m.Settings.Shared:
		return invalidMutationError("group %d changes its broadcast or shared setting", m.Group)
	}
	g.Settings, g.Implicit = m.Settings, g.Implicit && g.Settings.equalApartFromPause(m.Settings)
	s.markDefinitionChanged(s.topics[g.Topic])
	return nil
}

func (s *State) applyMemberJoined(m *MemberJoined) error {
	g := s.groups[m.Group]
	switch {
	case g == nil:
		return invalidMutationError("group %d does not exist", m.Group)
	case m.Member <= g.LastMember:
		return invalidMutationError("member id %d of group %d, but ids up to %d are used",
			m.Member, m.Group, g.LastMember)
	case m.MembershipEpoch != g.MembershipEpoch+1:
		return invalidMutationError("membership epoch %d of group %d follows %d",
			m.MembershipEpoch, m.Group, g.MembershipEpoch)
	}
	s.cursorCount -= g.Cursors()
	g.Members = append(g.Members, Member{ID: m.Member, JoinEpoch: m.MembershipEpoch})
	s.cursorCount += g.Cursors()
	g.LastMember, g.MembershipEpoch = m.Member, m.MembershipEpoch
	return nil
}

func (s *State) applyMemberLeft(m *MemberLeft) error {
	g := s.groups[m.Group]
	if g == nil {
		return invalidMutationError("group %d does not exist", m.Group)
	}
	at, ok := g.findMember(m.Member)
	switch {
	case !ok:
		return invalidMutationError("member %d is not in group %d", m.Member, m.Group)
	case m.MembershipEpoch != g.MembershipEpoch+1:
		return invalidMutationError("membership epoch %d of group %d follows %d",
			m.MembershipEpoch, m.Group, g.MembershipEpoch)
	}
	s.cursorCount -= g.Cursors()
	g.Members = slices.Delete(g.Members, at, at+1)
	s.cursorCount += g.Cursors()
	g.MembershipEpoch = m.MembershipEpoch
	for i := range g.Parts {
		p := &g.Parts[i]
		if p.Owner == m.Member {
			p.Owner = 0
		}
		if p.Target == m.Member {
			p.Target = 0
		}
	}
	return nil
}

func (s *State) applyAssigned(m *Assigned) error {
	g := s.groups[m.Group]
	switch {
	case g == nil:
		return invalidMutationError("group %d does not exist", m.Group)
	case m.MembershipEpoch != g.MembershipEpoch:
		return invalidMutationError("assignment of group %d for membership epoch %d, it is at %d", m.Group,
			m.MembershipEpoch, g.MembershipEpoch)
	case g.Settings.Broadcast || g.Settings.Shared:
		return invalidMutationError("assignment of group %d, which is a broadcast or shared one", m.Group)
	case m.AssignmentEpoch != g.AssignmentEpoch && m.AssignmentEpoch != g.AssignmentEpoch+1:
		return invalidMutationError("assignment epoch %d of group %d follows %d",
			m.AssignmentEpoch, m.Group, g.AssignmentEpoch)
	case len(m.Parts) == 0:
		return invalidMutationError("assignment of group %d changes nothing", m.Group)
	}
	if err := g.checkAssignedParts(m); err != nil {
		return err
	}
	for _, a := range m.Parts {
		p := &g.Parts[a.Partition]
		p.Target = a.Member
		if a.OwnershipEpoch != 0 {
			p.Owner, p.OwnershipEpoch = a.Member, a.OwnershipEpoch
			g.LastOwnership = a.OwnershipEpoch
		}
	}
	g.AssignmentEpoch = m.AssignmentEpoch
	return nil
}

// checkAssignedParts checks an assignment's parts before any of them is applied.
func (g *Group) checkAssignedParts(m *Assigned) error {
	ownership := g.LastOwnership
	for i, a := range m.Parts {
		if int(a.Partition) >= len(g.Parts) {
			return invalidMutationError("group %d has no partition %d", g.ID, a.Partition)
		}
		if i > 0 && a.Partition <= m.Parts[i-1].Partition {
			return invalidMutationError("partition %d of group %d is out of order", a.Partition, g.ID)
		}
		if _, ok := g.findMember(a.Member); !ok {
			return invalidMutationError("partition %d of group %d goes to %d, which is not a member",
				a.Partition, g.ID, a.Member)
		}
		switch {
		case a.OwnershipEpoch == 0:
			if m.AssignmentEpoch == g.AssignmentEpoch {
				return invalidMutationError(
					"partition %d of group %d gets a new target under the old assignment epoch %d",
					a.Partition, g.ID, m.AssignmentEpoch)
			}
		case a.OwnershipEpoch <= ownership:
			return invalidMutationError("ownership epoch %d of partition %d of group %d follows %d", a.OwnershipEpoch,
				a.Partition, g.ID, ownership)
		default:
			ownership = a.OwnershipEpoch
		}
	}
	return nil
}
