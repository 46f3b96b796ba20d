package replica

import (
	"fmt"
	"slices"
	"time"
)

// The defaults of Config.
const (
	DefaultHeartbeat     = 100 * time.Millisecond
	DefaultLease         = time.Second
	DefaultQuorumTimeout = 2 * time.Second
	DefaultSoftGap       = 5 * time.Second
	DefaultSoftGapBytes  = 64 << 20
	DefaultHardGap       = 30 * time.Second
	DefaultFetchTimeout  = 10 * time.Second
	DefaultMinRoom       = 64 << 20
)

// MaxNodes is the largest cluster size. The promotion of a learner to voter is proven safe only for three nodes; see
// Node.choosePromotionTarget. Node.handOver also relies on two nodes being a majority.
const MaxNodes = 3

// MaxLogs is the largest number of logs in a cluster.
const MaxLogs = 1024

// Config configures a Node. It doesn't change.
type Config struct {
	Self NodeID
	// Nodes are all nodes of the cluster, this one included, ascending: one or three.
	Nodes []NodeID
	// Rank is this node's place in the order of preferred leaders, from 0. A lower rank shortens the random delay
	// before an election, and decides nothing else.
	Rank int
	// Logs is how many logs, one per shard, a new cluster gets if this node forms it. Another node's LogsRequired
	// overrides it. An existing cluster keeps its number of logs.
	Logs int
	// LogsRequired says that the operator chose Logs. A new cluster then gets that number, whichever node forms it.
	LogsRequired bool
	// MaxLevel is the highest feature level that this node supports; 0 stands for the base level.
	MaxLevel uint16
	// MinLevel is the lowest feature level at which this node takes part in a cluster. It needs only a majority; see
	// level.go.
	MinLevel uint16

	// Heartbeat is the time between two renewals of the lease; see HeartbeatFor for the default. A leader renews it
	// more often if a follower has a shorter interval.
	Heartbeat time.Duration
	// Lease is how long a follower votes for no other node after a renewal. The leader relies on only 90% of that time,
	// counted from when it sent the renewal. The nodes' clock rates may therefore differ by 10%. Their leases may differ
	// too; see lease.go.
	Lease time.Duration
	// PreviousLease is the longest Lease of the node's earlier processes whose promises may still hold. The host must
	// record a Lease above DefaultLease durably before it calls New, and keep that record after a restart until
	// Node.InheritedLeaseEnded.
	PreviousLease time.Duration
	// QuorumTimeout is how long a log with uncommitted rounds may go without any commit. After that the cluster is
	// read-only.
	QuorumTimeout time.Duration
	// SoftGap and SoftGapBytes are how far a follower may be behind, in time and in bytes, before it is reported as
	// lagging.
	SoftGap      time.Duration
	SoftGapBytes uint64
	// HardGap is how long all followers must be silent before writes are refused with
	// protocol.CodeInSyncReplicasNotEnough instead of protocol.CodeReadOnlyDegraded.
	HardGap time.Duration
	// FetchTimeout is how long an elected node's fetch may go without progress.
	FetchTimeout time.Duration
	// MinRoom is how many free bytes each follower needs before a leader with a full disk hands over.
	MinRoom uint64

	// Rand returns random numbers for election delays, Instance values and the cluster id. It must differ between nodes
	// and starts.
	Rand func() uint64
}

// withDefaults returns c with defaults for the durations and byte limits that are zero.
func (c Config) withDefaults() Config {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&c.Lease, DefaultLease)
	def(&c.Heartbeat, HeartbeatFor(c.Lease))
	def(&c.QuorumTimeout, DefaultQuorumTimeout)
	def(&c.SoftGap, DefaultSoftGap)
	def(&c.HardGap, DefaultHardGap)
	def(&c.FetchTimeout, DefaultFetchTimeout)
	if c.SoftGapBytes == 0 {
		c.SoftGapBytes = DefaultSoftGapBytes
	}
	if c.MinRoom == 0 {
		c.MinRoom = DefaultMinRoom
	}
	c.Nodes = slices.Clone(c.Nodes)
	return c
}

func (c *Config) validate() error {
	switch {
	case len(c.Nodes) != 1 && len(c.Nodes) != MaxNodes:
		return fmt.Errorf("%w: %d nodes; a cluster has 1 or %d", ErrConfig, len(c.Nodes), MaxNodes)
	case !slices.IsSorted(c.Nodes) || len(slices.Compact(slices.Clone(c.Nodes))) != len(c.Nodes) || c.Nodes[0] == 0:
		return fmt.Errorf("%w: node ids %v; they must be positive, distinct and ascending", ErrConfig, c.Nodes)
	case !slices.Contains(c.Nodes, c.Self):
		return fmt.Errorf("%w: this node's id %d is not among %v", ErrConfig, c.Self, c.Nodes)
	case c.Rank < 0 || c.Rank >= len(c.Nodes):
		return fmt.Errorf("%w: rank %d of %d nodes", ErrConfig, c.Rank, len(c.Nodes))
	case c.Logs < 1 || c.Logs > MaxLogs:
		return fmt.Errorf("%w: %d logs; the valid range is 1 to %d", ErrConfig, c.Logs, MaxLogs)
	case c.Heartbeat <= 0 || c.Lease < minHeartbeatsPerLease*c.Heartbeat:
		return fmt.Errorf("%w: lease %v with heartbeat %v; the lease must be at least four heartbeats", ErrConfig, c.Lease, c.Heartbeat)
	case c.QuorumTimeout <= 0 || c.SoftGap <= 0 || c.HardGap <= 0 || c.FetchTimeout <= 0:
		return fmt.Errorf("%w: a duration is negative", ErrConfig)
	case c.Rand == nil:
		return fmt.Errorf("%w: no source of random numbers", ErrConfig)
	}
	return nil
}

// grace returns the grace period: how long a node waits for another to respond, or to act first. It is the lease, but
// at least the default one, because a short lease does not make disks or processes any faster.
func (c *Config) grace() time.Duration { return max(c.Lease, DefaultLease) }

// electionDelay returns a random time to wait before a pre-vote. The longest possible wait grows with Config.Rank and
// with the number of failed attempts.
func (c *Config) electionDelay(attempt int) time.Duration {
	spread := 2 * c.Heartbeat << min(attempt, 3)
	width := spread * time.Duration(c.Rank+1) / time.Duration(len(c.Nodes))
	return time.Duration(c.Rand() % uint64(width))
}
