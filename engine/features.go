package engine

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// A feature level takes effect in two steps. First every node persists the level in the file that an older binary reads
// before it touches any data: layout.json on a standalone broker, replica.mmrs in a cluster (see replica/level.go).
// Then the coordinator commits the level to the metadata log. The metadata record alone would not be enough, because a
// node's other journals can be ahead of the one that holds the metadata.
//
// Data below feature.Oldest takes both steps by itself when it is opened, and a majority of the nodes suffices for that.
// The coordinator accepts no writes until then.

// HighestFeatureLevel returns the highest feature level that the broker offers.
func (o *Options) HighestFeatureLevel() uint16 {
	return min(cmp.Or(o.MaxFeatureLevel, uint16(feature.Newest)), uint16(feature.Newest))
}

// CheckFeatureLevel refuses a data directory whose level, found in the file at path, is too high for this binary.
func (o *Options) CheckFeatureLevel(path string, level uint16) error {
	if level <= o.HighestFeatureLevel() {
		return nil
	}
	return fmt.Errorf("%s is at feature level %d, but this binary supports levels up to %d: upgrade mortard; the data was not changed", path, level, o.HighestFeatureLevel())
}

// raiseFeatureLevel persists the highest supported feature level, or in a cluster starts persisting it on every node,
// and returns that level. It implements coord.Options.RaiseLevel.
func (e *Engine) raiseFeatureLevel() (uint16, error) {
	target := e.opts.HighestFeatureLevel()
	if c := e.opts.member; c != nil {
		return target, c.RaiseFeatureLevel()
	}
	if err := e.persistFeatureLevel(target); err != nil {
		return target, fmt.Errorf("cannot finalize: %w: %w", err, protocol.CodeFeatureNotEnabled)
	}
	return target, nil
}

// checkNodesSupportNewestLevel returns the highest feature level that this broker supports, and an error if some node
// of the cluster cannot persist it now. It implements coord.Options.CheckLevel.
func (e *Engine) checkNodesSupportNewestLevel() (uint16, error) {
	if c := e.opts.member; c != nil {
		return e.opts.HighestFeatureLevel(), c.CheckNodesSupportNewestLevel()
	}
	return e.opts.HighestFeatureLevel(), nil
}

// persistFeatureLevel raises the feature level in a standalone broker's layout.json to at least level, and tells the
// coordinator the persisted level.
func (e *Engine) persistFeatureLevel(level uint16) error {
	raised, err := raiseLayout(e.opts.DataDir, e.layout, level)
	if err != nil {
		return err
	}
	e.layout = raised
	e.identity.Update(e.layout.featureLevel(), e.layout.clusterID())
	e.coord.LevelPersisted(e.layout.featureLevel())
	return nil
}
