package admin

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/internal/stat"
)

var (
	kafkaLag = gauge("kafka_group_lag", "Retained messages after a Kafka group's committed offsets, "+
		"or after its start in a partition without one. "+
		"Absent while this node does not know where one of them ends, in another replica group, "+
		"and in place of 0 while a start is unknown.", "topic", "group")
	// A follower does not know the members, so only the leader reports these.
	kafkaMembers    = gauge("kafka_group_members", "Members of a Kafka group. Only the leader reports it.", "group")
	kafkaRebalances = counter("kafka_group_rebalances_total", "Rebalances of a Kafka group. Only the leader reports it.", "group")
	kafkaIdle       = gauge("kafka_group_idle_seconds", "Time since a Kafka group last had a member, a commit, or a consumer "+
		"that began to read. It survives restarts, to within 10 minutes. Only the leader reports it.", "group").largest()
)

func (e *emitter) kafkaGroups(groups []stat.KafkaGroup) {
	for _, g := range groups {
		if g.State != stat.KafkaStateUnknown {
			e.emit(kafkaMembers, float64(len(g.Members)), g.Group)
			e.emit(kafkaRebalances, float64(g.Generation), g.Group)
			if g.Type != stat.TypeShare { // its work queues have their own
				e.emit(kafkaIdle, g.Idle.Seconds(), g.Group)
			}
		}
	}
	for g, t := range stat.KafkaPositions(groups) {
		if len(t.Unreachable) > 0 { // a lower bound would pass for the lag
			e.omit(kafkaLag, t.Topic, g.Group)
			continue
		}
		// An unknown start can last as long as its partition is quiet, so it hides no other lag, nor the totals.
		if lag := t.ShownLag(); lag >= 0 {
			e.emit(kafkaLag, float64(lag), t.Topic, g.Group)
		}
	}
}

// withKafkaGroups adds an element for each Kafka group and topic to the list of /groups. The state tells them from native groups.
func withKafkaGroups(list []stat.Group, groups []stat.KafkaGroup) []stat.Group {
	stat.MarkShareGroups(list, groups)
	for _, g := range groups {
		if len(g.Topics) == 0 {
			list = append(list, stat.Group{Group: g.Group, State: stat.KafkaStatePrefix + g.State, Type: g.Kind()})
		}
	}
	for g, t := range stat.KafkaPositions(groups) {
		lag, _ := t.Lag()
		list = append(list, stat.Group{
			Group: g.Group, Topic: t.Topic, State: stat.KafkaStatePrefix + g.State, Type: g.Kind(),
			Lag: lag, TotalLag: lag, Due: lag, LagMs: t.LagMs(), Stall: g.StallIn(t), Unreachable: t.Unreachable,
			StartUnknown: t.StartUnknown(),
		})
	}
	slices.SortStableFunc(list, func(a, b stat.Group) int { return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic)) })
	return list
}
