package coord

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// DefaultRetentionEvery is how often the leader looks for messages that retention doesn't keep.
	DefaultRetentionEvery = 30 * time.Second
	// MinRetention and MaxRetention bound the time for which messages are kept.
	MinRetention = metadata.MinRetentionMs * time.Millisecond
	MaxRetention = metadata.MaxRetentionMs * time.Millisecond
)

// rollShare: a partition that gets a message now and then begins a new file after such a part of the time for which messages are kept, or
// after a third of RetentionEvery if that is longer. Files go as a whole.
const rollShare = 8

// maxTrimmed bounds the partitions of one mutation, which has 10 bytes for each; others follow with the next look.
const maxTrimmed = 8192

// retention removes old messages. The leader has its stores look which files are beyond a topic's limits, and puts on record where the
// partitions begin then; when that is committed every node removes what lies before. So all of them keep the same messages, but for those
// that share a file with later ones.
type retention struct {
	next time.Duration // when to look again
	// asked counts the answers of stores to come, proposed the trims of each topic that are being prepared or not committed.
	asked    int
	proposed map[uint16]int
	// limits are those that were asked with, by topic.
	limits map[uint16]metadata.Retention
	holds  retentionHolds
}

// retentionOf returns for how long a topic keeps its messages: dead letters have a default.
func (c *Coordinator) retentionOf(t *metadata.Topic) metadata.Retention {
	r := t.Settings.Retention
	if r == (metadata.Retention{}) && c.opts.DLQRetention > 0 && isLetterTopic(t.Name) {
		return metadata.Retention{Ms: uint64(c.opts.DLQRetention.Milliseconds()), Unread: true}
	}
	return r
}

// checkRetention refuses settings that a node of the cluster would not understand.
func (c *Coordinator) checkRetention(s *metadata.TopicSettings) error {
	if s == nil || s.Retention == (metadata.Retention{}) || c.opts.KnowRetention() {
		return nil
	}
	return fmt.Errorf("a node of the cluster has an older version without retention, or has not been seen since this node started: "+
		"upgrade all nodes first, or try again in a few minutes: %w", protocol.CodeMetadataReadOnly)
}

// retain looks for what can go, if it is time, and returns when it will be next (false: nothing is limited).
func (c *Coordinator) retain() (next time.Duration, due bool) {
	r := &c.retention
	if c.meta.Limited() == 0 && c.meta.TopicByName(delivery.TimerTopic) == nil {
		c.publishHolds()
		return 0, false
	}
	if c.writable() != nil {
		return 0, false
	}
	if !c.opts.KnowRetention() {
		return c.now + c.opts.RetentionEvery, true
	}
	if c.now >= r.next {
		r.next = c.now + c.opts.RetentionEvery
		if r.asked == 0 {
			for _, t := range c.meta.Topics() {
				if limits := c.retentionOf(t); limits.Limited() && t.Settings.Deletes() &&
					r.proposed[t.ID] == 0 && !c.topics.deleting[t.ID] {
					c.expire(t, limits)
				}
			}
			c.trimTimerStore()
			if r.asked == 0 {
				c.publishHolds()
			}
		}
	}
	return r.next, true
}

// expire asks the stores what is beyond a topic's limits.
func (c *Coordinator) expire(t *metadata.Topic, limits metadata.Retention) {
	needed := c.paused().Needed(t, limits.Unread)
	if needed == nil {
		return
	}
	c.retention.limits[t.ID] = limits
	now := c.opts.Ages.Ms(time.Duration(limits.Ms) * time.Millisecond)
	ask := wal.Expiry{Topic: t.ID, Bytes: int64(limits.Bytes), Needed: needed, NowMs: now, KeepDelayed: !limits.Unread, Done: c.expired}
	if limits.Ms > 0 && limits.Ms < now {
		ask.BeforeMs = now - limits.Ms
		ask.RollMs = now - min(max(limits.Ms/rollShare, uint64(c.opts.RetentionEvery.Milliseconds()/3)), now)
	}
	if c.paused().TimersEnabled() {
		ask.CopyAfterMs = uint64(max(c.opts.RetentionEvery.Milliseconds(), 1))
	}
	c.paused().ExpireParcels(t, &ask)
	for journal := range c.journals {
		e := ask
		c.retention.asked++
		c.store.Expire(journal, &e)
	}
}

// trimTimerStore removes the parcels of delayed messages that are not needed any more.
func (c *Coordinator) trimTimerStore() {
	if t := c.meta.TopicByName(delivery.TimerTopic); t != nil && c.retention.proposed[t.ID] == 0 {
		c.proposeTrim(t, c.paused().TidyParcels())
	}
}

// expired brings a store's answer back, on any goroutine.
func (c *Coordinator) expired(e *wal.Expiry) { c.post(event{kind: evExpired, expiry: e}) }

// trim proposes that partitions begin with later messages, as a store has found.
func (c *Coordinator) trim(e *wal.Expiry) {
	r := &c.retention
	r.asked--
	t, limits := c.meta.Topic(e.Topic), r.limits[e.Topic]
	c.noteHolds(e)
	if r.asked == 0 {
		clear(r.limits)
		c.publishHolds()
	}
	switch {
	case len(e.Found) == 0 || !c.mayTrim(t, limits):
	case c.definitions.follows(t):
		c.definitions.trims.hold(t, e, limits)
	default:
		c.startTrim(t, e, limits)
	}
}

// startTrim sets aside the delayed messages in what a store has found under limits, and then proposes the trim.
func (c *Coordinator) startTrim(t *metadata.Topic, e *wal.Expiry, limits metadata.Retention) {
	r := &c.retention
	if !c.mayTrim(t, limits) {
		return
	}
	if e.KeepDelayed && e.CopyAfterMs == 0 && c.paused().TimersEnabled() {
		return // the feature level was raised meanwhile, and with it what Needed means
	}
	id, incarnation := t.ID, c.Incarnation(t.ID)
	r.proposed[id]++
	c.paused().KeepDelayed(e, func(found []wal.Beginning) {
		c.do(func() {
			r.settle(id)
			if t := c.meta.Topic(id); c.Incarnation(id) == incarnation && c.mayTrim(t, limits) {
				c.proposeTrim(t, c.unneeded(t, limits, found))
			}
		})
	})
}

// mayTrim reports whether what was found under limits still applies to t, which may be nil.
func (c *Coordinator) mayTrim(t *metadata.Topic, limits metadata.Retention) bool {
	if t == nil || c.standby || c.deposed || c.topics.deleting[t.ID] || !c.opts.KnowRetention() {
		return false
	}
	_, changing := c.topics.waiting[t.Name]
	return !changing && limits.Limited() && c.retentionOf(t) == limits && t.Settings.Deletes()
}

// unneeded returns those of found that take nothing from a group. One may have gone back meanwhile, or be new.
func (c *Coordinator) unneeded(t *metadata.Topic, limits metadata.Retention, found []wal.Beginning) []wal.Beginning {
	needed := c.paused().Needed(t, limits.Unread)
	return slices.DeleteFunc(found, func(b wal.Beginning) bool {
		return needed == nil || needed[b.Partition] != 0 && b.First > needed[b.Partition]
	})
}

// settle ends one of the trims of a topic.
func (r *retention) settle(topic uint16) {
	if r.proposed[topic]--; r.proposed[topic] == 0 {
		delete(r.proposed, topic)
	}
}

// proposeTrim proposes those of found that move a partition's beginning.
func (c *Coordinator) proposeTrim(t *metadata.Topic, found []wal.Beginning) {
	r, m := &c.retention, &metadata.TopicTrimmed{Topic: t.ID}
	for _, b := range found {
		if uint64(b.First) > max(t.First(b.Partition), 1) {
			m.Parts = append(m.Parts, metadata.TrimmedPart{Partition: b.Partition, First: uint64(b.First)})
		}
	}
	if len(m.Parts) == 0 {
		return
	}
	slices.SortFunc(m.Parts, func(a, b metadata.TrimmedPart) int { return int(a.Partition) - int(b.Partition) })
	m.Parts = m.Parts[:min(len(m.Parts), maxTrimmed)]
	if c.propose(m, func() { r.settle(m.Topic); c.trimmed(m) }, func(error) { r.settle(m.Topic) }) != nil {
		return
	}
	r.proposed[t.ID]++
	for _, p := range m.Parts { // new groups begin behind what goes
		c.paused().Goes(t.ID, p.Partition, wal.Sequence(p.First))
	}
}

// trimmed carries out a trim that is committed.
func (c *Coordinator) trimmed(m *metadata.TopicTrimmed) {
	t := c.meta.Topic(m.Topic)
	if t == nil {
		return
	}
	c.logger.Debug("retention removed messages", logevent.RetentionRemoved.Attr(), "topic", t.Name, "partitions", len(m.Parts))
	for _, p := range m.Parts {
		if !c.journalAgrees(m.Topic, p.Partition) {
			continue
		}
		c.paused().Begins(m.Topic, p.Partition, wal.Sequence(p.First))
		if !c.standby {
			c.paused().Expire(m.Topic, p.Partition)
		}
		c.store.Trim(m.Topic, p.Partition, wal.Sequence(p.First))
	}
}

// trimAll tells the stores with what partitions begin: they may have been stopped before all of it was gone.
func (c *Coordinator) trimAll() {
	c.eachTrimmed(func(t *metadata.Topic, partition uint16) {
		c.paused().Begins(t.ID, partition, wal.Sequence(t.First(partition)))
		c.store.Trim(t.ID, partition, wal.Sequence(t.First(partition)))
	})
}

// eachTrimmed calls do for every partition that doesn't begin with its first message any more.
func (c *Coordinator) eachTrimmed(do func(t *metadata.Topic, partition uint16)) {
	if c.quarantined != "" {
		return
	}
	for _, t := range c.meta.Topics() {
		if !t.Trimmed() {
			continue
		}
		for i := range t.Partitions {
			if t.First(i) > 1 && c.journalAgrees(t.ID, i) {
				do(t, i)
			}
		}
	}
}

// EachTrimmed calls do for every partition that begins with another message than its first, behind the last replay.
func (c *Coordinator) EachTrimmed(do func(topic, partition uint16, first wal.Sequence)) {
	c.eachTrimmed(func(t *metadata.Topic, partition uint16) { do(t.ID, partition, wal.Sequence(t.First(partition))) })
}

// Beginning says with which message a partition begins. Where the topic's id was reused, it is preceded by an entry with
// protocol.AnyPartition whose First is the incarnation.
type Beginning struct {
	Topic, Partition uint16
	First            wal.Sequence
}

// Beginnings has do called with those of the partitions that don't begin with their first message, as far as that is committed. do gets the list for
// good, and runs on the coordinator's goroutine.
func (c *Coordinator) Beginnings(do func([]Beginning)) {
	c.post(event{kind: evBeginnings, withBeginnings: do})
}

func (c *Coordinator) beginnings() (list []Beginning) {
	if c.standby || c.deposed {
		return nil
	}
	c.eachTrimmed(func(t *metadata.Topic, partition uint16) {
		if inc := c.Incarnation(t.ID); inc != 0 {
			list = append(list, Beginning{t.ID, protocol.AnyPartition, wal.Sequence(inc)})
		}
		list = append(list, Beginning{t.ID, partition, wal.Sequence(t.First(partition))})
	})
	return list
}

// Relieve has a follower remove what the leader says is trimmed, before the log says so here: that may come behind messages which there is no
// room for. The list, of Beginnings, is handed over.
func (c *Coordinator) Relieve(list []Beginning) {
	c.post(event{kind: evRelieve, beginnings: list})
}

func (c *Coordinator) relieve(list []Beginning) {
	if !c.standby || c.quarantined != "" {
		return
	}
	for i, b := range list {
		inc := uint64(0)
		if i > 0 && list[i-1].Partition == protocol.AnyPartition {
			inc = uint64(list[i-1].First)
		}
		if t := c.meta.Topic(b.Topic); t != nil && b.Partition < t.Partitions && inc == c.Incarnation(b.Topic) {
			c.store.Trim(b.Topic, b.Partition, b.First)
		}
	}
}
