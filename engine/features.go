package engine

import (
	"cmp"
	"fmt"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// A feature level takes effect in two steps. First every node persists the level in the file that an older binary reads
// before it touches any data: layout.json on a standalone broker, replica.mmrs in a cluster (see replica/level.go).
// Then the coordinator commits the level to the metadata log. The metadata record alone would not be enough, because a
// node's other journals can be ahead of the one that holds the metadata.

// maxFeatureLevel returns the highest feature level that the broker offers.
func (o *Options) maxFeatureLevel() uint16 {
	return min(cmp.Or(o.MaxFeatureLevel, uint16(feature.Newest)), uint16(feature.Newest))
}

// checkFeatureLevel refuses a data directory whose level, found in the file at path, is too high for this binary.
func (o *Options) checkFeatureLevel(path string, level uint16) error {
	if level <= o.maxFeatureLevel() {
		return nil
	}
	return fmt.Errorf("%s is at feature level %d, but this binary supports levels up to %d: upgrade mortard; the data was not changed", path, level, o.maxFeatureLevel())
}

// localFeatureEnabledFunc returns a function that reports whether feature f may be used in this node's local files,
// which are never sent to other nodes. The function works during recovery too, because it needs only the persisted
// feature level and not the committed one. Any goroutine may call the function.
func (e *Engine) localFeatureEnabledFunc(f feature.Feature) func() bool {
	atOpen := e.layout.featureLevel()
	if c := e.opts.cluster; c != nil {
		atOpen = c.persistedFeatureLevel
	}
	return func() bool { return feature.Level(max(atOpen, e.Handshake().FeatureLevel)) >= f.Level }
}

// raiseFeatureLevel persists the highest supported feature level, or in a cluster starts persisting it on every node,
// and returns that level. It implements coord.Options.RaiseLevel.
func (e *Engine) raiseFeatureLevel() (uint16, error) {
	target := e.opts.maxFeatureLevel()
	if c := e.opts.cluster; c != nil {
		return target, c.raiseFeatureLevel()
	}
	if err := e.persistFeatureLevel(target); err != nil {
		return target, fmt.Errorf("cannot finalize: %w: %w", err, protocol.CodeFeatureNotEnabled)
	}
	return target, nil
}

// checkNodesSupportNewestLevel returns the highest feature level that this broker supports, and an error if some node
// of the cluster cannot persist it now. It implements coord.Options.CheckLevel.
func (e *Engine) checkNodesSupportNewestLevel() (uint16, error) {
	if c := e.opts.cluster; c != nil {
		return e.opts.maxFeatureLevel(), c.checkNodesSupportNewestLevel()
	}
	return e.opts.maxFeatureLevel(), nil
}

// persistFeatureLevel raises the feature level in a standalone broker's layout.json to at least level, and tells the
// coordinator the persisted level.
func (e *Engine) persistFeatureLevel(level uint16) error {
	if level > e.layout.featureLevel() {
		raised := newLayout(e.layout.Journals, level)
		copy(raised.ClusterID, e.layout.ClusterID)
		if err := writeLayout(e.opts.DataDir, raised); err != nil {
			return err
		}
		e.layout = raised
	}
	e.identity.update(e.layout.featureLevel(), e.layout.clusterID())
	e.coord.LevelPersisted(e.layout.featureLevel())
	return nil
}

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
		e.coord.LevelPersisted(level)
		level = max(level, e.coord.Registry().FeatureLevel())
		e.identity.update(level, cluster)
	}
	n.identity.update(level, cluster)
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
	target := n.opts.Engine.maxFeatureLevel()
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
