package coord

import (
	"fmt"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// featureGate checks requests against the finalized feature level. It also finalizes a new level once every node has
// persisted it.
type featureGate struct {
	opts       *Options
	nodeStatus *nodeStatus
	meta       *metadata.State
	metaLog    *metaLog

	persistedLevel   atomic.Uint32 // the level that every node has persisted
	proposalInFlight bool
	barrier          levelBarrier
}

// FeatureLevel returns the feature level of the replayed metadata. Call it only before Run. Afterwards, get the level
// from Stats.
func (c *Coordinator) FeatureLevel() uint16 { return c.meta.FeatureLevel() }

// LevelPersisted tells the coordinator that every node has persisted a feature level, so that a leader may finalize it.
// Any goroutine may call it.
func (c *Coordinator) LevelPersisted(level uint16) {
	if c.features.persistedLevel.Swap(uint32(level)) < uint32(level) {
		c.mailbox.postFunc(func() {}) // causes a turn, in which a leader calls proposePersistedLevel
	}
}

// finalizedLevel returns the finalized feature level. Nothing that needs a higher level may be proposed.
func (f *featureGate) finalizedLevel() feature.Level { return feature.Level(f.meta.FeatureLevel()) }

// require returns an error unless the finalized level includes a feature. The error is retriable if that level is about
// to be committed.
func (f *featureGate) require(need feature.Feature) error {
	if f.finalizedLevel() < need.Level && feature.Level(f.persistedLevel.Load()) >= need.Level {
		return fmt.Errorf("feature level %d is still being committed; try again: %w",
			need.Level, protocol.CodeBackpressure)
	}
	return f.finalizedLevel().Require(need)
}

// checkTopicSettings returns an error if s uses a feature that the finalized feature level lacks. s may be nil.
func (f *featureGate) checkTopicSettings(s *metadata.TopicSettings) error {
	if s != nil && s.KeyHash != protocol.KeyHashFNV1a {
		return f.require(feature.KeyHash)
	}
	return nil
}

// becomeLeader proposes the first feature level of a new leader, and closes the barrier if the data is below
// feature.Oldest. Quarantined metadata has no known level, and refuses every write anyway.
func (f *featureGate) becomeLeader() {
	f.proposePersistedLevel()
	if f.finalizedLevel() < feature.Oldest && f.nodeStatus.checkReadable() == nil {
		f.barrier.close(f.proposalInFlight)
	}
}

// proposePersistedLevel proposes to finalize the feature level that all nodes have persisted, if that is higher than
// the current one. It proposes at least feature.Oldest, which a node persists before it leads or follows. A refused
// proposal is repeated in a later turn.
func (f *featureGate) proposePersistedLevel() {
	level := max(uint16(f.persistedLevel.Load()), uint16(feature.Oldest))
	if level <= f.meta.FeatureLevel() || f.proposalInFlight {
		return
	}
	f.proposalInFlight = f.metaLog.propose(&metadata.FeatureLevel{Level: level}, func(err error) {
		f.proposalInFlight = false
		if err != nil {
			f.barrier.stopWaiting()
			return
		}
		f.opts.Logger.Info("feature level finalized", logevent.LevelFinalized.Attr(), "feature_level", level)
		f.barrier.open()
	}) == nil
}

// raiseToNewestLevel starts to raise the feature level to the newest supported one. It returns nil if that level is
// committed, and a retriable error while the change is in progress. It keeps no state, because the client repeats its
// request until it succeeds, on this leader or the next.
func (f *featureGate) raiseToNewestLevel() error {
	if err := f.nodeStatus.checkWritable(); err != nil || f.opts.RaiseLevel == nil {
		return err
	}
	target, err := f.opts.RaiseLevel()
	switch {
	case target <= f.meta.FeatureLevel():
		return nil
	case err != nil:
		return err
	}
	return fmt.Errorf("feature level %d is still being persisted on the nodes; try again: %w",
		target, protocol.CodeBackpressure)
}

// previewFinalize runs the checks of raiseToNewestLevel, and changes nothing.
func (f *featureGate) previewFinalize() (protocol.FinalizePreview, error) {
	result := protocol.FinalizePreview{Level: f.meta.FeatureLevel(), Target: f.meta.FeatureLevel()}
	if err := f.nodeStatus.checkWritable(); err != nil || f.opts.CheckLevel == nil {
		return result, err
	}
	target, err := f.opts.CheckLevel()
	if target <= result.Level {
		return result, nil
	}
	result.Target = target
	return result, err
}
