package spread

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/stat"
)

func TestMerge_KeepsTheMostSeriousStallWithItsGlobalPartition(t *testing.T) {
	c := Collection{Routes: []stat.Route{{Topic: "t"}}}
	for i, reason := range []stat.StallReason{"retries", "stuck_key"} {
		name, s := string(reason), &stat.Stall{Reason: reason, Partitions: 1}
		c.Routes[0].Shares = append(c.Routes[0].Shares, stat.Share{ReplicaGroup: name, FirstPartition: i, Partitions: 1})
		c.Parts = append(c.Parts, Part{ReplicaGroup: name, Report: &stat.Report{
			Topics: []stat.Topic{{Name: "t"}},
			Groups: []stat.Group{{Group: "g", Topic: "t", Stall: s, Partitions: []stat.GroupPartition{{Stall: s}}}},
		}})
	}
	_, groups := c.Merge()
	g := groups[0]
	if g.Stall.Reason != "stuck_key" || g.Stall.Partition != 1 || *g.StallIn(1) != *g.Stall ||
		g.StallIn(0).Reason != "retries" {
		t.Errorf("got %+v, and in the partitions %+v and %+v", g.Stall, g.StallIn(0), g.StallIn(1))
	}
}
