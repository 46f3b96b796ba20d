package spread

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// holding is what one replica group has of one topic.
type holding struct {
	topic  *stat.Topic // nil if it has no such topic yet
	groups map[string]*stat.Group
}

// merger indexes a Collection by replica group and topic.
type merger struct {
	holdings map[[2]string]holding
	failures map[string]error
}

// Merge returns the spread and dead-letter topics and their consumer groups, with global partition numbers. A dead-letter topic has one
// partition for each replica group. What an unreachable group holds is left out, and the group is named in the topics and groups concerned.
func (c *Collection) Merge() (topics []stat.Topic, groups []stat.Group) {
	m := merger{holdings: map[[2]string]holding{}, failures: map[string]error{}}
	letterShares, letterTopics := []stat.Share{}, map[string]bool{}
	for i, p := range c.Parts {
		letterShares = append(letterShares, stat.Share{ReplicaGroup: p.ReplicaGroup, FirstPartition: i, Partitions: 1})
		if !p.Unrelated {
			m.failures[p.ReplicaGroup] = p.Err
		}
		if p.Err != nil {
			continue
		}
		for i := range p.Report.Topics {
			if t := &p.Report.Topics[i]; t.State != "deleting" {
				m.holdings[[2]string{p.ReplicaGroup, t.Name}] = holding{t, map[string]*stat.Group{}}
				if isLetterTopic(t.Name) {
					letterTopics[t.Name] = true
				}
			}
		}
		for i := range p.Report.Groups {
			g := &p.Report.Groups[i]
			if h, ok := m.holdings[[2]string{p.ReplicaGroup, g.Topic}]; ok {
				h.groups[g.Group] = g
			}
		}
	}
	routes := slices.Clone(c.Routes)
	for name := range letterTopics {
		routes = append(routes, stat.Route{Topic: name, State: "active", Shares: letterShares})
	}
	slices.SortFunc(routes, func(a, b stat.Route) int { return strings.Compare(a.Topic, b.Topic) })
	for _, r := range routes {
		t := m.topic(r)
		topics = append(topics, t)
		names := map[string]bool{}
		for _, s := range r.Shares {
			for name := range m.of(r, s).groups {
				names[name] = true
			}
		}
		for _, name := range slices.Sorted(maps.Keys(names)) {
			g := m.group(r, name)
			g.Unreachable, g.Lagging = t.Unreachable, t.Lagging
			groups = append(groups, g)
		}
	}
	return topics, groups
}

func (m *merger) of(r stat.Route, s stat.Share) holding {
	return m.holdings[[2]string{s.ReplicaGroup, r.Topic}]
}

// partitions returns a share's partitions with global numbers. They are empty if the group has no such topic yet, and missing if it is unreachable.
func (m *merger) partitions(r stat.Route, s stat.Share) []stat.Partition {
	if m.failures[s.ReplicaGroup] != nil {
		return nil
	}
	list := make([]stat.Partition, s.Partitions)
	if t := m.of(r, s).topic; t != nil {
		copy(list, t.PartitionStats)
	}
	for i := range list {
		list[i].Partition, list[i].ReplicaGroup = s.FirstPartition+i, s.ReplicaGroup
	}
	return list
}

// topic takes the settings from the first share that responded.
func (m *merger) topic(r stat.Route) stat.Topic {
	var sum stat.Topic
	for _, s := range r.Shares {
		if t := m.of(r, s).topic; t != nil {
			sum = stat.Topic{
				CreatedEpoch: t.CreatedEpoch, Durability: t.Durability, RetentionMs: t.RetentionMs, RetentionBytes: t.RetentionBytes,
				RetentionUnread: t.RetentionUnread, Index: t.Index, MaxKeyBytes: t.MaxKeyBytes, Kafka: t.Kafka,
				KeyHash: t.KeyHash,
			}
			break
		}
	}
	sum.Name, sum.State, sum.Placement, sum.Lagging = r.Topic, r.State, r.Shares, m.lagging(r)
	for _, s := range r.Shares {
		sum.Partitions += uint16(s.Partitions)
		sum.PartitionStats = append(sum.PartitionStats, m.partitions(r, s)...)
		if err := m.failures[s.ReplicaGroup]; err != nil {
			sum.Unreachable = append(sum.Unreachable, stat.Unreachable{ReplicaGroup: s.ReplicaGroup, Error: err.Error()})
		}
		if t := m.of(r, s).topic; t != nil {
			addTopic(&sum, t)
		}
	}
	slices.SortStableFunc(sum.RetentionHolds, func(a, b stat.RetentionHold) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return sum
}

func addTopic(sum, t *stat.Topic) {
	sum.Produced += t.Produced
	sum.DedupIDs += t.DedupIDs
	sum.Bytes += t.Bytes
	sum.Delivered += t.Delivered
	sum.Dropped += t.Dropped
	sum.DLQ += t.DLQ
	sum.Messages += t.Messages
	sum.DiskBytes += t.DiskBytes
	for _, h := range t.RetentionHolds {
		i := slices.IndexFunc(sum.RetentionHolds, func(known stat.RetentionHold) bool { return known.Group == h.Group })
		if i < 0 {
			sum.RetentionHolds = append(sum.RetentionHolds, h)
			continue
		}
		known := &sum.RetentionHolds[i]
		known.Messages, known.Bytes, known.Members = known.Messages+h.Messages, known.Bytes+h.Bytes, max(known.Members, h.Members)
	}
}

func (m *merger) group(r stat.Route, name string) stat.Group {
	sum := stat.Group{Group: name, Topic: r.Topic, LagMs: new(int64)}
	var stall stat.Stall
	for _, s := range r.Shares {
		g := m.of(r, s).groups[name]
		if g == nil {
			g = notJoined(m.partitions(r, s))
		}
		addGroup(&sum, g)
		if g.Stall != nil {
			stall.Add(*globalStall(g.Stall, s))
		}
		if g.OldestDue != nil {
			oldest := *g.OldestDue
			oldest.Partition += s.FirstPartition
			sum.OldestDue = stat.Older(sum.OldestDue, &oldest)
		}
		for _, member := range g.Members {
			member.ReplicaGroup = s.ReplicaGroup
			sum.Members = append(sum.Members, member)
		}
		for i, p := range g.Partitions {
			p.Partition, p.ReplicaGroup, p.Stall = s.FirstPartition+i, s.ReplicaGroup, globalStall(p.Stall, s)
			sum.Partitions = append(sum.Partitions, p)
			sum.TotalLag += p.Lag
		}
	}
	sum.Stall = stall.Explained()
	return sum
}

// globalStall returns a share's stall, which may be nil, with a global partition number.
func globalStall(local *stat.Stall, s stat.Share) *stat.Stall {
	if local == nil {
		return nil
	}
	global := *local
	global.Partition += s.FirstPartition
	return &global
}

// notJoined is a consumer group in a share where it does not exist yet. It will start there with the oldest message.
func notJoined(partitions []stat.Partition) *stat.Group {
	g := new(stat.Group)
	for _, p := range partitions {
		stored := p.Stored()
		g.Partitions = append(g.Partitions, stat.GroupPartition{AckFloor: p.LastSeq - stored, LastSeq: p.LastSeq, Lag: stored})
		g.Lag, g.Waiting = max(g.Lag, stored), g.Waiting+stored
	}
	g.Published, g.Due = g.Waiting, g.Waiting
	if len(partitions) > 0 && g.Waiting == 0 { // an unreachable share has no partitions
		g.LagMs = new(int64)
	}
	return g
}

func addGroup(sum, g *stat.Group) {
	if sum.Settings == nil {
		sum.Settings, sum.IdleMs = g.Settings, g.IdleMs
	} else if g.Settings != nil {
		sum.IdleMs = min(sum.IdleMs, g.IdleMs)
	}
	if urgency(g.State) > urgency(sum.State) {
		sum.State = g.State
	}
	sum.Type = cmp.Or(sum.Type, g.Type)
	sum.LimitedBy = cmp.Or(sum.LimitedBy, g.LimitedBy)
	sum.Lag, sum.LagMs = max(sum.Lag, g.Lag), stat.LongerLag(sum.LagMs, g.LagMs)
	sum.MembershipEpoch, sum.AssignmentEpoch = max(sum.MembershipEpoch, g.MembershipEpoch), max(sum.AssignmentEpoch, g.AssignmentEpoch)
	sum.InFlight += g.InFlight
	sum.Waiting += g.Waiting
	sum.Delayed += g.Delayed
	sum.Published += g.Published
	sum.Acknowledged += g.Acknowledged
	sum.Dropped += g.Dropped
	sum.Skipped += g.Skipped
	sum.DLQ += g.DLQ
	sum.Retries += g.Retries
	sum.Due += g.Due
	sum.HandoverTimeouts += g.HandoverTimeouts
}

// urgency orders the states of a group's shares. The group has the most urgent one.
func urgency(state string) int {
	if i := slices.Index([]string{"", "empty", "stable"}, state); i >= 0 {
		return i
	}
	return 3
}
