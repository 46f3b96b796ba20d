package kafkaimport

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// defaultDeleteRetentionMs is how long both sides keep tombstones by default.
const defaultDeleteRetentionMs = 24 * 60 * 60 * 1000

type revertRow struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Messages  int64  `json:"messages"`
	// SameOffsets is false if some message has another offset in Kafka than in MortarMQ, or the ends differ.
	SameOffsets bool `json:"same_offsets"`
}

// reverter appends what was published since the switch to Kafka, and moves the groups there. It checks all partitions
// before it appends to any.
type reverter struct {
	*move
	path       string
	watch      time.Duration
	acceptLoss bool

	messages atomic.Int64
	tails    []*tail
}

// tail is the part of a partition after the switch.
type tail struct {
	partition
	// switched is the end at the switch. It is 0 for a partition that was created later.
	switched     int64
	switchedAt   time.Time
	ours, theirs extent
	// resume is the offset in MortarMQ from which Kafka lacks the messages.
	resume int64
	// translated maps the groups' offsets in MortarMQ to those in Kafka.
	translated map[int64]int64
	row        revertRow
}

func (r *reverter) String() string { return fmt.Sprintf("%d messages appended", r.messages.Load()) }

func (r *reverter) run(ctx context.Context) error {
	var topics []*topic
	err := r.retry.do(ctx, func() (err error) {
		topics, err = r.plan(ctx)
		return err
	})
	if err != nil {
		return err
	}
	parts := partitionsOf(topics...)
	ours, err := awaitStandstill(ctx, r.mortar, r.retry, parts, r.watch)
	if err != nil {
		return err
	}
	if err := r.retry.do(ctx, func() error { return r.createTopics(ctx, topics) }); err != nil {
		return err
	}
	theirs, err := awaitStandstill(ctx, r.kafka, r.retry, parts, 0)
	if err != nil {
		return err
	}
	for _, t := range r.tails {
		t.ours, t.theirs, t.translated = ours.extents[t.partition], theirs.extents[t.partition], map[int64]int64{}
		for _, g := range ours.groups {
			if at, ok := g.positions[t.partition]; ok {
				t.translated[at.offset] = at.offset
			}
		}
	}
	for _, step := range []func(context.Context, *tail) error{r.scan, r.checkLoss, r.appendTail} {
		if err := r.eachTail(ctx, step); err != nil {
			return err
		}
	}
	groups := ours.groups
	if err := ours.check(ctx); err != nil {
		return err
	}
	return r.moveGroups(ctx, groups)
}

func (r *reverter) eachTail(ctx context.Context, step func(context.Context, *tail) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallel)
	for _, t := range r.tails {
		group.Go(func() error { return step(ctx, t) })
	}
	return group.Wait()
}

// plan fills in r.tails, and returns the topics of MortarMQ that go back: those in the file, and those that --topic
// names and that were not imported.
func (r *reverter) plan(ctx context.Context) (topics []*topic, err error) {
	kafka, err := r.kafka.layout(ctx)
	if err != nil {
		return nil, err
	}
	file, err := loadSwitchFile(r.path, kafka.clusterID)
	if err != nil {
		return nil, err
	}
	mortar, err := r.mortar.layout(ctx)
	if err != nil {
		return nil, err
	}
	selected, err := r.of(r.mortar.name, mortar)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(file.Topics)) {
		if !r.selects(name) {
			r.noteOnce("warning: topic %s is in %s, but is not selected; its messages since the switch stay behind",
				name, r.path)
		} else if mortar.topics[name] == nil {
			return nil, exit.Refusedf("topic %s is in %s, but has been deleted in MortarMQ or is not one that "+
				"your grants cover, so its messages since the switch cannot go back; leave it out with --exclude",
				name, r.path)
		}
	}
	statuses, err := r.mortar.statuses(ctx, mortar.controller, namesOf(selected))
	if err != nil {
		return nil, err
	}
	r.tails = nil
	for _, t := range selected {
		saved, listed := file.Topics[t.name]
		status, old := statuses[t.name], kafka.topics[t.name]
		switch {
		case status.State == importwire.Copying:
			r.noteOnce("warning: topic %s is still being imported, so it has no messages to take back", t.name)
			continue
		case listed && (old == nil || hexID(old) != saved.ID || status.Source != kafka.sourceOf(t.name)):
			return nil, exit.Refusedf("topic %s has been deleted or created again on one side since the switch; "+
				"leave it out with --exclude", t.name)
		case !listed && status.State == importwire.Finished:
			return nil, exit.Usagef("topic %s was imported, but is not in %s; use the file of its switch, or leave "+
				"it out with --exclude", t.name, r.path)
		case !listed && len(r.include) == 0:
			r.noteOnce("warning: topic %s is not in %s and stays behind; name it with --topic to take it along",
				t.name, r.path)
			continue
		}
		topics = append(topics, t)
		for _, p := range partitionsOf(t) {
			later := &tail{partition: p, switchedAt: saved.Time, row: revertRow{Topic: p.topic, Partition: p.index}}
			if int(p.index) < len(saved.Ends) {
				later.switched = saved.Ends[p.index]
			}
			r.tails = append(r.tails, later)
		}
	}
	if len(topics) == 0 {
		return nil, exit.Refusedf("there is nothing to take back: no finished topic of %s is selected", r.path)
	}
	return topics, nil
}

// createTopics gives Kafka the topics and partitions that were added after the switch.
func (r *reverter) createTopics(ctx context.Context, topics []*topic) error {
	kafka, err := r.kafka.layout(ctx)
	if err != nil {
		return err
	}
	for _, t := range topics {
		if old := kafka.topics[t.name]; old == nil {
			var set configs
			if set, err = r.mortar.configs(ctx, t.name); err == nil {
				err = r.kafka.createTopic(ctx, t.name, len(t.leaders), set, nil)
			}
		} else if len(old.leaders) < len(t.leaders) {
			err = r.kafka.growTopic(ctx, t.name, len(t.leaders))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// scan reads what Kafka has got since the switch, which must all come from MortarMQ, in order and once. It finds where
// to resume, and translates each group's offset to that of the first message that the group has not consumed.
func (r *reverter) scan(ctx context.Context, t *tail) error {
	if t.theirs.end < t.switched || t.ours.end < t.switched {
		return exit.Refusedf("%v ended at offset %d at the switch, but now ends at %d in Kafka and %d in MortarMQ; "+
			"leave the topic out with --exclude", t.partition, t.switched, t.theirs.end, t.ours.end)
	}
	open := slices.DeleteFunc(slices.Sorted(maps.Keys(t.translated)), func(at int64) bool { return at <= t.switched })
	t.resume, t.row.SameOffsets = t.switched, true
	last := t.switched - 1
	source := newReader(r.kafka, r.retry, t.partition, max(t.switched, t.theirs.start), t.theirs.end)
	err := source.each(ctx, func(m *message) error {
		origin, ok := originOf(m)
		if !ok || origin < t.resume || origin >= t.ours.end {
			return writtenByOthers(t.partition, m.offset)
		}
		for ; len(open) > 0 && open[0] <= origin; open = open[1:] {
			t.translated[open[0]] = m.offset
		}
		t.resume, last = origin+1, m.offset
		t.row.SameOffsets = t.row.SameOffsets && origin == m.offset
		return nil
	})
	if err != nil {
		return err
	}
	if last+1 != t.theirs.end {
		return exit.Refusedf("%v has been written to in Kafka since the switch, and its last messages there are "+
			"aborted or removed, so their origin is unknown; leave the topic out with --exclude", t.partition)
	}
	for _, at := range open {
		t.translated[at] = t.theirs.end
	}
	return nil
}

// checkLoss refuses a partition from which MortarMQ may have removed something that Kafka needs.
func (r *reverter) checkLoss(ctx context.Context, t *tail) error {
	if t.resume >= t.ours.end {
		return nil
	}
	if t.ours.start > t.resume {
		return r.loss("MortarMQ has already removed offsets %d to %d of %v", t.resume, t.ours.start-1, t.partition)
	}
	var set configs
	err := r.retry.do(ctx, func() (err error) {
		set, err = r.mortar.configs(ctx, t.topic)
		return err
	})
	// A lost tombstone matters only if Kafka has older values.
	kept := set.number(deleteRetention, defaultDeleteRetentionMs)
	if err == nil && set.compacted() && t.theirs.end > 0 && time.Since(t.switchedAt).Milliseconds() >= kept {
		return r.loss("the switch of topic %s may be older than its %s, so Kafka may keep keys that were deleted since",
			t.topic, deleteRetention)
	}
	return err
}

func (r *reverter) loss(format string, args ...any) error {
	if !r.acceptLoss {
		return exit.Refusedf(format+"; pass --accept-loss to go back anyway", args...)
	}
	r.noteOnce("warning: "+format, args...)
	return nil
}

// appendTail appends the missing messages, and then scans Kafka again.
func (r *reverter) appendTail(ctx context.Context, t *tail) error {
	if t.resume >= t.ours.end {
		return nil
	}
	out := &backWriter{kafka: r.kafka, retry: r.retry, partition: t.partition, end: t.theirs.end}
	err := r.retry.do(ctx, func() error {
		set, err := r.kafka.configs(ctx, t.topic)
		if err != nil {
			return err
		}
		out.maxBytes = int(min(set.number(maxMessageBytes, maxEncodedBytes), maxEncodedBytes))
		out.producer, err = r.kafka.newProducer(ctx)
		return err
	})
	if err != nil {
		return err
	}
	source := newReader(r.mortar, r.retry, t.partition, max(t.resume, t.ours.start), t.ours.end)
	checkRemoved := func() error {
		if source.removedTo == 0 {
			return nil
		}
		return r.loss("MortarMQ has just removed the messages of %v before offset %d", t.partition, source.removedTo)
	}
	err = source.each(ctx, func(m *message) error {
		if err := checkRemoved(); err != nil {
			return err
		}
		r.messages.Add(1)
		return out.add(ctx, *m)
	})
	if err != nil {
		return err
	}
	if err := checkRemoved(); err != nil {
		return err
	}
	if err := out.flush(ctx); err != nil {
		return err
	}
	t.row.Messages, t.theirs.end = out.end-t.theirs.end, out.end
	return r.scan(ctx, t)
}

func (r *reverter) moveGroups(ctx context.Context, ours groups) error {
	for _, name := range ours.names() {
		moved := positions{}
		for _, t := range r.tails {
			if at, ok := ours[name].positions[t.partition]; ok {
				moved[t.partition] = position{t.translated[at.offset], at.metadata}
			}
		}
		if err := r.retry.do(ctx, func() error { return r.kafka.commit(ctx, name, moved) }); err != nil {
			return err
		}
	}
	return nil
}

func (r *reverter) rows() []revertRow {
	rows := make([]revertRow, len(r.tails))
	for i, t := range r.tails {
		rows[i] = t.row
		// After a trailing gap, a consumer that has stored our end would skip Kafka's next messages.
		rows[i].SameOffsets = t.row.SameOffsets && t.ours.end == t.theirs.end
	}
	return rows
}
