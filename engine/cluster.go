package engine

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

// Peers sends to the other nodes of the cluster; *peer.Transport is one.
type Peers = port.Peers

// Releaser is memory with a reference count.
type Releaser = peerwire.Releaser

// Payload is memory that a frame from another node arrived in. The receiver owns it until it calls Release.
type Payload = peerwire.Payload

// clusterOptions are what an engine needs to know as part of a cluster.
type clusterOptions struct {
	*port.Cluster
	logCount int
	// markSuspect persists that a journal's end is missing; see wal.OpenOptions.
	markSuspect func(error) error
	// random generates the keys of journal files; nil means the system's source.
	random func() uint64
	// onDiskFailure reports a failed disk, and onLogDamaged a log's corrupt files. Any goroutine may call them.
	onDiskFailure func(error)
	onLogDamaged  func(log int)
	logsKnown
	// persistedLevel is a feature level that the node is known to have persisted.
	persistedLevel uint16
	// raiseFeatureLevel is Node.raiseFeatureLevel.
	raiseFeatureLevel func() error
	// checkNodeLevels is Node.checkNodeLevels.
	checkNodeLevels func() error
	// clock and reads belong to the node, because they outlive an engine.
	clock        *wallclock.Clock
	replicaReads *delivery.Replica
	// historyBytes is NodeOptions.HistoryBytes, or its default.
	historyBytes int64
	// leavingCluster is set when a node that is not suspect starts without its peers for the first time.
	leavingCluster bool
}

// logsKnown is what a node knows of its logs before they are opened, by log.
type logsKnown struct {
	// catchupFloors are the points that logs must not end before, from catch-ups that were interrupted.
	catchupFloors []replica.Point
	// catchupUnfinished marks the logs that have discarded rounds and not yet received their replacement.
	catchupUnfinished []bool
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

// metadataMayLag reports whether records may be here before their metadata. A bulk catch-up sends its snapshots after
// the records. With several logs, this node may also have one log's newest rounds but lack those of the first log,
// which holds the metadata and was committed by the other nodes.
func (c *clusterOptions) metadataMayLag() bool {
	return c != nil && (c.logCount > 1 || slices.Contains(c.catchupUnfinished, true) ||
		slices.ContainsFunc(c.catchupFloors, func(p replica.Point) bool { return p != replica.Point{} }))
}

// By default a log keeps maxHistoryBytes of committed rounds for lagging followers, or 1/historyMemoryDivisor of its
// memory if that is less.
const (
	maxHistoryBytes      = 48 << 20
	historyMemoryDivisor = 8
)

func (o *NodeOptions) historyBytes() int64 {
	return cmp.Or(o.HistoryBytes, min(maxHistoryBytes, o.Engine.MemoryBytes/historyMemoryDivisor))
}
