package groups

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

// groupWithOffsets is a group and a copy of its offsets and starts.
type groupWithOffsets struct {
	groupSummary
	offsets []offsetCopy
	starts  map[partition]groupStart
	idle    time.Duration
}

// offsetCopy is much smaller than an entry of a map, which matters because all groups are copied at once.
type offsetCopy struct {
	partition  partition
	nextOffset int64
}

func copyOffsets(offsets map[partition]committedOffset) []offsetCopy {
	list := make([]offsetCopy, 0, len(offsets))
	for p, o := range offsets {
		list = append(list, offsetCopy{p, o.nextOffset})
	}
	return list
}

func (r *groupWithOffsets) offsetsByPartition() map[partition]int64 {
	offsets := make(map[partition]int64, len(r.offsets))
	for _, o := range r.offsets {
		offsets[o.partition] = o.nextOffset
	}
	return offsets
}

// Stats describes the groups that match q.Topic and q.Group, sorted by name. e is this node's engine, whether or not
// the node leads.
func (co *Coordinator) Stats(ctx context.Context, e *engine.Engine, q coord.Query) ([]stat.KafkaGroup, error) {
	list, err := co.nonShareGroupStats(ctx, e, q)
	if err != nil || co.shareCoordinator == nil {
		return list, err
	}
	shares, err := co.shareCoordinator.Stats(ctx, e, q)
	if err != nil {
		return nil, err
	}
	list = append(list, shares...)
	slices.SortFunc(list, func(a, b stat.KafkaGroup) int { return cmp.Compare(a.Group, b.Group) })
	return list, nil
}

// nonShareGroupStats is Stats without the share groups.
func (co *Coordinator) nonShareGroupStats(
	ctx context.Context, e *engine.Engine, q coord.Query,
) ([]stat.KafkaGroup, error) {
	view := co.view()
	index := view.Registry
	if index == nil || api.IsSecondary(&view) {
		return nil, nil
	}
	t := co.refreshTerm()
	reports, err := collectGroupsWithOffsets(ctx, t, e, index, q)
	if err != nil || len(reports) == 0 {
		return nil, err
	}
	// Read the partitions' ends after the offsets, so that no committed offset appears to be past the end.
	read := map[string]bool{}
	for i := range reports {
		for _, topic := range reports[i].topics {
			read[topic] = true
		}
	}
	filter := &coord.Filter{Keep: func(topic, _ string) bool { return read[topic] }}
	stats, err := e.Stats(ctx, coord.Query{Topics: true, Topic: q.Topic, Filter: filter})
	if err != nil {
		return nil, err
	}
	topics := map[string]*coord.TopicStats{}
	for i := range stats.Coord.Topics {
		topics[stats.Coord.Topics[i].Name] = &stats.Coord.Topics[i]
	}
	list := make([]stat.KafkaGroup, len(reports))
	for i, r := range reports {
		if list[i] = r.stats(topics, topicSourceOf(&view), co.lookUpRemoteExtent); t == nil {
			list[i].State = stat.KafkaStateUnknown
		} else {
			r.noteMissingStarts(t, &list[i], topics)
		}
	}
	return list, nil
}

// noteMissingStarts gives a start to each assigned partition of g that has no position, as after a change of leader
// below feature.KafkaStarts.
func (r *groupWithOffsets) noteMissingStarts(t *leaderTerm, g *stat.KafkaGroup, topics map[string]*coord.TopicStats) {
	for _, read := range g.Topics {
		topic := topics[read.Topic]
		for _, row := range read.Partitions {
			p := partition{topic.Incarnation, topic.ID, uint16(row.Partition)}
			if _, started := r.starts[p]; !started && row.Committed < 0 && row.Member != "" && row.End >= 0 {
				t.noteAssigned(g.Group, p, row.End)
			}
		}
	}
}

// collectGroupsWithOffsets returns a report for each group that q selects. It uses the term's offsets if they are
// loaded, and otherwise reads the table. It never waits for a commit. t is nil on a follower.
func collectGroupsWithOffsets(
	ctx context.Context, t *leaderTerm, e *engine.Engine, index topicIndex, q coord.Query,
) ([]groupWithOffsets, error) {
	var o *offsetStore
	var records map[string]groupRecord
	if t != nil {
		t.mu.Lock()
		o = t.cachedOffsets()
		if t.catalog.usable() {
			records = t.catalog.groupRecords // the map is read below, when the lock is held again
		}
		t.mu.Unlock()
	}
	if o == nil {
		rows, err := e.KafkaRows(ctx)
		if err != nil {
			return nil, err
		}
		o = decodeOffsets(e, rows)
	}
	if records == nil {
		var err error
		if records, err = readGroupRecords(ctx, e); err != nil {
			return nil, err
		}
	}
	all := groupsView{offsets: o, topics: index, groupRecords: records}
	starts := &o.starts
	if t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		all.classicGroups = t.classicGroups
		if t.catalog.usable() {
			all = t.viewGroups(o, index)
		}
	}
	var reports []groupWithOffsets
	names := []string{q.Group}
	if q.Group == "" {
		names = slices.AppendSeq(all.names(), maps.Keys(starts.byGroup))
		slices.Sort(names)
		names = slices.Compact(names)
	}
	for _, name := range names {
		s, live := all.summarize(name), all.classicGroups[name] != nil || all.consumerGroups[name] != nil
		s.addStarts(starts, index)
		if (live || len(s.topics) > 0 || o.isCorrupt(name)) && (q.Topic == "" || slices.Contains(s.topics, q.Topic)) {
			s.consumerMembers = all.consumerMembers(name)
			reports = append(reports, groupWithOffsets{
				groupSummary: s, offsets: copyOffsets(o.offsetsOf(name)), starts: maps.Clone(starts.of(name)),
				idle: idleTimeOf(&s, o),
			})
		}
	}
	return reports, nil
}

// idleTimeOf returns how long a group has been unused. What a previous leader saw can be activityWriteInterval too old.
func idleTimeOf(s *groupSummary, o *offsetStore) time.Duration {
	var times []time.Duration
	now := o.now()
	if g := o.byGroup[s.name]; g != nil {
		times = append(times, now.Sub(g.lastActive), now.Sub(g.lastUsed))
	}
	if g := o.starts.byGroup[s.name]; g != nil {
		times = append(times, now.Sub(g.lastUsed))
	}
	if len(times) == 0 || len(s.classicMembers) > 0 || len(s.consumerMembers) > 0 {
		return 0
	}
	return max(slices.Min(times), 0)
}

func (r *groupWithOffsets) stats(
	topics map[string]*coord.TopicStats, source topicSource, remote RemoteExtentFunc,
) stat.KafkaGroup {
	g := stat.KafkaGroup{
		Group: r.name, State: "rebalancing",
		ProtocolType: r.protocolType, Protocol: r.protocolName, Generation: r.generation,
		Type: r.kind.String(), Members: []stat.KafkaMember{}, Topics: []stat.KafkaTopic{}, Idle: r.idle,
	}
	switch r.state {
	case membership.Empty.String():
		g.State = "empty"
	case membership.Stable.String():
		g.State = "stable"
	}
	for _, m := range r.classicMembers {
		g.Members = append(g.Members, stat.KafkaMember{
			ID: m.MemberID, InstanceID: m.InstanceID, ClientID: m.ClientID, Host: m.Host, User: m.User,
		})
	}
	owners, offsets := r.partitionOwners(topics), r.offsetsByPartition()
	r.addConsumerMembers(&g, owners, source)
	for _, name := range r.topics {
		t := topics[name]
		if t == nil {
			continue
		}
		rows := make([]stat.KafkaPartition, 0, min(partitionCount(t), max(len(offsets), len(owners))/len(r.topics)))
		out := stat.KafkaTopic{Topic: name, Partitions: rows}
		for i := range partitionCount(t) {
			p := partition{t.Incarnation, t.ID, uint16(i)}
			next, committed := offsets[p]
			s := boundsOf(t, i, next, remote)
			row := stat.KafkaPartition{
				Partition: i, Committed: noOffset.nextOffset, End: s.end, Member: owners[p],
				ReplicaGroup: s.replicaGroup,
			}
			from, started := r.starts[p]
			if committed && next >= 0 {
				row.Committed, from, started = next, groupStart{offset: next, exact: true}, true
			}
			if started {
				row.Lag = uint64(max(s.end-max(from.offset, s.first), 0))
				out.Unreachable = s.appendIfStale(out.Unreachable)
			}
			if started || row.Member != "" {
				row.StartUnknown = !from.exact && row.Lag == 0 && s.end != max(s.first, 0)
			}
			if committed || started || row.Member != "" {
				out.Partitions = append(out.Partitions, row)
			}
		}
		g.Topics = append(g.Topics, out)
	}
	return g
}

// addConsumerMembers adds the members of the consumer protocol.
func (r *groupWithOffsets) addConsumerMembers(g *stat.KafkaGroup, owners map[partition]string, source topicSource) {
	topics := source.byID(r.topics)
	for _, m := range r.consumerMembers {
		g.Members = append(g.Members, stat.KafkaMember{
			ID: m.id, InstanceID: m.instanceID, ClientID: m.ClientID, Host: m.Host, User: m.User,
		})
		for _, p := range m.heldPartitions {
			if t := topics[p.TopicID]; t != nil {
				owners[partition{t.Incarnation, t.ID, uint16(p.Index)}] = m.id
			}
		}
	}
}

// partitionOwners returns the member id of each assigned partition.
func (r *groupWithOffsets) partitionOwners(topics map[string]*coord.TopicStats) map[partition]string {
	owners := map[partition]string{}
	for _, m := range r.classicMembers {
		var assignment kmsg.ConsumerMemberAssignment
		if r.protocolType != consumerProtocolType || assignment.ReadFrom(m.Assignment) != nil {
			continue
		}
		for _, at := range assignment.Topics {
			for _, index := range at.Partitions {
				if t := topics[at.Topic]; t != nil && index >= 0 && int(index) < partitionCount(t) {
					owners[partition{t.Incarnation, t.ID, uint16(index)}] = m.MemberID
				}
			}
		}
	}
	return owners
}
