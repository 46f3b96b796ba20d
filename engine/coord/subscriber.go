package coord

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// creditBytesPerMessage converts the default credit window from messages to bytes: 256 messages give 2 MiB.
	creditBytesPerMessage = 8 << 10
	// maxCreditWindowBytes is the largest credit window in bytes. The window in messages needs no such limit, because
	// it has only 16 bits on the wire.
	maxCreditWindowBytes = 64 << 20
)

var (
	errRejoinWithoutMember = fmt.Errorf("REJOIN needs a member's id: SUB without REJOIN: %w",
		protocol.CodeUnknownMember)
	// errNoGroupToRejoin tells a member that its group was deleted while it was disconnected. Its REJOIN must not
	// recreate the group.
	errNoGroupToRejoin = fmt.Errorf("the group was deleted: SUB without REJOIN creates a new one: %w",
		protocol.CodeUnknownGroup)
)

// subscribeHandler serves SUB. It checks the request, has the group created if necessary, and passes it on to
// membership.
type subscribeHandler struct {
	opts         *Options
	nodeStatus   *nodeStatus
	meta         *metadata.State
	topics       *port.RegistryHolder
	changes      *topicChanges
	membership   *membership
	admission    *memoryAdmission
	groupCatalog *groupCatalog

	lastSubUniqueID uint64
}

// handle starts to serve a SUB. If it returns an error, the caller must send that to the client. Otherwise the response
// has been sent already, or is sent when the join has committed.
func (b *subscribeHandler) handle(from pendingRequest, payload []byte) error {
	var m protocol.Sub
	if err := m.Decode(payload); err != nil {
		return err
	}
	if err := protocol.ValidateGroup(m.Group); err != nil {
		return err
	}
	if t, ok := b.topics.Registry().Topic(m.TopicID); ok &&
		(t.RefuseStale(from.client, from.requestID, from.op) ||
			b.topics.RefuseIfPlacementForbids(t, from.client, from.requestID, from.op)) {
		return nil
	}
	if err := b.checkTopic(m.TopicID); err != nil {
		return err
	}
	if m.Flags&protocol.SubFlagRejoin != 0 && m.MemberID == 0 {
		return errRejoinWithoutMember
	}
	spec, err := groupSpecOf(&m)
	if err != nil {
		return err
	}
	s := b.newSub(from, &m)
	if err := b.membership.addSub(s); err != nil {
		return err
	}
	if err = b.joinGroup(s, spec); err != nil {
		b.membership.removeSubAndFreeID(s)
	}
	return err
}

// checkTopic returns why a topic cannot be subscribed to, or nil.
func (b *subscribeHandler) checkTopic(id uint16) error {
	if err := b.nodeStatus.checkReadable(); err != nil {
		return err
	}
	switch t := b.meta.Topic(id); {
	case b.meta.TopicDeleted(id):
		return errDeletedTopic(id)
	case t == nil || delivery.IsHiddenTopic(t.Name):
		return b.nodeStatus.notFoundError(fmt.Errorf("topic id %d does not exist: "+
			"create the topic first (mortarmq topics create NAME): %w", id, protocol.CodeUnknownTopic))
	case b.changes.deletingTopicIDs[id]:
		return b.nodeStatus.notFoundError(errDeletedTopic(id))
	}
	return nil
}

func (b *subscribeHandler) newSub(from pendingRequest, m *protocol.Sub) *subscription {
	b.lastSubUniqueID++
	credit := b.opts.CreditInitialCount
	return &subscription{
		client: from.client, requestID: from.requestID, uniqueID: b.lastSubUniqueID,
		rejoinMemberID: m.MemberID, consumerID: m.ConsumerID, startPolicy: m.StartPolicy,
		Subscription: delivery.Subscription{
			Client: from.client, Topic: m.TopicID,
			PushesWithoutPull: m.Flags&protocol.SubFlagStream != 0,
			AcceptsBatches:    m.Flags&protocol.SubFlagBatches != 0,
			UncompressedOnly:  m.Flags&protocol.SubFlagPlain != 0, AcceptsReferrals: m.Flags&protocol.SubFlagRefs != 0,
			WantsLeaseFrames: m.Flags&protocol.SubFlagLeases != 0, IsProxy: m.Flags&protocol.SubFlagProxy != 0,
			HostedByGateway: m.Flags&protocol.SubFlagHosted != 0, ResumesLeases: m.Flags&protocol.SubFlagResume != 0,
			MaySkipHeartbeats:     m.Flags&protocol.SubFlagSilent != 0,
			ReferralsSkipRedriven: m.Flags&protocol.SubFlagRefsSkipRedriven != 0,
			WindowMessages:        cmp.Or(uint32(m.CreditCount), uint32(credit)),
			WindowBytes: min(
				cmp.Or(uint64(m.CreditBytes), uint64(credit)*creditBytesPerMessage), maxCreditWindowBytes,
			),
		},
	}
}

// joinGroup joins a subscription to its group. If the group has to be created first, or has a change in flight,
// joinGroup runs again when that has finished.
func (b *subscribeHandler) joinGroup(s *subscription, spec *groupSpec) error {
	if err := b.checkTopic(s.Topic); err != nil {
		return err
	}
	if err := checkKeySizeLimit(b.meta.Topic(s.Topic), s); err != nil {
		return err
	}
	retry := func(err error) {
		if s.abandoned {
			return
		}
		if err == nil {
			err = b.joinGroup(s, spec)
		}
		if err != nil {
			b.membership.refuseSub(s, err)
		}
	}
	if b.groupCatalog.groupChanges.deferIfInFlight(groupKey{spec.name, s.Topic}, retry) {
		return nil
	}
	g := b.meta.GroupByName(spec.name, s.Topic)
	if g == nil {
		if err := spec.checkWorkQueueFlag(nil); err != nil {
			return err
		}
		if s.rejoinMemberID != 0 {
			return b.nodeStatus.notFoundError(errNoGroupToRejoin)
		}
		return b.groupCatalog.createForClient(s.Topic, spec, retry)
	}
	if err := cmp.Or(g.CheckSameKind(spec.isBroadcast), spec.checkWorkQueueFlag(g)); err != nil {
		return err
	}
	if spec.declares(g) {
		return b.groupCatalog.declareImplicit(g, spec, retry)
	}
	if err := b.groupCatalog.checkSameSettings(spec, g); err != nil {
		return err
	}
	if spec.isBroadcast && s.rejoinMemberID == 0 {
		if err := b.admission.checkBroadcastMember(g); err != nil {
			return err
		}
		if err := b.membership.reserveCursors(s, len(g.Parts)); err != nil {
			return err
		}
	}
	b.membership.afterStartPositionsCommit(g.ID, func(err error) {
		switch {
		case s.abandoned:
			b.membership.releaseReservedCursors(s)
		case err != nil:
			b.membership.refuseSub(s, err)
		default:
			b.membership.join(s, g.ID)
		}
	})
	return nil
}
