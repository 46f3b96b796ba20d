package kafka

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// A consumer that names its rack reads from a node in that rack (KIP-392). The nodes report their racks to each other.
// The leader refers the consumer to a follower (referrals.go). The follower serves the consumer, or sends it back to
// the leader (followerfetch.go).

const (
	// rackReportPrefix begins a forwarded request that is a rackReport in JSON.
	rackReportPrefix = "mortarmq rack\n"
	// A node looks for changes every rackPollInterval, and repeats an unchanged report every rackReportInterval.
	rackPollInterval   = 100 * time.Millisecond
	rackReportInterval = 500 * time.Millisecond
	// rackReportLifetime is how long the Serves and Consumers fields of a report stay valid. The Rack field stays valid
	// for the longer rackLifetime, because clients reconnect to a broker whose rack changes.
	rackReportLifetime = 2 * time.Second
	rackLifetime       = 10 * time.Second
	// consumerActivityWindow is how long after its last Fetch a follower still reports that it has consumers.
	consumerActivityWindow = time.Second
	// consumerDrainTime is how long a follower delays its shutdown in order to redirect its consumers to the leader.
	consumerDrainTime = 3 * followerCheckInterval
)

// rackReport is the status that a node sends to its peers. Nodes without a rack send none.
type rackReport struct {
	Node int32  `json:"node"`
	Rack string `json:"rack"`
	// Serves is set if the node is a follower that accepts consumers. Consumers is set if it is currently serving any.
	Serves    bool `json:"serves"`
	Consumers bool `json:"consumers"`
}

type receivedRackReport struct {
	rackReport
	receivedAt time.Time
}

// rackDirectory knows the rack of each node, and which followers take consumers. Any goroutine may call its methods.
type rackDirectory struct {
	nodeID          int32
	rack            string
	broker          Broker
	cluster         Cluster // nil on a standalone broker
	expediteCommits func(follower int, d time.Duration)

	// reports has the latest report of each other node. Writers replace the map while they hold mu.
	mu      sync.Mutex
	reports atomic.Pointer[map[int32]receivedRackReport]

	// hasConsumersUntil is the time until which this follower counts as having consumers, in nanoseconds since
	// startedAt.
	startedAt         time.Time
	hasConsumersUntil atomic.Int64
	// lastLeader is the latest leader that this node knew of, or -1.
	lastLeader atomic.Int32
	draining   atomic.Bool
}

func newRackDirectory(o *Options) *rackDirectory {
	r := &rackDirectory{
		nodeID: int32(o.NodeID), rack: o.Rack, broker: o.Broker, cluster: o.Cluster, expediteCommits: o.ExpediteCommits,
		startedAt: time.Now(),
	}
	r.reports.Store(&map[int32]receivedRackReport{})
	r.lastLeader.Store(-1)
	return r
}

// rackOf returns the rack of a node, or nil if it has none.
func (r *rackDirectory) rackOf(node int32, now time.Time) *string {
	if node == r.nodeID && r.rack != "" {
		return new(r.rack)
	}
	if report, ok := (*r.reports.Load())[node]; ok && now.Sub(report.receivedAt) < rackLifetime {
		return new(report.Rack)
	}
	return nil
}

// followersIn returns the ids of the healthy followers that should serve the consumers of a rack, in ascending order.
// It returns nil for this node's own rack, whose consumers this node serves itself.
func (r *rackDirectory) followersIn(rack string, now time.Time) (nodes []int32) {
	if rack == r.rack {
		return nil
	}
	for node, report := range *r.reports.Load() {
		healthy := Peer{ID: int(node), Connected: true, Current: true}
		if report.Rack == rack && report.Serves && now.Sub(report.receivedAt) < rackReportLifetime &&
			slices.Contains(r.cluster.Peers(), healthy) {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// isRackAwareFetch reports whether req is a Fetch that names a rack, and this node is a cluster node with a rack.
func (r *rackDirectory) isRackAwareFetch(req kmsg.Request) bool {
	fetch, ok := req.(*kmsg.FetchRequest)
	return ok && fetch.Rack != "" && r.rack != "" && r.cluster != nil
}

// servesConsumers reports whether this node is a follower that takes the consumers of its rack.
func (r *rackDirectory) servesConsumers(v *engine.View) bool {
	return r.rack != "" && v.Follower != nil && v.Leader >= 0 && !r.draining.Load()
}

// noteConsumer records that this follower is serving a Fetch.
func (r *rackDirectory) noteConsumer() {
	r.hasConsumersUntil.Store(int64(time.Since(r.startedAt) + consumerActivityWindow))
}

func (r *rackDirectory) hasConsumers() bool {
	return int64(time.Since(r.startedAt)) < r.hasConsumersUntil.Load()
}

// drain stops this follower from serving consumers before it shuts down. If it has consumers, drain waits
// consumerDrainTime so that they are redirected to the leader. Otherwise franz-go would keep trying to connect to the
// stopped follower.
func (r *rackDirectory) drain(ctx context.Context) {
	r.draining.Store(true)
	if r.hasConsumers() {
		_ = ctxtime.Sleep(ctx, consumerDrainTime) // the caller notices that ctx has ended
	}
}

// run reports to the other nodes until ctx ends. Followers get the reports too, since they may be the next to lead.
func (r *rackDirectory) run(ctx context.Context, nodes []endpoint) {
	var reporting sync.WaitGroup
	for _, n := range nodes {
		if r.rack != "" && n.id != r.nodeID {
			reporting.Go(func() { r.reportTo(ctx, int(n.id)) })
		}
	}
	reporting.Wait()
}

func (r *rackDirectory) reportTo(ctx context.Context, node int) {
	var sent rackReport
	var sentAt time.Time
	for ctx.Err() == nil {
		v := r.broker.View()
		if v.Leader >= 0 {
			r.lastLeader.Store(int32(v.Leader))
		}
		report := rackReport{Node: r.nodeID, Rack: r.rack, Serves: r.servesConsumers(&v), Consumers: r.hasConsumers()}
		if report != sent || time.Since(sentAt) >= rackReportInterval {
			sent, sentAt = report, time.Now()
			r.send(ctx, node, report)
		}
		_ = ctxtime.Sleep(ctx, rackPollInterval) // the loop's condition checks ctx
	}
}

func (r *rackDirectory) send(ctx context.Context, node int, report rackReport) {
	ctx, cancel := context.WithTimeout(ctx, rackReportLifetime)
	defer cancel()
	text, _ := json.Marshal(report)                                                // it has only text, numbers and flags
	_, _ = r.cluster.Forward(ctx, node, append([]byte(rackReportPrefix), text...)) // the next report replaces a lost one
}

// receive stores a rackReport that is encoded in JSON. It returns false if the report is invalid or does not come from
// another node of the cluster.
func (r *rackDirectory) receive(text []byte, now time.Time) bool {
	var report rackReport
	if r.cluster == nil || json.Unmarshal(text, &report) != nil || report.Rack == "" ||
		!slices.ContainsFunc(r.cluster.Peers(), func(p Peer) bool { return p.ID == int(report.Node) }) {
		return false
	}
	if report.Serves && report.Consumers && r.expediteCommits != nil {
		r.expediteCommits(int(report.Node), rackReportLifetime)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	reports := maps.Clone(*r.reports.Load())
	reports[report.Node] = receivedRackReport{report, now}
	r.reports.Store(&reports)
	return true
}
