package admin

import "github.com/mortarmq/mortarmq/internal/stat"

var (
	groupStalled = gauge("group_stalled",
		"1 while the group has work and is not moving. Only the leader reports it, and only while it applies.",
		"topic", "group", "reason")
	groupsStalled = gauge("groups_stalled",
		"Groups that have work and are not moving. Always 0 on a follower.", "reason")
)

func (e *emitter) stalls(snap *Snapshot) {
	counts := map[stat.StallReason]int{}
	add := func(topic, group string, s *stat.Stall) {
		if s != nil && !s.Late {
			counts[s.Reason]++
			e.emit(groupStalled, 1, topic, group, string(s.Reason))
		}
	}
	for i := range snap.Coord.Groups {
		g := &snap.Coord.Groups[i]
		add(g.Topic, g.Name, g.Stall)
	}
	for g, t := range stat.KafkaPositions(snap.Kafka) {
		add(t.Topic, g.Group, g.StallIn(t))
	}
	for _, reason := range stat.StallReasons {
		e.emit(groupsStalled, float64(counts[reason]), string(reason))
	}
}
