package coord

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/compact"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// compactionChecks is how many checks of compaction there are for each of retention.
const compactionChecks = 3

// CompactionStats describes a compacted topic. Only the leader has the numbers.
type CompactionStats struct {
	// Active is false once the setting has been turned off.
	Active bool
	Times  metadata.CompactionTimes
	// Survivors and SurvivorBytes measure what passes have kept. UncompactedBytes estimates the rest of the topic.
	Survivors, SurvivorBytes, UncompactedBytes uint64
	// Passes and Discarded, a number of messages, count since this node began to lead.
	Passes, Discarded uint64
	// Stall is the zero value if compaction keeps up.
	Stall CompactionStall
}

// CompactionStall says that a topic's compaction is lagging, has failed or is at its limit.
type CompactionStall struct {
	Topic string
	// Partitions counts those affected. Reason and Group are of the first.
	Partitions int
	// Reason names no topic and no group. Group is set if that consumer group has unfinished messages.
	Reason, Group string
}

// compaction starts the passes of compacted topics on the delivery loops, and commits their trims. See package compact.
type compaction struct {
	opts      *Options
	status    *status
	meta      *metadata.State
	topics    *port.Topics
	loops     *pauser
	changes   *topicChanges
	features  *features
	retention *retention
	do        func(func())                                                             // runs a function on the coordinator's goroutine
	ensure    func(name string, partitions uint16, done func(topic uint16, err error)) // creates a system topic
	journals  int

	next time.Duration // when the next check is due
	// idle is the registry in which the last check found nothing to do.
	idle     *port.Registry
	creating bool
	// stalls is the result of the last check, by topic id. all has the same for other goroutines.
	stalls map[uint16]CompactionStall
	all    atomic.Pointer[[]CompactionStall]
	// inert has the topics whose cleanup.policy has been logged as having no effect.
	inert map[string]bool
	quick quickTidy
}

// CompactionStalls returns the topics whose compaction was stalled at the last check. Only the leader knows them. Any
// goroutine may call it; the result is read-only.
func (c *Coordinator) CompactionStalls() []CompactionStall {
	if all := c.compaction.all.Load(); all != nil && !c.stopping.Load() {
		return *all
	}
	return nil
}

func (c *compaction) interval() time.Duration {
	return max(c.opts.RetentionEvery/compactionChecks, time.Millisecond)
}

// checkSettings returns why a topic may not get the settings s, or nil. t is nil if the topic is new.
func (c *compaction) checkSettings(d *declaration, t *metadata.Topic, s *metadata.TopicSettings) error {
	if !s.Compacted() || t != nil && t.Settings.Compacted() {
		return nil
	}
	switch err := c.features.require(feature.Compaction); {
	case err != nil:
		return err
	case d.route != nil || c.meta.Routes().Find(d.name) != nil:
		return metadata.ErrCompactedShare
	case isDeadLetterTopic(d.name):
		return fmt.Errorf("a dead-letter topic cannot be compacted: %w", protocol.CodeInvalidTopic)
	case t == nil:
		return nil
	case c.retention.trimming[t.ID] > 0:
		return fmt.Errorf("retention is removing messages of topic %.64q: try again: %w", t.Name, protocol.CodeBackpressure)
	}
	return c.loops.paused().Compaction().CheckDelays(t)
}

// tick runs a check if one is due, and returns when the next one will be.
func (c *compaction) tick() (next time.Duration, due bool) {
	next, due = c.tickChecks()
	if at, tidying := c.quick.tick(c.status.now, c.tidyQuarantined); tidying && (!due || at < next) {
		return at, true
	}
	return next, due
}

// tidyQuarantined moves the intact parcels out of the quarantined hidden topics and trims those. It reports whether
// there is a hidden topic at all.
func (c *compaction) tidyQuarantined() (exists bool) {
	for _, name := range []string{compact.Topic, delivery.TimerTopic} {
		t := c.meta.TopicByName(name)
		if t == nil {
			continue
		}
		exists = true // its store may be about to contain a quarantine
		switch {
		case !c.loops.service.Contained(t.ID) || c.retention.trimming[t.ID] > 0 || c.status.writable() != nil:
		case name == compact.Topic:
			loops := c.loops.paused().Compaction()
			loops.UseTopic(t.ID)
			loops.Forget()
			c.retention.proposeTrim(t, loops.Tidy())
		default:
			c.retention.proposeTrim(t, c.loops.paused().ReclaimParcels())
		}
	}
	return exists
}

func (c *compaction) tickChecks() (next time.Duration, due bool) {
	if c.idle == c.topics.Registry() || c.features.level() < feature.Compaction.Level || c.status.writable() != nil {
		return 0, false
	}
	if now := c.status.now; now >= c.next {
		c.next = now + c.interval()
		c.check()
	}
	return c.next, c.idle != c.topics.Registry()
}

func (c *compaction) check() {
	var compacted []*metadata.Topic
	for _, t := range c.meta.Topics() {
		if t.Settings.Compacted() {
			compacted = append(compacted, t)
		} else if t.Settings.PolicyCompacts() {
			c.logInert(t)
		}
	}
	store := c.meta.TopicByName(compact.Topic)
	switch {
	case store != nil:
	case len(compacted) == 0:
		c.idle = c.topics.Registry()
		c.publish(nil)
		return
	default:
		c.createStore(compacted)
		return
	}
	loops := c.loops.paused().Compaction()
	loops.UseTopic(store.ID)
	loops.Forget()
	stalls := map[uint16]CompactionStall{}
	for _, t := range compacted {
		if stall := c.checkTopic(t, loops.Partitions(t.ID)); stall.Partitions > 0 {
			stalls[t.ID] = stall
		}
	}
	c.publish(stalls)
	if c.retention.trimming[store.ID] == 0 {
		c.retention.proposeTrim(store, loops.Tidy())
	}
}

func (c *compaction) createStore(waiting []*metadata.Topic) {
	if c.creating {
		return
	}
	c.creating = true
	c.ensure(compact.Topic, uint16(c.journals), func(_ uint16, err error) {
		c.creating = false
		if err == nil {
			c.next = 0
			return
		}
		stalls := map[uint16]CompactionStall{}
		for _, t := range waiting {
			reason := "its store cannot be created: " + err.Error()
			stalls[t.ID] = CompactionStall{Topic: t.Name, Partitions: int(t.Partitions), Reason: reason}
		}
		c.publish(stalls)
	})
}

// checkTopic starts the passes that are due, unless the topic is being changed, purged or trimmed.
func (c *compaction) checkTopic(t *metadata.Topic, parts []*compact.Partition) CompactionStall {
	stall, policy := CompactionStall{Topic: t.Name}, c.policyOf(t)
	undisturbed := c.retention.trimming[t.ID] == 0 && !c.changes.byName.busy(t.Name)
	for i, p := range parts {
		var s compact.Stall
		if t.Settings.Compaction == metadata.Compacting {
			if undisturbed {
				p.Check(policy, func() { c.do(func() { c.trim(t, uint16(i), p) }) })
			}
			s = p.Stall()
		} else {
			p.Stop()
		}
		if damage := p.Damage(); damage.Cause != 0 {
			s = damage
		}
		if s.Cause != 0 {
			stall.Partitions++
			if stall.Partitions == 1 {
				stall.Reason, stall.Group = c.explain(s)
			}
		}
	}
	return stall
}

// policyOf keeps the messages of the last interval, so that consumers which keep up get every one.
func (c *compaction) policyOf(t *metadata.Topic) compact.Policy {
	times := t.Settings.CompactionTimes()
	ago := func(ms uint64) uint64 {
		now := c.opts.AgingMs(time.Duration(ms) * time.Millisecond)
		return now - min(ms, now)
	}
	return compact.Policy{
		NowMs: c.opts.WallMs(), HorizonMs: ago(max(times.MinLagMs, uint64(c.interval().Milliseconds()))),
		OverdueMs: ago(times.MaxLagMs), Strict: times.MaxLagMs < metadata.MaxCompactionLagMs,
		TombstonesMs: ago(times.TombstoneMs), SegmentBytes: uint64(c.opts.SegmentBytes), Interval: c.interval(),
		Sparse: feature.Level(c.meta.FeatureLevel()) >= feature.SparseBatches.Level,
	}
}

func (c *compaction) explain(s compact.Stall) (reason, group string) {
	switch s.Cause {
	case compact.Group:
		if g := c.meta.Group(s.Group); g != nil {
			group = g.Name
		}
		return "a consumer group has not finished its messages", group
	case compact.Transaction:
		return "a transaction is open", ""
	case compact.Delay:
		return "a delayed message is not due", ""
	case compact.Clock:
		return "its messages have timestamps in the future", ""
	case compact.Failed:
		return s.Err.Error(), ""
	case compact.Slow:
	}
	return "messages arrive faster than they are compacted", ""
}

// trim commits the trim that ends a pass. Unlike retention's it is not announced, since groups may start before it.
func (c *compaction) trim(t *metadata.Topic, partition uint16, p *compact.Partition) {
	c.loops.paused()
	first := p.Propose()
	if first == 0 {
		return
	}
	if c.changes.deleting[t.ID] {
		p.Proposed(nil)
		return
	}
	c.retention.trimming[t.ID]++
	c.retention.trims.commit(t, []trim.Move{{Partition: partition, First: first}}, func(err error) {
		c.loops.paused()
		p.Proposed(err)
		c.retention.endTrim(t.ID)
	})
}

// publish replaces the stalls, and logs those that are new.
func (c *compaction) publish(stalls map[uint16]CompactionStall) {
	if len(stalls) == 0 && len(c.stalls) == 0 {
		return
	}
	var all []CompactionStall
	for _, t := range c.meta.Topics() {
		s, stalled := stalls[t.ID]
		if !stalled {
			continue
		}
		if all = append(all, s); c.stalls[t.ID].Reason != s.Reason {
			c.opts.Logger.Warn("compaction is stalled, so the topic keeps growing", logevent.CompactionStalled.Attr(),
				"topic", s.Topic, "partitions", s.Partitions, "reason", s.Reason, "group", s.Group)
		}
	}
	c.stalls = stalls
	c.all.Store(&all)
}

func (c *compaction) logInert(t *metadata.Topic) {
	if !c.inert[t.Name] {
		c.inert[t.Name] = true
		c.opts.Logger.Warn("the topic's cleanup.policy has no effect; to compact it, run mortarmq topics update --compact",
			logevent.CompactionInert.Attr(), "topic", t.Name)
	}
}

// statsOf returns nil unless the topic is compacted. parts is the sum of its partitions.
func (c *compaction) statsOf(t *metadata.Topic, parts compact.Stats) *CompactionStats {
	if !t.Settings.Compacted() {
		return nil
	}
	return &CompactionStats{
		Active: t.Settings.Compaction == metadata.Compacting, Times: t.Settings.CompactionTimes(),
		Survivors: parts.Survivors, SurvivorBytes: parts.SurvivorBytes, UncompactedBytes: parts.UncompactedBytes,
		Passes: parts.Passes, Discarded: parts.Discarded, Stall: c.stalls[t.ID],
	}
}
