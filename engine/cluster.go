package engine

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

// Peers sends to the other nodes of the cluster; *peer.Transport is one.
type Peers = port.Peers

// ScatterSender is implemented by Peers that can send a round from several pieces of memory. Other Peers get a copy.
type ScatterSender = port.ScatterSender

// Releaser is a reference to shared memory. Its Release method drops the reference.
type Releaser = peerwire.Releaser

// Payload is memory that a frame from another node arrived in. The receiver owns it until it calls Release.
type Payload = peerwire.Payload

// clusterOptions holds the settings and callbacks that a Node passes to each engine that it opens.
type clusterOptions struct {
	*port.Cluster
	logCount int
	// markSuspect durably marks the node as suspect when recovery finds flushed rounds missing from the end of a
	// journal; see wal.OpenOptions.Suspect.
	markSuspect func(error) error
	// randomJournalKey generates the keys of journal files; nil means the system's source.
	randomJournalKey func() uint64
	// onDiskFailure notifies the node that a disk has failed, and onLogDamaged that a log has corrupt files. Any
	// goroutine may call them.
	onDiskFailure func(error)
	onLogDamaged  func(log int)
	logStartState
	// persistedFeatureLevel is a feature level that the node is known to have persisted.
	persistedFeatureLevel uint16
	// raiseFeatureLevel starts persisting the newest feature level on every node.
	raiseFeatureLevel func() error
	// checkNodesSupportNewestLevel returns an error if some node cannot persist the newest feature level now.
	checkNodesSupportNewestLevel func() error
	// clock and deliveryReplicaState are owned by the node, so that they survive the reopening of its engine.
	clock                *wallclock.Clock
	deliveryReplicaState *delivery.Replica
	// historyBytes is NodeOptions.HistoryBytes, or its default.
	historyBytes int64
	// becomingSingleNode is set when the last surviving node of a cluster starts without its peers for the first time.
	// It is not set if that node is suspect.
	becomingSingleNode bool
}

// logStartState is what a node knows about its logs before the engine opens them. The slices are indexed by log.
type logStartState struct {
	// catchupFloors holds, for each log whose catch-up was interrupted, the committed round that the log must reach to
	// be complete.
	catchupFloors []replica.Point
	// catchupUnfinishedByLog marks the logs that have discarded rounds for a catch-up that has not completed.
	catchupUnfinishedByLog []bool
	// openedBefore is false if the logs are about to be created: on a new node, or after its data was set aside.
	openedBefore bool
}

// nodeID returns the node's number for the metadata log, or 0 on a standalone broker.
func (c *clusterOptions) nodeID() uint16 {
	if c == nil {
		return 0
	}
	return uint16(c.Self)
}

// metadataMayLag reports whether this node may hold messages of topics that its metadata does not list yet. That can
// happen in two ways. A catch-up sends the metadata snapshot after the records. And with several logs, this node may
// have the newest rounds of one log but not those of the first log, which holds the metadata.
func (c *clusterOptions) metadataMayLag() bool {
	return c != nil && (c.logCount > 1 || slices.Contains(c.catchupUnfinishedByLog, true) ||
		slices.ContainsFunc(c.catchupFloors, func(p replica.Point) bool { return p != replica.Point{} }))
}

// These constants give the default size of the committed rounds that a log keeps in memory for lagging followers. It is
// the smaller of maxHistoryBytes and Options.MemoryBytes / historyMemoryDivisor.
const (
	maxHistoryBytes      = 48 << 20
	historyMemoryDivisor = 8
)

func (o *NodeOptions) historyBytes() int64 {
	return cmp.Or(o.HistoryBytes, min(maxHistoryBytes, o.Engine.MemoryBytes/historyMemoryDivisor))
}
