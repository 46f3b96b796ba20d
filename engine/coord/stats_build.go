package coord

import (
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// statistics takes the picture that Stats promises.
func (c *Coordinator) statistics(q Query) *Stats {
	s := &Stats{
		Epoch: uint32(c.epoch), MutationID: c.meta.MutationID(), FeatureLevel: c.meta.FeatureLevel(), Fenced: c.meta.Fenced(),
		MetadataState: "ok", Sessions: len(c.sessions),
	}
	defer func() { // last, so that the loops keep running while names are compared
		s.E2E, s.Transactions = Quantiles(c.paused().EndToEnd()), TxStats(c.paused().TxStats())
	}()
	switch {
	case c.quarantined != "":
		s.MetadataState, s.MetadataReason = "quarantined", c.quarantined
		return s
	case c.logFailed != "":
		s.MetadataState, s.MetadataReason = "read_only", c.logFailed
	case c.readOnly != "":
		s.MetadataState, s.MetadataReason = "read_only", c.readOnly
	}
	for _, t := range c.meta.Topics() {
		if q.Topics && t.Name != delivery.TimerTopic && q.keeps(t.Name, "") {
			s.Topics = append(s.Topics, c.topicStats(t))
		}
	}
	if c.standby {
		c.standbyGroups(s, &q)
		return s
	}
	for _, g := range c.meta.Groups() {
		if h := c.groups.byID[g.ID]; h != nil && c.wanted(g, &q) {
			s.Groups = append(s.Groups, c.groupStats(g, h, &q))
		}
	}
	return s
}

// countGroup fills in what delivery knows of a group.
func (c *Coordinator) countGroup(g *GroupStats, q *Query) {
	n := delivery.GroupStats{
		ID: g.ID, TopicID: g.TopicID, Broadcast: g.Settings.Broadcast,
		Members: make([]delivery.MemberStats, len(g.Members)), Parts: make([]delivery.GroupPartitionStats, len(g.Parts)),
	}
	for i := range g.Members {
		n.Members[i].ID = g.Members[i].ID
	}
	if c.standby {
		c.paused().StandbyStats(&n)
	} else {
		c.control().GroupStats(&n)
	}
	if q.Unsettled {
		c.paused().Unsettled(&n)
	}
	g.Lag, g.InFlight, g.Waiting, g.Delayed, g.Due = n.Lag, n.InFlight, n.Waiting, n.Delayed, n.Due
	g.Published, g.Acknowledged, g.Dropped, g.DLQ, g.Retries = n.Published, n.Acknowledged, n.Dropped, n.DLQ, n.Retries
	for i, m := range n.Members {
		g.Members[i].Lag, g.Members[i].InFlight = m.Lag, m.InFlight
	}
	if g.Skipped = n.Skipped; g.Settings.Paused && g.State != "deleting" {
		g.State = "paused"
	}
	for i, from := range n.Parts {
		p := &g.Parts[i]
		p.AckFloor, p.LastSeq, p.Lag, p.InFlight, p.Unsettled = from.AckFloor, from.LastSeq, from.Lag, from.InFlight, from.Unsettled
	}
}

// wanted tells whether a picture is to have the group.
func (c *Coordinator) wanted(g *metadata.Group, q *Query) bool {
	return q.Groups && (q.Group == "" || q.Group == g.Name) && q.keeps(c.meta.Topic(g.Topic).Name, g.Name)
}

func (c *Coordinator) topicStats(t *metadata.Topic) TopicStats {
	ts := TopicStats{
		ID: t.ID, Incarnation: c.Incarnation(t.ID), Name: t.Name, Partitions: t.Partitions, State: "active", CreatedEpoch: t.CreatedEpoch,
		Durability: t.Settings.EffectiveDurability().String(), Retention: c.retentionOf(t), Parts: make([]PartitionStats, t.Partitions),
		RetentionHolds: c.retention.holds.byTopic[t.Name], Index: t.Settings.Index, MaxKeyBytes: t.Settings.MaxKeyBytes,
		Kafka: t.Settings.Kafka, Route: c.meta.Routes().Find(t.Name),
	}
	if ts.Route != nil {
		ts.Definition, ts.RetentionWait = c.definitions.status(t, ts.Route), c.definitions.trims.wait(t.ID)
	}
	if c.topics.deleting[t.ID] {
		ts.State = "deleting"
	}
	n := delivery.TopicStats{ID: t.ID, Parts: make([]delivery.PartitionStats, t.Partitions)}
	c.paused().TopicStats(&n)
	ts.Produced, ts.ProducedBytes, ts.Delivered, ts.Dropped, ts.DLQ = n.Produced, n.ProducedBytes, n.Delivered, n.Dropped, n.DLQ
	ts.TimerSpans, ts.TimerStored = n.Timers.Spans, n.Timers.Stored
	for i, p := range n.Parts {
		ts.Parts[i] = PartitionStats(p)
	}
	return ts
}

func (c *Coordinator) groupStats(g *metadata.Group, h *groupHost, q *Query) GroupStats {
	gs := GroupStats{
		ID: g.ID, Name: g.Name, TopicID: g.Topic, Topic: c.meta.Topic(g.Topic).Name,
		Parts: make([]GroupPartitionStats, len(g.Parts)), HandoverTimeouts: h.handoverTimeouts, Idle: h.m.Idle(c.now),
	}
	gs.MembershipEpoch, gs.AssignmentEpoch = h.m.Epochs()
	gs.Settings = c.groupSettings(g)
	for i, p := range h.m.Parts() {
		gs.Parts[i] = GroupPartitionStats{Member: p.Owner, OwnershipEpoch: p.OwnershipEpoch, Installed: p.Installed}
	}
	members := h.m.Members()
	switch {
	case c.topics.deleting[g.Topic]:
		gs.State = "deleting"
	case len(members) == 0:
		gs.State = "empty"
	case h.m.Settled():
		gs.State = "stable"
	default:
		gs.State = "rebalancing"
	}
	addrs := make(map[uint64]string, len(h.subs))
	for _, s := range h.subs {
		addrs[s.Member] = s.client.Addr()
	}
	for _, m := range members {
		ms := MemberStats{ID: m.ID, Connected: m.Connected, AssignmentEpoch: gs.AssignmentEpoch, InstalledEpoch: m.InstalledEpoch}
		if h.broadcast || g.Settings.Shared {
			ms.OwnershipEpoch = uint64(m.JoinEpoch)
		}
		if m.Connected {
			ms.Addr = addrs[m.ID]
		}
		gs.Members = append(gs.Members, ms)
	}
	c.countGroup(&gs, q)
	gs.ownedLag()
	return gs
}

// ownedLag gives the members the lag and the ownership epoch of what they own.
func (g *GroupStats) ownedLag() {
	at := make(map[uint64]int, len(g.Members))
	for i := range g.Members {
		at[g.Members[i].ID] = i
	}
	for _, p := range g.Parts {
		if i, ok := at[p.Member]; ok {
			m := &g.Members[i]
			m.Lag, m.OwnershipEpoch = max(m.Lag, p.Lag), max(m.OwnershipEpoch, p.OwnershipEpoch)
		}
	}
}

// groupSettings are a group's settings with the broker's in the places of those that it leaves open.
func (c *Coordinator) groupSettings(g *metadata.Group) GroupSettings {
	s := &g.Settings
	v := GroupSettings{
		Strategy: s.Strategy.String(), Broadcast: s.Broadcast, Ordered: s.Ordered, MaxAttempts: s.Attempts(c.opts.DeliveryMaxAttempts),
		Lease: c.opts.DeliveryLease, Retry: s.Retry.String(), StartLatest: g.Policy == protocol.StartLatest,
		Handover: s.Handover, IdleExpiry: s.IdleExpiry, Shared: s.Shared, Paused: s.Paused, MaxMembers: int(s.MaxMembers), Tags: s.Tags,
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
	o := ledger.DefaultOptions()
	if v.RetryDelays = s.RetryDelays(); v.RetryDelays == nil {
		v.RetryDelays = o.Backoff
	}
	return v
}
