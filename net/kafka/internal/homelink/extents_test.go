package homelink

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestExtent_IsOutdatedOnceItsSecondaryIsSilent(t *testing.T) {
	id := kafkahome.ID{2}
	route := &protocol.TopicRoute{ID: 7, Shares: []protocol.Share{{Group: "g2", ClusterID: id, Partitions: 1}}}
	l := New(Options{})
	want := func(when string, wantKnown, wantOutdated bool) {
		t.Helper()
		if _, known, outdated := l.ReportedExtent(route, 0); known != wantKnown || outdated != wantOutdated {
			t.Errorf("%s: known is %v, and outdated %v", when, known, outdated)
		}
	}
	want("before a report", false, false)
	cluster := &kafkahome.Cluster{Members: []kafkahome.Member{{ClusterID: id}}}
	l.extents.store(id, map[uint64][]Extent{7: {{1, 500}}}, cluster)
	l.replicaGroupTable.merge(ReplicaGroupDescription{Name: "g2", ClusterID: id}, time.Now().Add(-time.Hour))
	want("long after a report", true, true)
	l.replicaGroupTable.merge(ReplicaGroupDescription{Name: "g2", ClusterID: id}, time.Now().Add(time.Hour))
	want("while it reports", true, false)
	l.extents.reset()
	want("on a former leader", false, false)
}
