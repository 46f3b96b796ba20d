package spread

import (
	"errors"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/internal/stat"
)

func TestMerge_NumbersGloballyCountsUnjoinedSharesAndNamesTheUnreachable(t *testing.T) {
	orders := func(partitions ...stat.Partition) stat.Topic {
		return stat.Topic{Name: "orders", State: "active", Durability: "quorum", Produced: 10, PartitionStats: partitions}
	}
	c := Collection{
		Routes: []stat.Route{{Topic: "orders", State: "active", Shares: []stat.Share{
			{ReplicaGroup: "down", Partitions: 2}, {ReplicaGroup: "old", FirstPartition: 2, Partitions: 1}, {ReplicaGroup: "new", FirstPartition: 3, Partitions: 1},
		}}},
		Parts: []Part{
			{ReplicaGroup: "down", Err: errors.New("refused")},
			{ReplicaGroup: "new", Report: &stat.Report{Topics: []stat.Topic{orders(stat.Partition{FirstSeq: 4, LastSeq: 10})}}},
			{ReplicaGroup: "old", Report: &stat.Report{
				Topics: []stat.Topic{{Name: "$dlq.billing", PartitionStats: []stat.Partition{{FirstSeq: 1, LastSeq: 1}}}, orders(stat.Partition{FirstSeq: 1, LastSeq: 10})},
				Groups: []stat.Group{{
					Group: "billing", Topic: "orders", State: "stable", Lag: 2, Waiting: 2, Acknowledged: 8, Published: 10, Settings: new(stat.GroupSettings),
					Partitions: []stat.GroupPartition{{AckFloor: 8, LastSeq: 10, Lag: 2}},
				}},
			}},
		},
	}
	topics, groups := c.Merge()
	if len(topics) != 2 || len(groups) != 1 {
		t.Fatalf("%d topics and %d groups", len(topics), len(groups))
	}
	equal := func(what string, got, want any) {
		t.Helper()
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", what, got, want)
		}
	}
	letters, topic, g := topics[0], topics[1], groups[0]
	equal("dead letters", letters.PartitionStats, []stat.Partition{{Partition: 1, ReplicaGroup: "new"}, {Partition: 2, FirstSeq: 1, LastSeq: 1, ReplicaGroup: "old"}})
	equal("topic", []any{topic.Partitions, topic.Produced, topic.Durability}, []any{uint16(4), uint64(20), "quorum"})
	equal("positions", g.Partitions, []stat.GroupPartition{
		{Partition: 2, AckFloor: 8, LastSeq: 10, Lag: 2, ReplicaGroup: "old"}, {Partition: 3, AckFloor: 3, LastSeq: 10, Lag: 7, ReplicaGroup: "new"},
	})
	equal("lag, waiting, published", []uint64{g.Lag, g.Waiting, g.Published}, []uint64{7, 9, 17})
	equal("state", g.State, "stable")
	for _, missing := range [][]stat.Unreachable{letters.Unreachable, topic.Unreachable, g.Unreachable, c.Unreachable()} {
		equal("unreachable", missing, []stat.Unreachable{{ReplicaGroup: "down", Error: "refused"}})
	}
}
