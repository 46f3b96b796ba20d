package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// A topic or group has at most one change in flight, and later requests wait for its commit. The functions here run after that wait, so a
// merge always starts from the newest settings and concurrent updates cannot overwrite each other.

// changedTopicSettings returns the settings that t has after the UPDATE d.
func (c *Coordinator) changedTopicSettings(d *declaration, t *metadata.Topic) (metadata.TopicSettings, error) {
	if d.flags&protocol.DeclareFlagMerge == 0 {
		return d.settings.Inherit(t.Settings, d.patch), nil
	}
	if !d.patch.NamesRetention() {
		return t.Settings.Merge(d.patch)
	}
	// A dead-letter topic's default retention applies only as a whole. The parts that are not named must be stored to stay in force.
	base := t.Settings
	base.Retention = c.retentionOf(t)
	s, err := base.Merge(d.patch)
	if err == nil && !s.Retention.Limited() && c.opts.DLQRetention > 0 && isLetterTopic(t.Name) {
		err = fmt.Errorf("without a limit of its own, dead-letter topic %.64q would delete messages after the broker's default of %v: "+
			"give it a long retention_ms, or restore the default with \"mortarmq topics set\": %w", t.Name, c.opts.DLQRetention, protocol.CodeInvalidTopic)
	}
	return s, err
}

// changedGroupSettings returns the settings that g has after the UPDATE d.
func changedGroupSettings(d *declaration, g *metadata.Group) (metadata.GroupSettings, error) {
	w := &d.group.wish
	if d.flags&protocol.DeclareFlagMerge != 0 {
		return g.Settings.Merge(w.named)
	}
	return w.settings.Inherit(&g.Settings, w.named), nil
}

// parseSettings reads the complete settings of a SUB or DECLARE.
func (w *groupWish) parseSettings(b []byte) error {
	s, err := metadata.ParseGroupSettings(b)
	if err != nil {
		return err
	}
	if w.named, err = metadata.ParseGroupPatch(b); err != nil {
		return err
	}
	s.Broadcast, s.Shared = s.Broadcast || w.broadcast, s.Shared || w.shared
	w.settings, w.broadcast = &s, s.Broadcast
	return s.Validate()
}

// checkSameGroup checks the settings of w, if it has any, against those of an existing group.
func (c *Coordinator) checkSameGroup(w *groupWish, g *metadata.Group) error {
	if w.settings == nil {
		return nil
	}
	if err := c.checkGroupFeatures(w.settings); err != nil {
		return err
	}
	s := w.settings.Inherit(&g.Settings, w.named)
	return g.CheckSameGroup(&s)
}

// checkTopicFeatures is checkGroupFeatures for a topic.
func (c *Coordinator) checkTopicFeatures(s *metadata.TopicSettings) error {
	if s != nil && (s.MaxKeyBytes != 0 || s.Kafka != "") {
		return c.require(feature.Kafka)
	}
	if s != nil && s.Index {
		return c.require(feature.KeyIndex)
	}
	return nil
}

// checkGroupFeatures refuses settings that a binary of the current feature level could not read.
func (c *Coordinator) checkGroupFeatures(s *metadata.GroupSettings) error {
	for _, need := range []struct {
		used    bool
		feature feature.Feature
	}{
		{s.Handover != 0, feature.GroupHandover},
		{s.IdleExpiry != 0, feature.GroupIdleExpiry},
		{s.Shared || s.MaxMembers != 0, feature.SharedGroups},
		{len(s.Tags) > 0, feature.TagFilters},
		{s.Paused, feature.GroupPause},
	} {
		if !need.used {
			continue
		}
		if err := c.require(need.feature); err != nil {
			return err
		}
	}
	return nil
}

// describe answers a DECLARE that asks for the settings of t, or of one of its groups.
func (c *Coordinator) describe(d *declaration, t *metadata.Topic, settings []byte) {
	p, waits := c.refs[d.ref]
	if !waits {
		return
	}
	delete(c.refs, d.ref)
	result := protocol.DescribeResult{
		DeclareResult: protocol.DeclareResult{TopicID: t.ID, Partitions: t.Partitions, Existed: true}, Settings: settings,
	}
	c.frame = result.AppendOK(c.frame[:0])
	p.client.Complete(p.req, c.frame)
	c.flushLater(p.client)
}
