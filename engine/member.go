package engine

import (
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/wal"
)

// An engine knows nothing of elections. A cluster's node (package cluster) prepares the directory with NodeDir, opens
// the engine with OpenMember, and drives it through Control.

// OpenMember opens an engine that belongs to a cluster's node. The engine is a standby until Control.Lead.
func OpenMember(opts Options, m MemberOptions) (*Engine, error) {
	opts.member = &m
	return Open(opts)
}

// MemberOptions holds the settings and callbacks that a node passes to each engine that it opens.
type MemberOptions struct {
	*port.Cluster
	LogStartState
	// LogCount is the number of shards on which the cluster has agreed.
	LogCount int
	// HistoryBytes bounds the committed rounds that each log keeps in memory for lagging followers.
	HistoryBytes int64
	// BecomingSingleNode is set when the last surviving node of a cluster starts without its peers for the first time.
	// It is not set if that node is suspect.
	BecomingSingleNode bool
	// RandomJournalKey generates the keys of journal files; nil means the system's source.
	RandomJournalKey func() uint64

	// Clock and DeliveryReplicaState are owned by the node, so that they survive the reopening of its engine.
	Clock                *wallclock.Clock
	DeliveryReplicaState *delivery.Replica
	// EarlierScrubStats is Control.ScrubStats of the node's previous engine, or nil.
	EarlierScrubStats []wal.ScrubStats

	// MarkSuspect durably marks the node as suspect when recovery finds flushed rounds missing from the end of a
	// journal; see wal.OpenOptions.Suspect.
	MarkSuspect func(error) error
	// OnDiskFailure notifies the node that a disk has failed, and OnLogDamaged that a log has corrupt files. Any
	// goroutine may call them.
	OnDiskFailure func(error)
	OnLogDamaged  func(log int)

	// RaiseFeatureLevel starts persisting the newest feature level on every node.
	RaiseFeatureLevel func() error
	// CheckNodesSupportNewestLevel returns an error if some node cannot persist the newest feature level now.
	CheckNodesSupportNewestLevel func() error
}

// LogStartState is what a node knows about its logs before the engine opens them. The slices are indexed by log.
type LogStartState struct {
	// CatchupFloors holds, for each log whose catch-up was interrupted, the committed round that the log must reach to
	// be complete.
	CatchupFloors []replica.Point
	// CatchupUnfinishedByLog marks the logs that have discarded rounds for a catch-up that has not completed.
	CatchupUnfinishedByLog []bool
	// OpenedBefore is false if the logs are about to be created: on a new node, or after its data was set aside.
	OpenedBefore bool
}

// ErrSurvivorIncomplete refuses a node that is to continue without its peers, but lacks committed data.
var ErrSurvivorIncomplete = errors.New("this node was catching up and is missing committed data, " +
	"so it cannot continue alone: use a node that was up to date, or the newest backup")

// nodeID returns the node's number for the metadata log, or 0 on a standalone broker.
func (c *MemberOptions) nodeID() uint16 {
	if c == nil {
		return 0
	}
	return uint16(c.Self)
}

// metadataMayLag reports whether this node may hold messages of topics that its metadata does not list yet. That can
// happen in two ways. A catch-up sends the metadata snapshot after the records. And with several logs, this node may
// have the newest rounds of one log but not those of the first log, which holds the metadata.
func (c *MemberOptions) metadataMayLag() bool {
	return c != nil && (c.LogCount > 1 || slices.Contains(c.CatchupUnfinishedByLog, true) ||
		slices.ContainsFunc(c.CatchupFloors, func(p replica.Point) bool { return p != replica.Point{} }))
}
