package groups

import (
	"time"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// A group id has one type at a time. While it is a share group, neither the classic nor the consumer protocol can use
// it. Those two protocols share their offsets, and convert.go changes a group from one to the other.
//
// The callers of this file's methods hold mu.

// classicGroupIfInUse returns the classic group of that name if it has members or has issued member ids. Otherwise it
// returns nil.
func (t *leaderTerm) classicGroupIfInUse(group string) *classicGroup {
	if g := t.classicGroups[group]; g != nil && !g.Unused() {
		return g
	}
	return nil
}

func (t *leaderTerm) typeOf(group string) groupType {
	if t.classicGroupIfInUse(group) != nil {
		return classicType
	}
	return t.catalog.groupRecords[group].kind
}

// groupExists reports whether a group has a stored type, or has or recently had members or offsets.
func (t *leaderTerm) groupExists(group string, o *offsetStore) bool {
	return t.classicGroups[group] != nil || o.byGroup[group] != nil || t.typeOf(group) != classicType
}

func (t *leaderTerm) hasMembers(group string) bool {
	g := t.classicGroups[group]
	return (g != nil && g.State() != membership.Empty) || t.catalog.nonEmptyConsumerGroup(group) != nil
}

// subscribedTopics returns the topics of a group's members in both protocols.
func (t *leaderTerm) subscribedTopics(group string) (topics []string) {
	if g := t.classicGroups[group]; g != nil {
		topics = g.Topics()
	}
	if g := t.catalog.nonEmptyConsumerGroup(group); g != nil {
		topics = append(topics, g.Topics()...)
	}
	return topics
}

// prepareClassicJoin clears the type of an empty group when a new classic member joins. It refuses a share group.
func (t *leaderTerm) prepareClassicJoin(group string, j *membership.JoinRequest) int16 {
	if t.typeOf(group) == shareType {
		return int16(membership.InconsistentProtocol)
	}
	if j.MemberID == "" {
		t.catalog.resetGroupType(group)
	}
	return 0
}

// classicJoinMustWait reports whether a classic member cannot start the group yet. That is so while the catalog has
// another type for the id, or might have one again if a pending write fails.
func (t *leaderTerm) classicJoinMustWait(group string) bool {
	k := t.catalog
	return t.classicGroupIfInUse(group) == nil &&
		(!k.usable() || k.isCorrupt(group) ||
			k.groupRecords[group].kind != classicType || !k.lastWriteByGroup[group].committed())
}

// committer identifies the client that sends an offset commit.
type committer struct {
	membership.Identity
	// epoch is a generation or a member epoch. It is negative for a client that is not a member.
	epoch         int32
	transactional bool
	// predatesConsumerProtocol is set if the request's version predates the consumer protocol.
	predatesConsumerProtocol bool
	topicSource              topicSource
	// fromImporter is set if the sender is an importer, which replaces only its own offsets.
	fromImporter bool
}

// admitCommit checks whether a group accepts offsets from the given client. If so, code is 0 and protocolType is the
// protocol type to store with the offsets.
func (t *leaderTerm) admitCommit(
	o *offsetStore, group string, from committer, commits map[partition]committedOffset,
) (protocolType string, code int16) {
	switch kind := t.typeOf(group); {
	case t.catalog.isCorrupt(group) || o.isCorrupt(group):
		return "", t.unavailableCode()
	case kind == shareType:
		return "", codeGroupIDNotFound
	case kind == consumerType || t.catalog.member(group, from.MemberID) != nil:
		return consumerProtocolType, t.catalog.admitCommit(group, from, commits)
	case from.epoch >= 0 && !t.groupExists(group, o):
		return "", int16(membership.IllegalGeneration)
	}
	code = t.runOnClassicGroup(group, func(g *membership.Group, now time.Duration) membership.Code {
		if protocolType, _ = g.Protocol(); from.transactional {
			return checkTxnCommitter(g, now, from.Identity, from.epoch)
		}
		return g.CheckOffsetCommit(now, from.Identity, from.epoch)
	})
	return protocolType, code
}

func (k *catalog) admitCommit(group string, from committer, commits map[partition]committedOffset) int16 {
	m := k.member(group, from.MemberID)
	switch {
	case from.epoch < 0 &&
		(k.nonEmptyConsumerGroup(group) == nil || (from.transactional && from.Identity == membership.Identity{})):
		return 0
	case m == nil && from.InstanceID != "" && k.hasClassicInstance(group, from.InstanceID):
		return int16(reconcile.FencedInstance)
	case m == nil:
		return int16(reconcile.UnknownMember)
	case from.predatesConsumerProtocol && m.Classic == nil:
		return api.ErrUnsupportedVersion
	}
	var partitions []reconcile.Partition
	if from.epoch != m.Epoch { // CheckCommit needs the partitions only for an earlier epoch
		for p := range commits {
			partitions = append(partitions, from.topicSource.toReconcilePartition(p))
		}
	}
	code := m.CheckCommit(from.epoch, partitions)
	if code == reconcile.StaleEpoch && from.transactional {
		return int16(membership.IllegalGeneration)
	}
	return int16(code)
}

// hasClassicInstance reports whether the consumer group has a classic member with the given instance id.
func (k *catalog) hasClassicInstance(group, instanceID string) bool {
	g := k.nonEmptyConsumerGroup(group)
	if g == nil {
		return false
	}
	m := g.StaticMember(instanceID)
	return m != nil && m.Classic != nil
}

// admitOffsetFetch checks the member of an OffsetFetch request to a consumer group. It returns an error code if the
// member is unknown or its epoch is stale, and otherwise 0.
func (t *leaderTerm) admitOffsetFetch(group, memberID string, epoch int32) int16 {
	switch m := t.catalog.member(group, memberID); {
	case memberID == "" || t.typeOf(group) != consumerType:
	case m == nil:
		return int16(reconcile.UnknownMember)
	case m.Epoch != epoch && m.Classic == nil:
		return int16(reconcile.StaleEpoch)
	}
	return 0
}
