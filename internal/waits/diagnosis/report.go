package diagnosis

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// The durations that a watch may have.
const (
	MinDuration = time.Second
	MaxDuration = 5 * time.Minute
)

// A target is the latency above which a cause is sought and a wait is named. Healthy disks and networks within a region
// stay well below the default.
const (
	DefaultTarget = 20 * time.Millisecond
	MinTarget     = 100 * time.Microsecond
	MaxTarget     = 10 * time.Second
)

// maxTopics is the number of topics that a report lists.
const maxTopics = 5

// Cause is the kind of problem that a report names.
type Cause string

// The causes.
const (
	CauseNone     Cause = "none"
	CauseCPU      Cause = "cpu"
	CauseDisk     Cause = "disk"
	CauseFollower Cause = "follower"
	CauseNetwork  Cause = "network"
	CauseOverload Cause = "overload"
	CauseUnknown  Cause = "unknown"
)

// LatencyReport is the diagnosis of an interval, with its evidence.
type LatencyReport struct {
	Cause   Cause  `json:"cause" enum:"none,cpu,disk,follower,network,overload,unknown" doc:"The kind of problem"`
	NodeID  *int   `json:"node_id,omitempty" doc:"The node that has the problem"`
	Summary string `json:"summary" doc:"What was found, for people"`
	Remedy  string `json:"remedy,omitempty" doc:"What to do about it, for people"`
	Work    string `json:"work,omitempty" doc:"With disk or follower: the background work that slows the flushes"`

	Warnings []LatencyWarning `json:"warnings,omitempty" doc:"Problems that need attention, whatever the cause is"`

	Waits         []Wait  `json:"waits" doc:"What held or refused messages, as far as the caller may see; up to 20"`
	WaitsComplete bool    `json:"waits_complete" doc:"False if there were more, or a node could not look for them"`
	TargetMs      float64 `json:"target_ms" doc:"The latency above which a cause is sought and a wait is named"`

	Topic      string      `json:"topic,omitempty" doc:"The topic of publish and delivery; absent for all topics"`
	DurationMs int64       `json:"duration_ms" doc:"The length of the interval"`
	Publish    Percentiles `json:"publish" doc:"From reading a publish request to its response"`
	Delivery   Percentiles `json:"delivery" doc:"From a message's commit until it is written to a waiting consumer"`

	Stages            PublishStages  `json:"stages" doc:"The leader's stages, over all topics"`
	BackloggedPercent float64        `json:"backlogged_percent" doc:"The publishes that four rounds left behind"`
	Nodes             []NodeLatency  `json:"nodes" doc:"The nodes that responded"`
	Missing           []MissingNode  `json:"missing" doc:"The nodes whose figures the diagnosis lacks"`
	Topics            []TopicLatency `json:"topics" doc:"Up to five topics whose publishes waited longest in total"`
}

// Percentiles describes the durations of some events. They are 0 if there were none.
type Percentiles struct {
	Count  uint64  `json:"count" doc:"The number of events"`
	P50Ms  float64 `json:"p50_ms" doc:"The median"`
	P99Ms  float64 `json:"p99_ms" doc:"The 99th percentile"`
	P999Ms float64 `json:"p999_ms" doc:"The 99.9th percentile"`
	MaxMs  float64 `json:"max_ms" doc:"The longest, rounded up by at most a quarter; 13107.2 stands for any longer time"`
}

// PublishStages has the durations of each stat.Stage.
type PublishStages struct {
	Queue    Percentiles `json:"queue" doc:"From reading the request until its round's write begins"`
	Flush    Percentiles `json:"flush" doc:"From then until the round is on the leader's disk"`
	Quorum   Percentiles `json:"quorum" doc:"From the start of the write until the round is on a majority of the disks"`
	Response Percentiles `json:"response" doc:"From the commit to the response"`
}

// NodeLatency is the evidence from one node.
type NodeLatency struct {
	NodeID int         `json:"node_id" doc:"The node"`
	Leader bool        `json:"leader" doc:"Whether it led throughout, as a standalone broker does"`
	Flush  Percentiles `json:"flush" doc:"The writes of rounds to its disk"`

	DiskStalls []ShardDiskStalls `json:"disk_stalls,omitempty" doc:"For each shard"`

	BackgroundWork []NodeWork `json:"background_work,omitempty" doc:"By kind"`

	Ack         *Percentiles `json:"ack,omitempty" doc:"For a follower: the leader's wait for its acknowledgements"`
	RoundTripMs float64      `json:"round_trip_ms,omitempty" doc:"For a follower: the leader's latest round trip to it"`

	CPUUsedPercent      float64 `json:"cpu_used_percent" doc:"The share of its CPUs that it used"`
	CPUWaitPercent      float64 `json:"cpu_wait_percent" doc:"The time that it waited for a CPU, summed over threads"`
	CPUThrottledPercent float64 `json:"cpu_throttled_percent" doc:"The periods in which a CPU quota stopped it"`
	CPUStealPercent     float64 `json:"cpu_steal_percent" doc:"Its host's CPU time that the hypervisor withheld"`
	PausedMs            float64 `json:"paused_ms" doc:"The time for which it did not run at all, in pauses of 200 ms or more"`
}

// MissingNode is a node without figures.
type MissingNode struct {
	NodeID int    `json:"node_id" doc:"The node"`
	Reason string `json:"reason" doc:"Why it has no figures, for people"`
}

// TopicLatency sums up a topic's publish requests.
type TopicLatency struct {
	Name      string  `json:"name" doc:"The topic"`
	Publishes uint64  `json:"publishes" doc:"The number of requests"`
	MeanMs    float64 `json:"mean_ms" doc:"Their mean latency"`
}

// Diagnose reports on a watch of all nodes of a replica group. topic is the one that the readings are about, or empty.
func Diagnose(topic string, duration, target time.Duration, nodes []Observation) LatencyReport {
	r := LatencyReport{
		Topic: topic, DurationMs: duration.Milliseconds(), TargetMs: milliseconds(target),
		Nodes: []NodeLatency{}, Missing: []MissingNode{}, Topics: []TopicLatency{}, Waits: []Wait{},
	}
	e := evidence{target: target, nodeCount: len(nodes)}
	for i := range nodes {
		o := &nodes[i]
		reason := o.Missing
		if reason == "" && o.Before.StartedAt != o.After.StartedAt {
			reason = "restarted during the measurement"
		}
		if reason != "" {
			r.Missing = append(r.Missing, MissingNode{o.NodeID, fmt.Sprintf("node %d %s", o.NodeID, reason)})
			continue
		}
		v := intervalOf(o, target)
		e.nodes = append(e.nodes, v)
		if v.leads {
			e.leader = v
		}
	}
	for _, v := range e.nodes {
		r.Nodes = append(r.Nodes, nodeLatencyOf(v, e.leader))
	}
	if e.leader != nil {
		r.addLeader(e.leader)
	}
	r.Delivery = percentilesOf(e.deliveriesUntilWritten())
	all := e.listWaits()
	r.Waits = append(r.Waits, all[:min(len(all), maxWaits)]...)
	r.WaitsComplete = len(all) <= maxWaits && e.waitsAreComplete()
	f := e.conclude()
	r.Cause, r.NodeID, r.Summary, r.Remedy = f.cause, f.nodeID, f.summary, f.remedy
	r.Work = f.work
	r.Warnings = e.warnOfDiskStalls()
	return r
}

func (r *LatencyReport) addLeader(v *interval) {
	r.Publish = percentilesOf(v.publish)
	r.Stages = PublishStages{
		Queue: percentilesOf(v.stages[stat.StageQueue]), Flush: percentilesOf(v.stages[stat.StageFlush]),
		Quorum: percentilesOf(v.stages[stat.StageQuorum]), Response: percentilesOf(v.stages[stat.StageResponse]),
	}
	r.BackloggedPercent = percent(v.backlogShare)
	slices.SortFunc(v.topics, func(a, b TopicCounters) int {
		return cmp.Or(cmp.Compare(b.SumUs, a.SumUs), strings.Compare(a.Name, b.Name))
	})
	for _, t := range v.topics[:min(len(v.topics), maxTopics)] {
		r.Topics = append(r.Topics, TopicLatency{t.Name, t.Publishes, float64(t.SumUs/t.Publishes) / 1000})
	}
}

// nodeLatencyOf describes the node of v. leader may be nil.
func nodeLatencyOf(v, leader *interval) NodeLatency {
	n := NodeLatency{
		NodeID: v.nodeID, Leader: v.leads, Flush: percentilesOf(v.flush),
		CPUUsedPercent: percent(v.cpu.UsedShare), CPUWaitPercent: percent(v.cpu.WaitShare),
		CPUThrottledPercent: percent(v.cpu.ThrottledShare), CPUStealPercent: percent(v.cpu.StealShare),
		PausedMs: milliseconds(v.paused), DiskStalls: v.stalls.report(), BackgroundWork: v.work.report(v.target),
	}
	if leader == nil {
		return n
	}
	for _, f := range leader.followers {
		if f.nodeID == v.nodeID {
			n.Ack, n.RoundTripMs = new(percentilesOf(f.acks)), milliseconds(f.roundTrip)
		}
	}
	return n
}

func percentilesOf(d stat.Distribution) Percentiles {
	return Percentiles{
		Count: d.Count(), P50Ms: milliseconds(d.Quantile(0.5)), P99Ms: milliseconds(d.Quantile(0.99)),
		P999Ms: milliseconds(d.Quantile(0.999)), MaxMs: milliseconds(d.Quantile(1)),
	}
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func percent(share float64) float64 { return math.Round(1000*share) / 10 }

// text formats a duration for a summary.
func text(d time.Duration) string {
	if d < 10*time.Millisecond {
		return fmt.Sprintf("%.2g ms", milliseconds(d))
	}
	return fmt.Sprintf("%.0f ms", milliseconds(d))
}
