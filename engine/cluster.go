package engine

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// Peers sends to the other nodes of the cluster; *peer.Transport is one.
type Peers = port.Peers

// Releaser is memory with a reference count.
type Releaser = peerwire.Releaser

// Payload is memory that a frame from another node arrived in. It is its receiver's until Release.
type Payload = peerwire.Payload

// clusterOptions are what an engine needs to know as part of a cluster.
type clusterOptions struct {
	*port.Cluster
	logs int
	// suspect puts on record that a journal's end is missing, see wal.OpenOptions.
	suspect func(error) error
	// random makes the keys of journal files, nil for the system's.
	random func() uint64
	// failed hears of a disk that failed; any goroutine calls it.
	failed func(error)
	// damaged hears of files of a log that are damaged; any goroutine calls it.
	damaged func(log int)
	logsKnown
	// raiseLevel is Node.raiseLevel.
	raiseLevel func() error
	// ages is the node's: the engine may be opened several times.
	ages *coord.AgeClock
	// reads is the node's, like ages.
	reads *delivery.Replica
	// history is NodeOptions.HistoryBytes, or its default.
	history int64
}

// logsKnown is what a node knows of its logs before they are opened, by log.
type logsKnown struct {
	// floors are the points that logs must not end before, from catch-ups that were interrupted.
	floors []replica.Point
	// unfinished are the logs that have given up rounds and have not got everything for them.
	unfinished []bool
	// made: this isn't the first time that they are opened.
	made bool
}

// node is the node's number for the metadata log, 0 for a node on its own.
func (c *clusterOptions) node() uint16 {
	if c == nil {
		return 0
	}
	return uint16(c.Self)
}

// behindOthers tells whether records may be here before the metadata that they need: where a log catches up in bulk, or did, its
// snapshots come behind the records; and of several logs this node may have another one's newest rounds but not yet those of the
// first, which has the metadata and is committed by the others.
func (c *clusterOptions) behindOthers() bool {
	return c != nil && (c.logs > 1 || slices.Contains(c.unfinished, true) ||
		slices.ContainsFunc(c.floors, func(p replica.Point) bool { return p != replica.Point{} }))
}

// By default a log keeps maxHistoryBytes of committed rounds for lagging followers, or 1/historyShare of its memory if that
// is less.
const (
	maxHistoryBytes = 48 << 20
	historyShare    = 8
)

func (o *NodeOptions) historyBytes() int64 {
	return cmp.Or(o.HistoryBytes, min(maxHistoryBytes, o.Engine.MemoryBytes/historyShare))
}
