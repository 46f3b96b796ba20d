package coord

import (
	"cmp"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// statsBuilder collects Stats from the coordinator's other components, and changes none of them.
type statsBuilder struct {
	compaction        *compaction
	opts              *Options
	nodeStatus        *nodeStatus
	meta              *metadata.State
	metaLog           *metaLog
	loopPauser        *loopPauser
	sessions          *sessions
	changes           *topicChanges
	retention         *retention
	membership        *membership
	definitionHandler *definitionHandler
	// These are reused from group to group. omittedParts serves the queries that drop GroupStats.Parts.
	fromLoops    delivery.GroupStats
	omittedParts []GroupPartitionStats
}

// newStats returns statistics that have only the state of the metadata.
func (b *statsBuilder) newStats() *Stats {
	s := &Stats{
		Epoch: uint32(b.nodeStatus.epoch), MutationID: b.meta.MutationID(), FeatureLevel: b.meta.FeatureLevel(),
		Fenced: b.meta.Fenced(), MetadataState: "ok", Sessions: len(b.sessions.byID),
	}
	if b.nodeStatus.quarantineReason != "" {
		s.MetadataState, s.MetadataReason = "quarantined", b.nodeStatus.quarantineReason
	} else if reason := cmp.Or(b.nodeStatus.logFailure, b.metaLog.readOnlyReason); reason != "" {
		s.MetadataState, s.MetadataReason = "read_only", reason
	}
	return s
}

// addTotals adds the figures that belong to no topic or group.
func (b *statsBuilder) addTotals(s *Stats) {
	loops := b.loopPauser.ensurePaused()
	s.E2E = Quantiles(loops.PublishToAckLatency())
	s.Transactions = TxStats(loops.NativeTransactions().Stats())
	s.KafkaTransactions = KafkaTxStats(loops.KafkaTransactions().Stats())
	s.Jobs = JobStats(loops.JobStats())
}

func (b *statsBuilder) selectedTopics(q *Query) (topics []*metadata.Topic) {
	for _, t := range b.candidateTopics(q) {
		if !delivery.IsHiddenTopic(t.Name) && q.selects(t.Name, "") {
			topics = append(topics, t)
		}
	}
	return topics
}

// selectedGroups returns the groups that q selects. A leader leaves out those that have no runner.
func (b *statsBuilder) selectedGroups(q *Query) (groups []*metadata.Group) {
	for _, g := range b.candidateGroups(q) {
		if (b.nodeStatus.isFollower || b.membership.groupsByID[g.ID] != nil) && b.selectsGroup(g, q) {
			groups = append(groups, g)
		}
	}
	return groups
}

// trim removes what q does not ask for.
func (q *Query) trim(g GroupStats) GroupStats {
	if q.OmitGroupParts {
		for i := range g.Parts {
			g.OmittedLag += g.Parts[i].Lag
		}
		g.Parts = nil
	}
	return g
}

// candidateTopics returns the topics that q may select. If q names a topic, it looks up just that one.
func (b *statsBuilder) candidateTopics(q *Query) []*metadata.Topic {
	if !q.Topics {
		return nil
	}
	if q.Topic == "" {
		return b.meta.Topics()
	}
	if t := b.meta.TopicByName(q.Topic); t != nil {
		return []*metadata.Topic{t}
	}
	return nil
}

// candidateGroups returns the groups that q may select.
func (b *statsBuilder) candidateGroups(q *Query) []*metadata.Group {
	if !q.Groups {
		return nil
	}
	if q.Topic == "" || q.Group == "" {
		return b.meta.Groups()
	}
	if t := b.meta.TopicByName(q.Topic); t != nil {
		if g := b.meta.GroupByName(q.Group, t.ID); g != nil {
			return []*metadata.Group{g}
		}
	}
	return nil
}

func (b *statsBuilder) selectsGroup(g *metadata.Group, q *Query) bool {
	return q.Groups && (q.Group == "" || q.Group == g.Name) && q.selects(b.meta.Topic(g.Topic).Name, g.Name)
}

func (b *statsBuilder) topicStats(t *metadata.Topic) TopicStats {
	ts := TopicStats{
		ID: t.ID, Incarnation: b.meta.Incarnations().Of(t.ID), Name: t.Name, Partitions: t.Partitions, State: "active",
		CreatedEpoch: t.CreatedEpoch, Durability: t.Settings.EffectiveDurability().String(),
		Retention: b.retention.limitsOf(t), RetentionHolds: b.retention.groupHolds.byTopic[t.Name],
		KeyHash: t.Settings.KeyHashText(),
		Index:   t.Settings.Index, MaxKeyBytes: t.Settings.MaxKeyBytes, Kafka: t.Settings.Kafka,
		Import: t.Settings.Import, Route: b.meta.Routes().Find(t.Name), Parts: make([]PartitionStats, t.Partitions),
	}
	if ts.Route != nil {
		ts.Definition, ts.RetentionWait =
			b.definitionHandler.statusOf(t, ts.Route), b.retention.unconfirmedTrims.overdueWait(t.ID)
	}
	if b.changes.deletingTopicIDs[t.ID] {
		ts.State = "deleting"
	}
	n := delivery.TopicStats{ID: t.ID, Parts: make([]delivery.PartitionStats, t.Partitions)}
	b.loopPauser.ensurePaused().FillTopicStats(&n)
	ts.Produced, ts.ProducedBytes, ts.Delivered = n.Produced, n.ProducedBytes, n.Delivered
	ts.Dropped, ts.DLQ, ts.TimerSpans, ts.TimerStored = n.Dropped, n.DLQ, n.Timers.Spans, n.Timers.Stored
	ts.DedupIDs = n.DedupIDs
	ts.Compaction, ts.Messages = b.compaction.statsOf(t, n.Compaction), n.Messages
	for _, part := range n.Parcels {
		ts.Parcels = append(ts.Parcels, ParcelShare(part))
	}
	trims := b.retention.trimWriter.localTrims
	for i, p := range n.Parts {
		ts.Parts[i] = PartitionStats(p)
		if b.retention.journalCount > 1 {
			ts.Shards = append(ts.Shards, trims.journalOf(t.ID, uint16(i)))
		}
		if t.Settings.Compacted() {
			ts.LogStarts = append(ts.LogStarts, trims.logStart(trims.partitionKey(t, uint16(i))))
		}
	}
	return ts
}

// groupStats describes a group on the leader.
func (b *statsBuilder) groupStats(g *metadata.Group, h *groupRunner, q *Query) GroupStats {
	gs := b.newGroupStats(g, q)
	gs.HandoverTimeouts, gs.Idle = h.handoverTimeoutCount, h.machine.Idle(b.nodeStatus.leaseNow)
	gs.MembershipEpoch, gs.AssignmentEpoch = h.machine.Epochs()
	for i, p := range h.machine.Parts() {
		gs.Parts[i] = GroupPartitionStats{Member: p.Owner, OwnershipEpoch: p.OwnershipEpoch, Installed: p.Installed}
	}
	members := h.machine.Members()
	switch {
	case b.changes.deletingTopicIDs[g.Topic]:
		gs.State = "deleting"
	case len(members) == 0:
		gs.State = "empty"
	case !h.machine.Settled():
		gs.State = "rebalancing"
	}
	subs := make(map[uint64]*subscription, len(h.subs))
	for _, s := range h.subs {
		subs[s.Member] = s
	}
	for _, m := range members {
		ms := MemberStats{ID: m.ID, AssignmentEpoch: gs.AssignmentEpoch, InstalledEpoch: m.InstalledEpoch}
		if h.isBroadcast || g.Settings.Shared {
			ms.OwnershipEpoch = uint64(m.JoinEpoch)
		}
		ms.Connected = m.Connected
		if s := subs[m.ID]; m.Connected && s != nil && s.client != nil {
			ms.Addr = s.client.Addr()
			ms.HTTP = s.HostedByGateway && s.IsProxy // the other gateways have a member for each client
			if named, ok := s.client.(port.NamedClient); ok {
				ms.Client, ms.User = named.Names()
			}
		}
		gs.Members = append(gs.Members, ms)
	}
	b.addDeliveryStats(&gs, q)
	return gs
}

// followerGroupStats describes a group from the metadata and the ledgers alone.
func (b *statsBuilder) followerGroupStats(g *metadata.Group, q *Query) GroupStats {
	gs := b.newGroupStats(g, q)
	gs.MembershipEpoch, gs.AssignmentEpoch = g.MembershipEpoch, g.AssignmentEpoch
	for i, p := range g.Parts {
		installed := p.Owner == p.Target
		gs.Parts[i] = GroupPartitionStats{Member: p.Owner, OwnershipEpoch: p.OwnershipEpoch, Installed: installed}
		if !installed {
			gs.State = "rebalancing"
		}
	}
	if len(g.Members) == 0 {
		gs.State = "empty"
	}
	for _, m := range g.Members {
		ms := MemberStats{ID: m.ID, AssignmentEpoch: g.AssignmentEpoch, InstalledEpoch: g.AssignmentEpoch}
		if g.Settings.Broadcast || g.Settings.Shared {
			ms.OwnershipEpoch = uint64(m.JoinEpoch)
		}
		gs.Members = append(gs.Members, ms)
	}
	b.addDeliveryStats(&gs, q)
	return gs
}

// newGroupStats returns statistics that must pass through q.trim before the next call.
func (b *statsBuilder) newGroupStats(g *metadata.Group, q *Query) GroupStats {
	gs := GroupStats{
		ID: g.ID, Name: g.Name, TopicID: g.Topic, Topic: b.meta.Topic(g.Topic).Name, State: "stable",
		Settings: b.groupSettings(g),
	}
	if q.OmitGroupParts {
		b.omittedParts = zeroed(b.omittedParts, len(g.Parts))
		gs.Parts = b.omittedParts
	} else {
		gs.Parts = make([]GroupPartitionStats, len(g.Parts))
	}
	return gs
}

// zeroed returns n zero values, in the memory of s if they fit.
func zeroed[T any](s []T, n int) []T { return append(s[:0], make([]T, n)...) }

// addDeliveryStats fills in what the delivery loops know of a group.
func (b *statsBuilder) addDeliveryStats(g *GroupStats, q *Query) {
	n := &b.fromLoops
	*n = delivery.GroupStats{
		ID: g.ID, TopicID: g.TopicID, Broadcast: g.Settings.Broadcast,
		Members: make([]delivery.MemberStats, len(g.Members)),
		Parts:   zeroed(n.Parts, len(g.Parts)),
	}
	memberAt := make(map[uint64]int, len(g.Members))
	for i, m := range g.Members {
		n.Members[i].ID, memberAt[m.ID] = m.ID, i
	}
	if b.nodeStatus.isFollower {
		b.loopPauser.ensurePaused().FillFollowerGroupStats(n)
	} else {
		b.loopPauser.pauseAndGetControl().FillGroupStats(n)
	}
	if protocol.TracksRedrive(g.Topic, g.Name) {
		n.ClearLag()
	}
	if q.Unsettled {
		b.loopPauser.ensurePaused().AddUnfinishedRanges(n)
	}
	g.Lag, g.InFlight, g.Waiting, g.Delayed, g.Due = n.Lag, n.InFlight, n.Waiting, n.Delayed, n.Due
	g.Published, g.Acknowledged, g.Dropped, g.DLQ, g.Retries = n.Published, n.Acknowledged, n.Dropped, n.DLQ, n.Retries
	for i, m := range n.Members {
		g.Members[i].Lag, g.Members[i].InFlight = m.Lag, m.InFlight
	}
	g.Skipped, g.CancelledAhead, g.LagMs, g.LagMeasured = n.Skipped, n.CancelledAhead, n.LagMs, n.LagMeasured
	if g.Settings.Paused && g.State != "deleting" {
		g.State = "paused"
	}
	if g.State != "deleting" {
		g.Stall, g.OldestDue, g.LimitedBy = n.Stall.Explained(), n.OldestDue, n.LimitedBy
	}
	for i, from := range n.Parts {
		p := &g.Parts[i]
		p.AckFloor, p.LastSeq, p.Lag, p.LagMs = from.AckFloor, from.LastSeq, from.Lag, from.LagMs
		p.InFlight, p.Unsettled, p.Stall = from.InFlight, from.Unsettled, from.Stall
	}
	for _, p := range g.Parts { // a member has the highest lag and ownership epoch of its partitions
		if i, ok := memberAt[p.Member]; ok {
			m := &g.Members[i]
			m.Lag, m.OwnershipEpoch = max(m.Lag, p.Lag), max(m.OwnershipEpoch, p.OwnershipEpoch)
		}
	}
}

// groupSettings returns a group's settings with the broker's defaults filled in.
func (b *statsBuilder) groupSettings(g *metadata.Group) GroupSettings {
	s := &g.Settings
	v := GroupSettings{
		Strategy: s.Strategy.String(), Broadcast: s.Broadcast, Ordered: s.Ordered, Shared: s.Shared, Paused: s.Paused,
		MaxAttempts: s.Attempts(b.opts.DeliveryMaxAttempts), Lease: b.opts.DeliveryLease, Retry: s.Retry.String(),
		StartLatest: g.Policy == protocol.StartLatest, Handover: s.Handover, IdleExpiry: s.IdleExpiry,
		MaxMembers: int(s.MaxMembers), Tags: s.Tags, MaxAge: s.MaxAge,
		MaxInFlight: int(s.MaxInFlight), MaxRatePerMinute: int(s.MaxRatePerMinute),
	}
	if s.Shared {
		v.Strategy = ""
	}
	if s.Lease > 0 {
		v.Lease = s.Lease
	}
	if s.Broadcast {
		v.Strategy, v.Retry = "", ""
		return v
	}
	v.RetryDelays = s.RetryDelays()
	if v.RetryDelays == nil {
		v.RetryDelays = ledger.DefaultOptions().Backoff
	}
	return v
}
