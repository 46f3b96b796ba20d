package engine

import (
	"errors"
	"io/fs"
	"os"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/wal"
)

// View is the state of a broker at one moment, for listeners that respond to some requests themselves.
type View struct {
	// Engine is nil unless this node leads.
	Engine *Engine
	// Follower is this node's engine if the node is a follower that lags little, and has intact data and free disk
	// space. Otherwise it is nil. That engine serves only reads that have Read.Follower set.
	Follower *Engine
	// Writable is set if the node leads, holds its leader lease, and has committed its feature level. Only then is it
	// certain that a topic or offset that is missing here does not exist.
	Writable bool
	// Refilling is set if the node's data is incomplete; see NodeStatus.Refilling. Any topic may then be missing from
	// Registry.
	Refilling bool
	// Registry is nil while the node has no open data. On a follower it may be behind.
	Registry *port.Registry
	// Leader is the leader's node_id, which is one less than its replica.NodeID, or -1 if none is known. It is 0 on a
	// standalone broker.
	Leader    int
	Epoch     uint32
	ClusterID [16]byte
	// FeatureLevel is the level that the broker reports to connecting clients. Unlike Registry, it is available as soon
	// as a node starts.
	FeatureLevel uint16
	// Clock is the broker's time. nil stands for the host's clock, and occurs only in a View that did not come from a
	// broker.
	Clock *wallclock.Clock
}

// View returns the current state. Any goroutine may call it.
func (e *Engine) View() View {
	id, registry := e.Handshake(), e.coord.Registry()
	return View{
		Engine: e, Writable: registry.FeatureLevel() >= id.FeatureLevel, Registry: registry,
		Epoch: e.epoch.Load(), ClusterID: id.ClusterID, FeatureLevel: id.FeatureLevel, Clock: e.clock,
	}
}

// PartitionBytes returns the size of a partition's files. Messages that are only in the journal so far do not count.
func (e *Engine) PartitionBytes(topic, partition uint16) (n int64, err error) {
	journal := e.shardIndex(topic, partition)
	files, err := os.ReadDir(wal.StreamDir(e.opts.ShardDir(journal), journal, wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	for _, f := range files {
		if info, err := f.Info(); err == nil { // retention may have removed it
			n += info.Size()
		}
	}
	return n, err
}
