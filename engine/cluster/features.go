package cluster

import (
	"fmt"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

// featureLevelReports publishes the control loop's view of the nodes' feature levels to other goroutines.
type featureLevelReports struct {
	atomic.Pointer[[replica.MaxNodes]replica.LevelReport]
}

// publishFeatureLevels copies the state machine's feature levels and cluster id to where other goroutines read them. It
// runs in every turn of the control loop.
func (n *Node) publishFeatureLevels() {
	if now, was := n.stateMachine.Levels(n.now()), n.nodeFeatureLevels.Load(); was == nil || now != *was {
		changed := now // the copy avoids a heap allocation in the turns without a change
		n.nodeFeatureLevels.Store(&changed)
	}
	level, cluster := n.stateMachine.ClusterLevel(), n.stateMachine.State().Cluster
	if e := n.engine.Load(); e != nil {
		e.Control().Coordinator.LevelPersisted(level)
		level = max(level, e.Control().Coordinator.Registry().FeatureLevel())
		e.Control().UpdateIdentity(level, cluster)
	}
	n.identity.Update(level, cluster)
}

// FeatureLevels returns the feature levels that each node last reported, starting with this node's. Any goroutine may
// call it.
func (n *Node) FeatureLevels() []replica.LevelReport {
	reports := *n.nodeFeatureLevels.Load()
	return reports[:len(n.cluster.Nodes)]
}

// raiseFeatureLevel starts persisting the newest level on every node, or returns an error that names the node which
// prevents that. Any goroutine may call it.
func (n *Node) raiseFeatureLevel() error {
	if err := n.checkNodesSupportNewestLevel(); err != nil {
		return err
	}
	n.runOnLoop(func() { n.stateMachine.RaiseLevel(n.now()) })
	return nil
}

// checkNodesSupportNewestLevel returns an error if some node cannot persist the newest level now, because it is
// unreachable or its binary is too old.
func (n *Node) checkNodesSupportNewestLevel() error {
	target := n.opts.Engine.HighestFeatureLevel()
	reports := n.FeatureLevels()
	for _, r := range reports {
		switch {
		case r.Persisted >= target:
		case !r.Reachable && reports[0].Persisted >= target:
			return fmt.Errorf("finalizing feature level %d has begun and cannot be undone; it completes when node %s is running with an upgraded binary: %w",
				target, n.nameOf(r.Node), protocol.CodeFeatureNotEnabled)
		case !r.Reachable:
			return fmt.Errorf("cannot finalize feature level %d: node %s is unreachable; start or replace it, then try again: %w",
				target, n.nameOf(r.Node), protocol.CodeFeatureNotEnabled)
		case r.Supported < target:
			return fmt.Errorf("cannot finalize feature level %d: node %s supports only level %d; upgrade it, then try again: %w",
				target, n.nameOf(r.Node), r.Supported, protocol.CodeFeatureNotEnabled)
		}
	}
	return nil
}
