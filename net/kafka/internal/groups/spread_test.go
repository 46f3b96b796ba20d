package groups

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestStats_NameASecondaryWhoseEndsAreInDoubt(t *testing.T) {
	topic := &coord.TopicStats{
		Name: "t", Parts: []coord.PartitionStats{{FirstSeq: 1, LastSeq: 10}},
		Route: &metadata.Route{TopicRoute: protocol.TopicRoute{
			Shares: []protocol.Share{{Group: "g1", Partitions: 1}, {Group: "g2", Partitions: 2}},
		}},
	}
	r := groupWithOffsets{groupSummary: groupSummary{topics: []string{"t"}}}
	source := topicSource{registry: new(port.Registry)}
	for i := range uint16(3) {
		r.offsets = append(r.offsets, offsetCopy{partition{index: i}, 10})
	}
	for _, c := range []struct {
		known, outdated bool
		lag             uint64
		want            []stat.Unreachable
	}{
		{true, false, 980, nil},
		{true, true, 980, []stat.Unreachable{{ReplicaGroup: "g2", Error: endOutdatedText}}},
		{false, false, 0, []stat.Unreachable{{ReplicaGroup: "g2", Error: endUnknownText}}},
	} {
		remote := func(*protocol.TopicRoute, int) (coord.PartitionStats, bool, bool) {
			return coord.PartitionStats{FirstSeq: 1, LastSeq: 500}, c.known, c.outdated
		}
		got := r.stats(map[string]*coord.TopicStats{"t": topic}, source, remote).Topics[0]
		last := got.Partitions[2]
		if lag, _ := got.Lag(); lag != c.lag || !slices.Equal(got.Unreachable, c.want) ||
			last.LagKnown() != c.known || last.ReplicaGroup != "g2" {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
