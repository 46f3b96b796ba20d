package coord

import (
	"fmt"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// finalizer commits a feature level to the metadata log once every node has persisted it.
type finalizer struct {
	persisted atomic.Uint32
	proposing bool
}

// featureLevel returns the finalized feature level. Nothing of a higher level may be proposed.
func (c *Coordinator) featureLevel() feature.Level { return feature.Level(c.meta.FeatureLevel()) }

// require is feature.Level.Require for a request. A level that is about to be committed, as just after a new broker's start, is worth a retry.
func (c *Coordinator) require(f feature.Feature) error {
	level := c.featureLevel()
	if level < f.Level && feature.Level(c.finalizer.persisted.Load()) >= f.Level {
		return fmt.Errorf("feature level %d is still being committed; try again: %w", f.Level, protocol.CodeBackpressure)
	}
	return level.Require(f)
}

// FeatureLevel returns the feature level of the replayed metadata. Call it before Run; afterwards Stats has the level.
func (c *Coordinator) FeatureLevel() uint16 { return c.meta.FeatureLevel() }

// LevelPersisted reports that every node has persisted a feature level, so that a leader may finalize it. Any goroutine may call it.
func (c *Coordinator) LevelPersisted(level uint16) {
	if c.finalizer.persisted.Swap(uint32(level)) < uint32(level) {
		c.do(func() {}) // every turn calls proposeLevel
	}
}

// proposeLevel finalizes the level that every node has persisted, if it is new. A refused proposal is repeated in a later turn.
func (c *Coordinator) proposeLevel() {
	f := &c.finalizer
	level := uint16(f.persisted.Load())
	if level <= c.meta.FeatureLevel() || f.proposing {
		return
	}
	committed := func() {
		f.proposing = false
		c.logger.Info("feature level finalized", logevent.LevelFinalized.Attr(), "feature_level", level)
	}
	f.proposing = c.propose(&metadata.FeatureLevel{Level: level}, committed, func(error) { f.proposing = false }) == nil
}

// handleFinalize answers a DECLARE with the FINALIZE flag. It keeps no state: the client repeats the request until the level is committed, on this
// leader or on the next.
func (c *Coordinator) handleFinalize(r *Request) {
	if err := c.finalize(); err != nil {
		c.refuseErr(r.Client, r.Req, r.Op, err)
		return
	}
	result := protocol.FinalizeResult{Level: c.meta.FeatureLevel()}
	c.frame = result.AppendOK(c.frame[:0])
	r.Client.Complete(r.Req, c.frame)
	c.flushLater(r.Client)
}

func (c *Coordinator) finalize() error {
	if err := c.writable(); err != nil || c.opts.RaiseLevel == nil {
		return err
	}
	target, err := c.opts.RaiseLevel()
	switch {
	case target <= c.meta.FeatureLevel():
		return nil
	case err != nil:
		return err
	}
	return fmt.Errorf("feature level %d is still being persisted on the nodes; try again: %w", target, protocol.CodeBackpressure)
}
