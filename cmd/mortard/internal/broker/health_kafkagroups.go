package broker

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/net/admin"
)

// kafkaGroupRemarks reports the Kafka groups that a corrupt row has stopped.
func (s *source) kafkaGroupRemarks() []string {
	srv := s.kafka.Load()
	if srv == nil {
		return nil
	}
	offsets, members := srv.CorruptGroups()
	remarks := corruptGroupRemarks("offsets", offsets, s.privateNames)
	return append(remarks, corruptGroupRemarks("members or configs", members, s.privateNames)...)
}

// corruptGroupRemarks names the first groups. With privateNames it only counts them.
func corruptGroupRemarks(what string, groups []string, privateNames bool) []string {
	if len(groups) == 0 {
		return nil
	}
	remark := fmt.Sprintf("Kafka groups with corrupt %s: %d", what, len(groups))
	if !privateNames {
		remark += fmt.Sprintf(" %q", groups[:min(len(groups), maxNamedHolds)])
	}
	return []string{remark + ", see the leader's log"}
}

// corruptGroupsGauge counts a group once, even if it is in both lists.
func corruptGroupsGauge(offsets, members []string) admin.Counter {
	groups := slices.Concat(offsets, members)
	slices.Sort(groups)
	return admin.Counter{
		Name: "mortarmq_kafka_corrupt_groups", Gauge: true, Value: float64(len(slices.Compact(groups))),
		Help: "Kafka groups that are stopped by a corrupt stored offset, member or config; 0 on a follower.",
	}
}
