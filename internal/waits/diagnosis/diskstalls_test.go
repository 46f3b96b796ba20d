package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// stall gives a node two shards, of which the second stalled for total. Both had stalled before the watch.
func (c cluster) stall(id int, total, current time.Duration) {
	earlier := DiskStallCounters{Count: 7, TotalUs: 60e6}
	c[id].Before.DiskStalls = []DiskStallCounters{earlier, earlier}
	c[id].After.DiskStalls = []DiskStallCounters{
		earlier, {earlier.Count + 10, earlier.TotalUs + total.Microseconds(), current.Microseconds()},
	}
}

func (c cluster) stallEach(totals ...time.Duration) {
	for id, total := range totals {
		c.stall(id, total, 0)
	}
}

func TestDiagnose_WarnsOfDiskStalls(t *testing.T) {
	for name, want := range map[string]struct {
		change func(cluster)
		cause  Cause
		nodes  []int
		says   string
	}{
		"healthy":         {func(c cluster) { c.stallEach(0, 0, 0) }, CauseNone, nil, ""},
		"one brief stall": {func(c cluster) { c.stallEach(0, 150*ms, 0) }, CauseNone, nil, ""},
		"the leader": {func(c cluster) { c.stallEach(1500*ms, 0, 0) }, CauseNone, []int{0},
			"Node 0 has a stalling disk: the writes of shard 1 stalled for 1500 ms, or 15% of the time."},
		"all nodes in turn": {func(c cluster) { c.stallEach(900*ms, 900*ms, 900*ms) }, CauseNone, []int{0, 1, 2}, ""},
		"on a busy host": {func(c cluster) {
			c.stallEach(0, 1500*ms, 0)
			c.compete(1)
		}, CauseNone, []int{1}, "short of CPU time"},
		"bulk load": {func(c cluster) {
			c.backlog()
			c.stallEach(3000*ms, 1000*ms, 2000*ms)
		}, CauseOverload, nil, ""},
		"one disk under bulk load": {func(c cluster) {
			c.backlog()
			c.stallEach(300*ms, 200*ms, 2000*ms)
		}, CauseOverload, []int{2}, ""},
		"a stopped disk ends the leadership": {func(c cluster) {
			c.stall(0, 3000*ms, 3000*ms)
			c[0].After.Leads = false
		}, CauseUnknown, []int{0}, "shard 1 has hung for 3s"},
	} {
		c := healthyCluster(3)
		want.change(c)
		r := Diagnose("", watched, DefaultTarget, c)
		var nodes []int
		for _, w := range r.Warnings {
			nodes = append(nodes, w.NodeID)
			if !strings.Contains(w.Summary, want.says) {
				t.Errorf("%s: got %q, want %q", name, w.Summary, want.says)
			}
		}
		if r.Cause != want.cause || !slices.Equal(nodes, want.nodes) {
			t.Errorf("%s: got %s with warnings of %v, want %s and %v", name, r.Cause, nodes, want.cause, want.nodes)
		}
	}
}

func TestDiagnose_ReportsDiskStallsByShard(t *testing.T) {
	c := healthyCluster(3)
	c.stall(1, 1500*ms, 75*ms)
	nodes := Diagnose("", watched, DefaultTarget, c).Nodes
	if nodes[0].DiskStalls != nil || !slices.Equal(nodes[1].DiskStalls, []ShardDiskStalls{{}, {1, 10, 1500, 75}}) {
		t.Errorf("got %+v", nodes)
	}
}

func TestDiagnose_BlamesAWriteInBothReadingsOnlyIfItHasStalled(t *testing.T) {
	for current, want := range map[time.Duration]bool{0: false, watched: true} {
		c := healthyCluster(1)
		c.publishes(nil)
		c.stall(0, current, current)
		c[0].Before.Writes, c[0].After.Writes = []int64{0, 7}, []int64{0, 7}
		if r := Diagnose("", watched, DefaultTarget, c); (r.Cause == CauseDisk) != want {
			t.Errorf("with a stall of %v, the cause is %s: %s", current, r.Cause, r.Summary)
		}
	}
}
