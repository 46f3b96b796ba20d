// Package diagnosis finds the cause of high latency. It compares two readings of each node's counters, and does no I/O
// itself. The HTTP API serves its report, which the command line, the console and debug bundles show.
package diagnosis

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// NoTopic is the TopicID of a reading that names no topic, or one that does not exist.
const NoTopic = -1

// LatencyCounters is one reading of a node. The counts and times run from the start of its process. Nodes of different
// releases exchange it, so a field must keep its meaning, and a histogram its buckets.
type LatencyCounters struct {
	StartedAt string `json:"started_at" doc:"When the process started, in RFC 3339"`
	UptimeUs  int64  `json:"uptime_us" doc:"Microseconds since then"`
	Leads     bool   `json:"leads" doc:"Whether the node is the leader or a standalone broker, and accepts writes"`
	Epoch     uint32 `json:"leader_epoch" doc:"A number that rises with each new leader"`
	Problem   string `json:"problem,omitempty" doc:"Why the node is unhealthy, if it is"`
	PausedUs  int64  `json:"paused_us" doc:"The time for which the process did not run, while watch_ms had it counted"`

	TopicID  int               `json:"topic_id" doc:"The id of the topic that is named, or -1 if there is none"`
	Publish  stat.Distribution `json:"publish" doc:"Publish requests, to the topic if one is named"`
	Delivery stat.Distribution `json:"delivery" doc:"Deliveries, from the topic if one is named"`
	Flush    stat.Distribution `json:"flush" doc:"Writes of rounds to this node's disk"`

	Stages     [stat.Stages]stat.Distribution `json:"stages" doc:"Queue, flush, quorum and response, of all topics"`
	Backlogged uint64                         `json:"backlogged" doc:"Publish requests that four rounds left behind"`
	Writes     []int64                        `json:"writes" doc:"For each shard: the id of its write in progress, or 0"`

	DiskStalls []DiskStallCounters `json:"disk_stalls,omitempty" doc:"For each shard"`

	BackgroundWork []WorkCounters     `json:"background_work,omitempty" doc:"By kind"`
	SampledFlush   *stat.Distribution `json:"sampled_flush,omitempty" doc:"The flushes that background_work covers"`

	Waits *WaitCounters `json:"waits,omitempty" doc:"Those that the caller may see"`

	Lease *LeaseCounters `json:"lease,omitempty" doc:"Of a cluster node"`

	CPU       CPUCounters        `json:"cpu" doc:"The process's use of the CPUs"`
	Followers []FollowerCounters `json:"followers" doc:"The nodes that have followed this one"`
	Topics    []TopicCounters    `json:"topics,omitempty" doc:"With all_topics: those in use that the caller may see"`
}

// FollowerCounters is what a leader has measured of a follower.
type FollowerCounters struct {
	NodeID      int               `json:"node_id" doc:"The follower"`
	Acks        stat.Distribution `json:"acks" doc:"From sealing a round until the follower has flushed it"`
	RoundTripUs int64             `json:"round_trip_us" doc:"The latest network round trip, or 0 if unknown"`
}

// TopicCounters sums up the publish requests to a topic.
type TopicCounters struct {
	ID        int    `json:"id" doc:"The topic's id"`
	Name      string `json:"name" doc:"The topic"`
	Publishes uint64 `json:"publishes" doc:"The number of requests"`
	SumUs     uint64 `json:"sum_us" doc:"The sum of their latencies"`
}

// Observation is what a watch has learned of one node.
type Observation struct {
	NodeID        int
	Before, After LatencyCounters
	// Missing says why a reading failed, as a phrase that follows the node's name. It is empty if both succeeded.
	Missing string
}

// interval is what happened on a node between two readings.
type interval struct {
	nodeID   int
	duration time.Duration
	// target is the latency above which an event is slow.
	target time.Duration
	// leads is set if the node led throughout.
	leads   bool
	problem string
	// paused is the time for which the whole process did not run.
	paused time.Duration
	// topicChanged is set if the topic that is named was deleted or created.
	topicChanged bool

	publish, delivery, flush stat.Distribution
	stages                   [stat.Stages]stat.Distribution
	// backlogShare is the share of the publishes that were backlogged.
	backlogShare float64
	writeHangs   bool
	stalls       stallIntervals
	work         workIntervals
	lease        leaseInterval
	cpu          CPUUse
	followers    []followerInterval
	topics       []TopicCounters

	waits []Wait
	sends sendInterval
	// waitsAreComplete is set if the node has looked for every kind of wait.
	waitsAreComplete bool
}

type followerInterval struct {
	nodeID    int
	acks      stat.Distribution
	roundTrip time.Duration
}

func intervalOf(o *Observation, target time.Duration) *interval {
	before, after := &o.Before, &o.After
	v := &interval{
		nodeID: o.NodeID, duration: max(micros(after.UptimeUs-before.UptimeUs), 1), problem: after.Problem,
		leads:   before.Leads && after.Leads && before.Epoch == after.Epoch,
		publish: since(after.Publish, before.Publish), delivery: since(after.Delivery, before.Delivery),
		target:    target,
		flush:     since(after.Flush, before.Flush),
		followers: followersBetween(before.Followers, after.Followers),
		topics:    topicsBetween(before.Topics, after.Topics),
		paused:    micros(after.PausedUs - before.PausedUs), topicChanged: before.TopicID != after.TopicID,
	}
	v.cpu = after.CPU.Since(before.CPU, v.duration)
	v.addWaits(before.Waits, after.Waits)
	v.stalls = stallsBetween(before.DiskStalls, after.DiskStalls, v.duration)
	v.work = workBetween(before, after)
	v.lease = leaseBetween(before.Lease, after.Lease)
	for i := range v.stages {
		v.stages[i] = since(after.Stages[i], before.Stages[i])
	}
	if n := v.stages[stat.StageQueue].Count(); n > 0 {
		v.backlogShare = min(float64(after.Backlogged-before.Backlogged)/float64(n), 1)
	}
	for shard := range min(len(before.Writes), len(after.Writes)) {
		// A write also outlasts a measurement that a pause fills.
		stalled := shard < len(v.stalls) && v.stalls[shard].Current > 0
		if id := after.Writes[shard]; id != 0 && id == before.Writes[shard] && stalled {
			v.writeHangs = true
		}
	}
	return v
}

// since is Distribution.Since for a histogram that may have started again, as that of a recreated topic does.
func since(after, before stat.Distribution) stat.Distribution {
	for i, count := range before.Counts {
		if after.Counts[i] < count {
			return after
		}
	}
	return after.Since(before)
}

func followersBetween(before, after []FollowerCounters) (list []followerInterval) {
	earlier := map[int]stat.Distribution{}
	for _, f := range before {
		earlier[f.NodeID] = f.Acks
	}
	for _, f := range after {
		list = append(list, followerInterval{f.NodeID, since(f.Acks, earlier[f.NodeID]), micros(f.RoundTripUs)})
	}
	return list
}

// topicsBetween returns the topics that had publishes between two readings.
func topicsBetween(before, after []TopicCounters) (list []TopicCounters) {
	earlier := make(map[int]TopicCounters, len(before))
	for _, t := range before {
		earlier[t.ID] = t
	}
	for _, t := range after {
		if e := earlier[t.ID]; e.Publishes <= t.Publishes && e.SumUs <= t.SumUs {
			t.Publishes, t.SumUs = t.Publishes-e.Publishes, t.SumUs-e.SumUs
		}
		if t.Publishes > 0 {
			list = append(list, t)
		}
	}
	return list
}

func micros(n int64) time.Duration { return time.Duration(n) * time.Microsecond }
