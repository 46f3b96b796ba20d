package broker

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

// Registry implements admin.RegistrySource.
func (s *source) Registry() *port.Registry {
	if b := s.currentBackend(); b != nil {
		return b.View().Registry
	}
	return nil
}

// latencyCounters returns this node's figures over all topics. It waits for no loop, and pauses none.
func (s *source) latencyCounters() diagnosis.LatencyCounters {
	totals := s.diagnostics.latency.Totals()
	c := diagnosis.LatencyCounters{
		StartedAt: msgjson.Time(s.began), UptimeUs: time.Since(s.began).Microseconds(),
		Publish: totals.Publish, Delivery: totals.Delivery, Flush: totals.Flush, Stages: totals.Stages,
		Backlogged: totals.Backlogged, Writes: []int64{}, CPU: s.diagnostics.cpu.Read(), Followers: s.followerCounters(),
	}
	for _, shard := range s.diagnostics.latency.Shards() {
		c.Writes = append(c.Writes, shard.OldestWrite.ID())
		stalls := shard.DiskStalls.Load()
		c.DiskStalls = append(c.DiskStalls, diagnosis.DiskStallCounters{
			Count: stalls.Count, TotalUs: stalls.Total.Microseconds(), CurrentUs: stalls.Current.Microseconds(),
		})
	}
	c.BackgroundWork = workCounters(s.diagnostics.latency.Shards())
	c.SampledFlush = new(totals.SampledFlush)
	if n := s.clusterNode(); n != nil {
		lease := n.LeaseStats()
		c.Lease = &diagnosis.LeaseCounters{
			LeaseUs: lease.Lease.Microseconds(), Expirations: lease.Expirations, PausedUs: lease.Paused.Microseconds(),
		}
	}
	if b := s.currentBackend(); b != nil {
		v := b.View()
		c.Leads, c.Epoch = v.Writable, v.Epoch
	}
	if healthy, state := s.Healthy(); !healthy {
		c.Problem = state
	}
	return c
}

func workCounters(shards []*stat.ShardLatency) (list []diagnosis.WorkCounters) {
	for _, work := range stat.Works {
		c := diagnosis.WorkCounters{Work: work.String()}
		for _, shard := range shards {
			count, atDisk := shard.Work.Load(work)
			c.Count += count
			c.AtDiskUs += atDisk.Microseconds()
			c.Flush = c.Flush.Plus(shard.FlushSamples.During[work].Load())
		}
		list = append(list, c)
	}
	return list
}

func (s *source) followerCounters() []diagnosis.FollowerCounters {
	list, n := []diagnosis.FollowerCounters{}, s.clusterNode()
	if n == nil {
		return list
	}
	acks := map[int]stat.Distribution{}
	for _, shard := range s.diagnostics.latency.Shards() {
		for name, h := range shard.Followers() {
			if id, err := strconv.Atoi(name); err == nil {
				acks[id] = acks[id].Plus(h.Load())
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(acks)) {
		list = append(list, diagnosis.FollowerCounters{
			NodeID: id, Acks: acks[id], RoundTripUs: n.transport.RoundTrip(config.ReplicaID(id)).Microseconds(),
		})
	}
	return list
}
