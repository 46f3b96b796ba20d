package cluster

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// engineDrain is the last step of a leader that hands over: its engine accepts no more requests, commits those that it
// has accepted, and saves its consumers' message leases.
type engineDrain struct {
	engine *engine.Engine
	// leaseSaveResult gets a value when the engine has saved the leases, or has failed to.
	leaseSaveResult <-chan error
}

// startDrain redirects clients to the successor and starts to drain the serving engine. It returns nil if no engine
// serves.
func startDrain(n *Node, successor replica.NodeID) *engineDrain {
	n.redirectTo(n.clientAddrsByNode[successor])
	e := n.servingEngine.Load()
	if e == nil {
		return nil
	}
	// Start saving the leases before the engine stops accepting requests. After that, consumers are redirected and
	// disconnect, which ends their leases.
	d := &engineDrain{engine: e, leaseSaveResult: e.Control().Coordinator.SaveLeases()}
	n.servingEngine.Store(nil)
	e.Control().Shards.FlushHeldRecords()
	return d
}

// isDone reports whether the engine has nothing more to commit.
func (d *engineDrain) isDone() bool {
	return len(d.leaseSaveResult) > 0 && d.engine.Control().Shards.AllPublishesCommitted()
}
