package homelink

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// measureInterval is how often a secondary tells the home where its partitions end. The home needs the ends to compute
// the lag of Kafka groups.
const measureInterval = 5 * time.Second

// Extent has a partition's first and last sequence.
type Extent [2]uint64

// MeasureExtents returns the extents of the local partitions of all spread topics, by route id.
func MeasureExtents(ctx context.Context, e *engine.Engine) (map[uint64][]Extent, error) {
	registry := e.View().Registry
	spread := &coord.Filter{Keep: func(topic, _ string) bool { return registry.Spread(topic) }}
	stats, err := e.Stats(ctx, coord.Query{Topics: true, Filter: spread})
	if err != nil {
		return nil, err
	}
	extents := map[uint64][]Extent{}
	for _, t := range stats.Coord.Topics {
		if t.Route == nil {
			continue
		}
		for _, p := range t.Parts {
			extents[t.Route.ID] = append(extents[t.Route.ID], Extent{p.FirstSeq, p.LastSeq})
		}
	}
	return extents, nil
}

// measureLoop measures the extents of the local partitions every measureInterval, for the next report. It has its own
// goroutine because measuring waits for the delivery loops, and that wait must not delay the reports.
func (r *reporter) measureLoop(ctx context.Context) {
	for {
		if e := r.link.opts.View().Engine; e != nil {
			if extents, err := MeasureExtents(ctx, e); err == nil {
				r.unsentExtents.Store(&extents)
			}
		}
		if ctxtime.Sleep(ctx, measureInterval) != nil {
			return
		}
	}
}

// extentTable has the extents that each secondary last reported to the home. It is safe for concurrent use.
type extentTable struct {
	mu        sync.Mutex
	byCluster map[kafkahome.ID]map[uint64][]Extent
}

// store replaces the extents of the secondary with the given cluster id. It also drops the extents of replica groups
// that are no longer members of c.
func (t *extentTable) store(cluster kafkahome.ID, extents map[uint64][]Extent, c *kafkahome.Cluster) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byCluster == nil {
		t.byCluster = map[kafkahome.ID]map[uint64][]Extent{}
	}
	t.byCluster[cluster] = extents
	maps.DeleteFunc(t.byCluster, func(id kafkahome.ID, _ map[uint64][]Extent) bool {
		return !slices.ContainsFunc(c.Members, func(m kafkahome.Member) bool { return m.ClusterID == id })
	})
}

// reset drops all extents. Only the leader receives reports, so the extents on any other node would become stale.
func (t *extentTable) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byCluster = nil
}

// ReportedExtent returns the first and last sequence that a secondary last reported for a partition of the route r. The
// partition is numbered across the whole route. known is false if there is no such report. outdated is true if the
// secondary has stopped reporting since.
func (l *Link) ReportedExtent(
	r *protocol.TopicRoute, partition int,
) (extent coord.PartitionStats, known, outdated bool) {
	share, local, ok := r.Locate(partition)
	if !ok {
		return extent, false, false
	}
	outdated = l.replicaGroupTable.isSilent(r.Shares[share].Group, time.Now())
	l.extents.mu.Lock()
	defer l.extents.mu.Unlock()
	extents := l.extents.byCluster[r.Shares[share].ClusterID][r.ID]
	if int(local) >= len(extents) {
		return extent, false, false
	}
	return coord.PartitionStats{FirstSeq: extents[local][0], LastSeq: extents[local][1]}, true, outdated
}
