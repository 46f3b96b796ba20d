package homelink

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

var members = kafkahome.Cluster{Members: []kafkahome.Member{
	{Group: "home", ClusterID: kafkahome.ID{1}}, {Group: "second", Slot: 3, ClusterID: kafkahome.ID{2}},
}}

func report(member int, epoch uint32, leader int32, age time.Duration) ReplicaGroupDescription {
	m := members.Members[member]
	g := ReplicaGroupDescription{Name: m.Group, ClusterID: m.ClusterID, Epoch: epoch, Leader: leader, Age: age}
	for id := range int32(3) {
		g.Nodes = append(g.Nodes, Node{ID: id, Internal: Address{m.Group, 9092 + id}})
	}
	return g
}

func TestTable_KeepsTheNewestLeader(t *testing.T) {
	var table replicaGroupTable
	now := time.Unix(1000, 0)
	for _, step := range []struct {
		what       string
		after      time.Duration
		report     ReplicaGroupDescription
		wantLeader int32
		wantSilent bool
	}{
		{"the first report", 0, report(1, 5, 0, 0), 0, false},
		{"a successor", time.Second, report(1, 6, 1, 0), 1, false},
		{"a late report of the former leader", time.Second, report(1, 5, 0, 0), 1, false},
		{"older word through another member", 3 * time.Second, report(1, 6, 1, time.Minute), 1, true},
		{"a higher epoch that has been silent for longer", 0, report(1, 7, 2, time.Minute), 1, true},
		{"any live leader replaces a silent one", 0, report(1, 2, 2, 0), 2, false},
	} {
		now = now.Add(step.after)
		table.merge(step.report, now)
		if g := table.list(&members, now)[0]; g.Leader != step.wantLeader || g.IsStale() != step.wantSilent {
			t.Fatalf("%s: the table has %+v", step.what, g)
		}
	}
	restored := members.Next()
	restored.Members[1].ClusterID = kafkahome.ID{3}
	if list := table.list(&restored, now); len(list) != 0 {
		t.Errorf("the original of a restored group is still listed: %+v", list)
	}
}

func TestLayout_ListsEveryPartition(t *testing.T) {
	route := protocol.TopicRoute{Shares: []protocol.Share{{Group: "home", Partitions: 1}, {Group: "second", Partitions: 1}}}
	degraded := report(1, 8, 2, 0)
	degraded.Nodes[0].Offline, degraded.Nodes[1].Lagging, degraded.Nodes[2].Rack = true, true, "east"
	const silent = silenceTimeout + 1
	for name, c := range map[string]struct {
		groups   []ReplicaGroupDescription
		external bool
		want     string
	}{
		"a degraded secondary": {[]ReplicaGroupDescription{degraded, report(0, 4, 1, 0)}, false,
			"controller 1; 0 1 2 300001 300002/east; 0: 1 in 4 [0 1 2] 0; 1: 300002 in 8 [300002] 0"},
		"a silent secondary": {[]ReplicaGroupDescription{report(1, 8, 2, silent), report(0, 4, 1, 0)}, false,
			"controller 1; 0 1 2; 0: 1 in 4 [0 1 2] 0; 1: -1 in -1 [] 5"},
		"a silent home keeps its brokers": {[]ReplicaGroupDescription{report(0, 4, 1, silent), degraded}, false,
			"controller -1; 0 1 2 300001 300002/east; 0: -1 in -1 [] 5; 1: 300002 in 8 [300002] 0"},
		"a secondary that never reported": {[]ReplicaGroupDescription{report(0, 4, 1, 0)}, false,
			"controller 1; 0 1 2; 0: 1 in 4 [0 1 2] 0; 1: -1 in -1 [] 5"},
		"no external addresses": {[]ReplicaGroupDescription{degraded}, true, "controller -1;; 0: -1 in -1 [] 5; 1: -1 in -1 [] 5"},
	} {
		l := newLayout(&members, c.groups, c.external)
		got := fmt.Sprintf("controller %d;", l.HomeLeaderID())
		for _, b := range l.Brokers {
			got += fmt.Sprint(" ", b.NodeID)
			if b.Rack != nil {
				got += "/" + *b.Rack
			}
		}
		for _, p := range l.Partitions(&route) {
			got += fmt.Sprintf("; %d: %d in %d %v %d", p.Partition, p.Leader, p.LeaderEpoch, p.ISR, p.ErrorCode)
		}
		if got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

func TestGroup_MustDescribeAMember(t *testing.T) {
	for name, edit := range map[string]func(*ReplicaGroupDescription){
		"another name":       func(g *ReplicaGroupDescription) { g.Name = "third" },
		"another cluster id": func(g *ReplicaGroupDescription) { g.ClusterID = kafkahome.ID{9} },
		"another slot's id":  func(g *ReplicaGroupDescription) { g.Nodes[0].ID = kafkahome.BrokersPerSlot },
		"too many nodes":     func(g *ReplicaGroupDescription) { g.Nodes = make([]Node, 100) },
		"from the future":    func(g *ReplicaGroupDescription) { g.Age = -time.Hour },
	} {
		g := report(1, 1, 0, 0)
		if err := g.check(&members); err != nil {
			t.Fatal(err)
		}
		edit(&g)
		if g.check(&members) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}
