package coord

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// proposeTrim proposes those of found that move a partition's beginning.
func (r *retention) proposeTrim(t *metadata.Topic, found []wal.Beginning) {
	var parts []metadata.TrimmedPart
	for _, b := range found {
		if uint64(b.First) > max(t.First(b.Partition), 1) {
			parts = append(parts, metadata.TrimmedPart{Partition: b.Partition, First: uint64(b.First)})
		}
	}
	if len(parts) == 0 {
		return
	}
	slices.SortFunc(parts, func(a, b metadata.TrimmedPart) int { return int(a.Partition) - int(b.Partition) })
	m := &metadata.TopicTrimmed{Topic: t.ID, Parts: parts[:min(len(parts), maxTrimmed)]}
	err := r.log.propose(m, func(err error) {
		if r.endTrim(m.Topic); err == nil {
			r.applyTrim(m)
		}
	})
	if err == nil {
		r.trimming[t.ID]++
		r.announceTrim(m)
	}
}

// whenNotTrimming calls f, now or in a later turn, when no trim of a topic is being prepared or committed. The caller
// holds the topic's change, so there is one caller at a time, and no new trim begins.
func (r *retention) whenNotTrimming(topic uint16, f func()) {
	if r.trimming[topic] == 0 {
		f()
		return
	}
	if r.afterTrims == nil {
		r.afterTrims = map[uint16]func(){}
	}
	r.afterTrims[topic] = f
}

// purge commits the trims of a purge, maxTrimmed partitions at a time.
func (r *retention) purge(topic uint16, parts []metadata.TrimmedPart, done func(error)) {
	if len(parts) == 0 {
		done(nil)
		return
	}
	m := &metadata.TopicTrimmed{Topic: topic, Parts: parts[:min(len(parts), maxTrimmed)]}
	err := r.log.propose(m, func(err error) {
		if err != nil {
			done(err)
			return
		}
		r.applyTrim(m)
		r.do(func() { r.purge(topic, parts[len(m.Parts):], done) })
	})
	if err != nil {
		done(err)
		return
	}
	r.announceTrim(m)
}

// announceTrim makes new groups start after the messages that a proposed trim will remove.
func (r *retention) announceTrim(m *metadata.TopicTrimmed) {
	for _, p := range m.Parts {
		r.loops.paused().Goes(m.Topic, p.Partition, wal.Sequence(p.First))
	}
}

// applyTrim carries out a committed trim, on a leader or a follower.
func (r *retention) applyTrim(m *metadata.TopicTrimmed) {
	t := r.meta.Topic(m.Topic)
	if t == nil {
		return
	}
	r.opts.Logger.Debug("retention removed messages", logevent.RetentionRemoved.Attr(),
		"topic", t.Name, "partitions", len(m.Parts))
	for _, p := range m.Parts {
		if !r.ids.journalAgrees(m.Topic, p.Partition) {
			continue
		}
		r.loops.paused().Begins(m.Topic, p.Partition, wal.Sequence(p.First))
		if !r.status.standby {
			r.loops.paused().Expire(m.Topic, p.Partition)
		}
		r.store.Trim(m.Topic, p.Partition, wal.Sequence(p.First))
	}
}

// reapplyTrims repeats every committed trim, because a store may have stopped before it had removed everything.
func (r *retention) reapplyTrims() {
	r.eachTrimmed(func(topic, partition uint16, first wal.Sequence) {
		r.loops.paused().Begins(topic, partition, first)
		r.store.Trim(topic, partition, first)
	})
}

// EachTrimmed calls do, after the last replay, for every partition that no longer begins with its first message.
func (c *Coordinator) EachTrimmed(do func(topic, partition uint16, first wal.Sequence)) {
	c.retention.eachTrimmed(do)
}

func (r *retention) eachTrimmed(do func(topic, partition uint16, first wal.Sequence)) {
	if r.status.quarantined != "" {
		return
	}
	for _, t := range r.meta.Topics() {
		if !t.Trimmed() {
			continue
		}
		for i := range t.Partitions {
			if t.First(i) > 1 && r.ids.journalAgrees(t.ID, i) {
				do(t.ID, i, wal.Sequence(t.First(i)))
			}
		}
	}
}

// Beginning names the first message of a partition. If the topic's id was reused, it is preceded by an entry with
// protocol.AnyPartition whose First is the incarnation.
type Beginning struct {
	Topic, Partition uint16
	First            wal.Sequence
}

// Beginnings calls do, on the coordinator's goroutine, with the committed beginnings of all trimmed partitions. do may
// keep the list.
func (c *Coordinator) Beginnings(do func([]Beginning)) {
	c.mailbox.do(func() { do(c.retention.beginnings()) })
}

func (r *retention) beginnings() (list []Beginning) {
	if !r.status.isLeader() {
		return nil
	}
	r.eachTrimmed(func(topic, partition uint16, first wal.Sequence) {
		if inc := r.ids.incarnation(topic); inc != 0 {
			list = append(list, Beginning{topic, protocol.AnyPartition, wal.Sequence(inc)})
		}
		list = append(list, Beginning{topic, partition, first})
	})
	return list
}

// Relieve has a follower apply the leader's Beginnings before the trims arrive in its log, where they may come after
// messages for which there is no free space. The list is handed over.
func (c *Coordinator) Relieve(list []Beginning) { c.mailbox.do(func() { c.retention.relieve(list) }) }

func (r *retention) relieve(list []Beginning) {
	if !r.status.standby || r.status.quarantined != "" {
		return
	}
	for i, b := range list {
		inc := uint64(0)
		if i > 0 && list[i-1].Partition == protocol.AnyPartition {
			inc = uint64(list[i-1].First)
		}
		if t := r.meta.Topic(b.Topic); t != nil && b.Partition < t.Partitions && inc == r.ids.incarnation(b.Topic) {
			r.store.Trim(b.Topic, b.Partition, b.First)
		}
	}
}
