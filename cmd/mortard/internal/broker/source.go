package broker

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/httpapi"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/rocketmq"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/detach"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/version"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/client"
	"github.com/mortarmq/mortarmq/net/kafka"
	"github.com/mortarmq/mortarmq/ring"
)

// source provides the broker's state to the admin port, from before there is an engine until after it has closed.
type source struct {
	privateNames bool // the health text, which needs no token, must not name topics or groups

	nodeID   int
	nodes    int // of the cluster; 1 on its own
	version  string
	began    time.Time
	engine   atomic.Pointer[engine.Engine] // of a node on its own
	node     atomic.Pointer[node]          // of one of a cluster
	client   atomic.Pointer[client.Server]
	kafka    atomic.Pointer[kafka.Server]
	rocketMQ atomic.Pointer[rocketmq.Server]
	api      atomic.Pointer[httpapi.API]
	peers    atomic.Pointer[[]config.Peer]
	stopping atomic.Bool

	diagnostics diagnostics
	security    securityHealth
	loops       loopHealth
	// kafkaCalls may wait for a lock, or write to the disk, without regard to their context.
	kafkaCalls detach.Group
}

func newSource(c *config.Config) *source {
	s := &source{nodeID: c.NodeID, nodes: max(len(c.Peers), 1), version: version.Name(), began: time.Now()}
	s.privateNames = c.AdminAuth
	s.peers.Store(&c.Peers)
	s.diagnostics = diagnostics{config: c, peers: s.currentPeers, latency: stat.NewLatency(ms(c.SlowCommitMs))}
	return s
}

// currentPeers returns the setting peers as last reloaded.
func (s *source) currentPeers() []config.Peer { return *s.peers.Load() }

// Healthy implements admin.Source.
func (s *source) Healthy() (ok bool, state string) {
	ok, state = s.serviceHealth()
	if problem := s.loops.problem(); problem != "" {
		ok, state = false, problem+"; "+state
	}
	state = withRemarks(state, clockRemarks(s.clockStatus(), s.privateNames))
	state = withRemarks(state, s.kafkaGroupRemarks())
	state = withRemarks(state, s.kafkaClusterRemarks())
	state = withRemarks(state, logRemarks(s.diagnostics.logs.Stats()))
	return ok, withRemarks(state, s.security.remarks())
}

func (s *source) serviceHealth() (ok bool, state string) {
	e, n := s.engine.Load(), s.node.Load()
	switch {
	case s.stopping.Load():
		return false, "stopping"
	case n != nil && s.client.Load() != nil:
		return n.health(s.describeGrowth)
	case e == nil:
		return false, "starting: the data directory is being recovered"
	case s.client.Load() == nil:
		return false, "starting"
	}
	if ok, state = e.Healthy(); ok {
		state = "single node, " + state // who has set up three must see that they are none
		state = withRemarks(state, s.describeGrowth(e))
		state = withRemarks(state, shareRemarks(e.UnconfirmedShares()))
		state = withRemarks(state, kafkaTxRemarks(e.KafkaTxStats()))
	}
	return ok, state
}

// Snapshot implements admin.Source.
func (s *source) Snapshot(ctx context.Context, q coord.Query) (*admin.Snapshot, error) {
	e, n := s.engine.Load(), s.node.Load()
	if n != nil {
		e = n.Engine()
	}
	snap := &admin.Snapshot{NodeID: s.nodeID, Version: s.version, Uptime: time.Since(s.began), LeaderID: s.nodeID, Nodes: s.nodes}
	if srv := s.client.Load(); srv != nil {
		n := srv.Stats()
		snap.Connections = n.Connections
		snap.Network = append(networkCounters(&n), s.security.counters()...)
	}
	if srv := s.kafka.Load(); srv != nil {
		snap.Network = append(snap.Network, kafkaCounters(srv)...)
		snap.Network = append(snap.Network, corruptGroupsGauge(srv.CorruptGroups()))
	}
	snap.Network = append(snap.Network, gatewayCounters()...)
	snap.Network = append(snap.Network, s.loops.counters()...)
	snap.Network = append(snap.Network, clockCounters(s.clockStatus())...)
	snap.Network = append(snap.Network, httpAuthFailures(s.api.Load()))
	if srv := s.rocketMQ.Load(); srv != nil {
		snap.Network = append(snap.Network, rocketMQCounters(srv.Stats())...)
	}
	if e == nil {
		snap.Quorum = admin.QuorumReadOnly
		if n != nil {
			n.count(snap)
		}
		_, state := s.Healthy() // what it waits for
		return snap, errors.New(state)
	}
	st, err := s.askLoops(ctx, e, q, snap)
	if err != nil {
		if n != nil {
			n.count(snap)
			snap.Quorum = quorum(n.Status().Quorum)
		}
		return snap, err // /metrics shows what needs no loop
	}
	snap.IOBackend, snap.IOReason, snap.Coord = st.Backend, st.Reason, st.Coord
	snap.ClusterID = e.Handshake().ClusterID
	snap.Placement = e.View().Registry.RouteView(snap.ClusterID)
	if st.Failure != nil {
		snap.Quorum = admin.QuorumReadOnly
	}
	snap.Storage = append(snap.Storage, admin.Counter{
		Name: "mortarmq_quarantined", Help: "Partitions, or the metadata, that are not served because their files are damaged.", Gauge: true, Value: float64(len(st.Quarantined)),
	}, admin.Counter{
		Name: "mortarmq_partitions_with_lost_messages", Gauge: true, Value: float64(len(e.Losses())),
		Help: "Partitions that are known to have lost compacted or delayed messages; 0 on a follower.",
	})
	if n != nil {
		n.complete(snap)
	} else {
		full := admin.Counter{Name: "mortarmq_disk_full", Help: diskFullHelp, Gauge: true}
		if st.Full {
			full.Value = 1
		}
		snap.Storage = append(snap.Storage, full)
	}
	snap.Levels = nodeLevels(n, snap)
	for i := range st.Shards {
		snap.Storage = append(snap.Storage, shardCounters(strconv.Itoa(i), &st.Shards[i])...)
		if n != nil {
			snap.Peers = append(snap.Peers, replicaCounters(i, st.Shards[i].Replicas)...)
		}
	}
	return snap, nil
}

// stalledStatsWait is how long statistics wait for the loops while one of them is known to be stalled.
const stalledStatsWait = 2 * time.Second

// askLoops returns the engine's statistics, and adds the Kafka groups to snap.
func (s *source) askLoops(ctx context.Context, e *engine.Engine, q coord.Query,
	snap *admin.Snapshot,
) (*engine.Stats, error) {
	problem := s.loops.problem()
	if problem != "" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, stalledStatsWait)
		defer cancel()
	}
	st, err := e.Stats(ctx, q)
	if err == nil {
		snap.Kafka, err = s.kafkaGroups(ctx, e, q)
	}
	if err != nil && problem != "" {
		return nil, fmt.Errorf("%s: %w", problem, err)
	} else if err != nil {
		return nil, err
	}
	e.MeasureTopics(ctx, st.Coord.Topics)
	return st, nil
}

func networkCounters(n *client.Stats) []admin.Counter {
	sent := func(path string, bytes uint64) admin.Counter {
		return admin.Counter{
			Name: "mortarmq_network_path_bytes_total", Path: path, Value: float64(bytes),
			Help: "Bytes sent to clients, by path: copied (into the connection's queue), borrowed (from the engine's memory) or sendfile. TLS and WebSocket copy once more.",
		}
	}
	return append(accessCounters(n.Access), []admin.Counter{
		sent("copied", n.CopiedBytes), sent("borrowed", n.BorrowedBytes), sent("sendfile", n.SendfileBytes),
		{Name: "mortarmq_network_bad_batches_total", Help: "Batches refused because they were corrupt, inconsistent or over a limit.", Value: float64(n.BadBatches)},
		{Name: "mortarmq_network_accepted_total", Help: "Connections accepted.", Value: float64(n.Accepted)},
		{Name: "mortarmq_network_rejected_total", Help: "Connections refused at the connection limit.", Value: float64(n.Rejected)},
		{Name: "mortarmq_network_auth_failures_total", Help: "CONNECTs with a wrong token.", Value: float64(n.AuthFailures)},
		{Name: "mortarmq_network_tls_failures_total", Help: "Failed TLS handshakes.", Value: float64(n.TLSFailures)},
		{Name: "mortarmq_network_slow_closed_total", Help: "Connections closed because the client stopped reading (0x4007).", Value: float64(n.SlowClosed)},
		{Name: "mortarmq_network_busy_total", Help: "Publishes refused because the connection had too many in flight (0x4001).", Value: float64(n.Busy)},
		{Name: "mortarmq_network_received_bytes_total", Help: "Bytes received from clients.", Value: float64(n.BytesIn)},
		{Name: "mortarmq_network_sent_bytes_total", Help: "Bytes sent to clients.", Value: float64(n.BytesOut)},
		{Name: "mortarmq_network_partial_frame_bytes", Help: "Memory held by incomplete frames: at most 512 MiB, plus 32 MiB for unauthenticated connections.", Gauge: true, Value: float64(n.PartialBytes)},
		{Name: "mortarmq_network_large_frame_bytes", Help: "Memory held by large frames that await the journal: at most 512 MiB, plus 16 MiB for small requests.", Gauge: true, Value: float64(n.OwnedBytes)},
	}...)
}

func shardCounters(shard string, s *engine.ShardStats) []admin.Counter {
	list := []admin.Counter{
		{Name: "mortarmq_shard_rounds_total", Help: "Rounds (group-commit batches) committed to the journal.", Value: float64(s.Rounds)},
		{Name: "mortarmq_shard_rounds_held_total", Value: float64(s.HeldRounds),
			Help: "Rounds of ACKs that waited up to 1.4 ms to share the flush of a publish."},
		{Name: "mortarmq_shard_records_total", Help: "Records committed, including ledger and metadata records. Divide by rounds for the batch size.", Value: float64(s.Records)},
		{Name: "mortarmq_shard_round_bytes_total", Help: "Bytes of committed rounds, padding included.", Value: float64(s.RoundBytes)},
		{Name: "mortarmq_shard_written_once_bytes_total", Value: float64(s.WrittenOnceBytes),
			Help: "Bytes of records that reached their segments without a second write."},
		{Name: "mortarmq_shard_duplicates_total", Help: "Resent publishes that were deduplicated.", Value: float64(s.Duplicates)},
		{Name: "mortarmq_shard_producers_evicted_total", Help: "Producer deduplication windows evicted at the 32 MiB limit. A resend by such a producer may be stored twice.", Value: float64(s.Evicted)},
		{Name: "mortarmq_shard_refused_total", Help: "Publishes refused with an error.", Value: float64(s.Refused)},
		{Name: "mortarmq_shard_queued_bytes", Help: "Bytes of publishes queued for the shard. Above 64 MiB, the topics that hold the most get 0x4001.", Gauge: true, Value: float64(s.QueuedBytes)},
		{Name: "mortarmq_shard_pending_bytes", Help: "Committed bytes that await segment writeback. Publishers wait above half of memory_bytes.", Gauge: true, Value: float64(s.PendingBytes)},
		{Name: "mortarmq_shard_removal_pending_bytes", Gauge: true, Value: float64(s.TrashBytes),
			Help: "Bytes of deleted or expired files that are being freed gradually, to keep commits fast."},
		{Name: "mortarmq_shard_memory_bytes", Help: "Off-heap memory in use: at most memory_bytes.", Gauge: true, Value: float64(s.MemoryBytes)},
	}
	list = append(list, []admin.Counter{
		{Name: "mortarmq_scrub_bytes_total", Help: "Bytes verified by the background scrubber.", Value: float64(s.Scrub.Bytes)},
		{Name: "mortarmq_scrub_damaged_total", Help: "Corrupt or missing files found by the scrubber.", Value: float64(s.Scrub.Damaged)},
		{Name: "mortarmq_scrub_failed_total", Help: "Files that the scrubber could not read.", Value: float64(s.Scrub.Failed)},
	}...)
	if s.FreeBytes >= 0 {
		list = append(list, admin.Counter{Name: "mortarmq_shard_free_bytes", Gauge: true, Value: float64(s.FreeBytes),
			Help: "Free bytes of the file system, including those that await removal."})
	}
	list = append(list, searchCounters(s)...)
	list = append(list, ringCounters("commit", &s.CommitRing)...)
	list = append(list, ringCounters("store", &s.StoreRing)...)
	for i := range list {
		list[i].Shard = shard
	}
	return list
}

func ringCounters(name string, r *ring.Stats) []admin.Counter {
	prefix := "mortarmq_" + name + "_ring_"
	return []admin.Counter{
		{Name: prefix + "syscalls_total", Help: "System calls for disk I/O.", Value: float64(r.Syscalls)},
		{Name: prefix + "sqes_total", Help: "Entries submitted to io_uring.", Value: float64(r.SQEs)},
		{Name: prefix + "flushes_total", Help: "Successful flushes.", Value: float64(r.Flushes)},
		{Name: prefix + "read_bytes_total", Help: "Bytes read.", Value: float64(r.BytesRead)},
		{Name: prefix + "written_bytes_total", Help: "Bytes written.", Value: float64(r.BytesWritten)},
	}
}

func counter(name string, value uint64, help string) admin.Counter {
	return admin.Counter{Name: name, Help: help, Value: float64(value)}
}

func gauge(name string, value int64, help string) admin.Counter {
	return admin.Counter{Name: name, Help: help, Gauge: true, Value: float64(value)}
}
