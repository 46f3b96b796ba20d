package kafkaimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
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

// reverter appends what was published since the switch to Kafka, and moves the groups there. A topic that cannot go
// back keeps its groups' old positions in Kafka, and does not stop the others.
type reverter struct {
	*move
	path       string
	watch      time.Duration
	acceptLoss bool

	file     *switchFile
	messages atomic.Int64
	// tails has those of the topics that were not refused.
	tails   []*tail
	refused refusals
	// ours is the state of MortarMQ.
	ours *standstill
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
	// untranslated has, in order, the groups' offsets that are after all messages that Kafka has.
	untranslated []int64
	// absent is set in a dry run if Kafka lacks the topic.
	absent bool
	row    revertRow
}

// place records that the message at origin in MortarMQ has an offset in Kafka. A group resumes at the first message
// that it has not consumed.
func (t *tail) place(origin, offset int64) {
	for len(t.untranslated) > 0 && t.untranslated[0] <= origin {
		t.translated[t.untranslated[0]] = offset
		t.untranslated = t.untranslated[1:]
	}
	t.resume = origin + 1
	t.row.SameOffsets = t.row.SameOffsets && origin == offset
}

// translate returns the offset in Kafka for a group's offset in MortarMQ.
func (t *tail) translate(offset int64) int64 {
	if _, atEnd := slices.BinarySearch(t.untranslated, offset); atEnd {
		return t.theirs.end
	}
	return t.translated[offset]
}

func (r *reverter) String() string {
	if r.dryRun {
		return fmt.Sprintf("%d messages checked", r.messages.Load())
	}
	return fmt.Sprintf("%d messages appended", r.messages.Load())
}

// run returns the refusals of single topics and groups apart from a failure of the whole command.
func (r *reverter) run(ctx context.Context) (obstacles []error, err error) {
	var topics []*topic
	err = r.retry.do(ctx, func() (err error) {
		topics, err = r.plan(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	active, err := r.watchSides(ctx, topics)
	if err != nil {
		return nil, err
	}
	for _, step := range []func(context.Context, *tail) error{r.scan, r.checkLoss, r.appendTail} {
		if err := r.eachTail(ctx, step); err != nil {
			return nil, err
		}
	}
	back := &groupReturn{move: r.move, file: r.file, path: r.path, ours: r.ours.groups}
	if !r.dryRun {
		if err := r.ours.confirm(ctx); err != nil {
			return nil, err
		}
	}
	if err := r.retry.do(ctx, func() error { return r.noteEffects(ctx, r.refused.without(topics)) }); err != nil {
		return nil, err
	}
	refusedGroups, err := back.run(ctx, r.tails)
	return slices.Concat(active, r.refused.list(), refusedGroups), err
}

// watchSides creates what Kafka lacks, and completes the tails. It fails if the applications are at work, except in a
// dry run, for which it returns them.
func (r *reverter) watchSides(ctx context.Context, topics []*topic) (active []error, err error) {
	r.ours, err = awaitStandstill(ctx, r.mortar, r.retry, partitionsOf(topics...), r.watch)
	if err != nil {
		return nil, err
	}
	if len(r.ours.active) > 0 && !r.dryRun {
		return nil, errors.Join(r.ours.active...)
	}
	var before *layout
	err = r.retry.do(ctx, func() (err error) {
		before, err = r.createTopics(ctx, topics)
		return err
	})
	if err != nil {
		return nil, err
	}
	r.dropRefused()
	parts := partitionsOf(r.refused.without(topics)...)
	if r.dryRun {
		parts = before.existing(parts)
	}
	theirs, err := awaitStandstill(ctx, r.kafka, r.retry, parts, 0)
	if err != nil {
		return nil, err
	}
	if len(theirs.active) > 0 && !r.dryRun {
		return nil, errors.Join(theirs.active...)
	}
	for _, t := range r.tails {
		t.ours, t.theirs, t.translated = r.ours.extents[t.partition], theirs.extents[t.partition], map[int64]int64{}
		t.absent = r.dryRun && before.topics[t.topic] == nil
		for _, g := range r.ours.groups {
			if at, ok := g.positions[t.partition]; ok {
				t.translated[at.offset] = at.offset
			}
		}
	}
	return slices.Concat(r.ours.active, theirs.active), nil
}

// eachTail runs a step for all partitions, and then drops the topics that it has refused.
func (r *reverter) eachTail(ctx context.Context, step func(context.Context, *tail) error) error {
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallel)
	for _, t := range r.tails {
		group.Go(func() error {
			err := step(ctx, t)
			mu.Lock()
			defer mu.Unlock()
			return r.refused.absorb(inTopic(t.topic, err))
		})
	}
	defer r.dropRefused()
	return group.Wait()
}

func (r *reverter) dropRefused() {
	r.tails = slices.DeleteFunc(r.tails, func(t *tail) bool { return r.refused[t.topic] != nil })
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
	r.file, r.tails, r.refused = file, nil, refusals{}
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
			r.refused[name] = exit.Refusedf("topic %s is in %s, but has been deleted in MortarMQ or is not one that "+
				"your grants cover, so its messages since the switch cannot go back; leave it out with --exclude",
				name, r.path)
		}
	}
	statuses, err := r.mortar.statuses(ctx, mortar.controller, namesOf(selected))
	if err != nil {
		return nil, err
	}
	for _, t := range selected {
		saved, listed := file.Topics[t.name]
		status, old := statuses[t.name], kafka.topics[t.name]
		switch {
		case t.err != nil || status.err != nil:
			return nil, cmp.Or(t.err, status.err)
		case status.State == importwire.Copying:
			r.noteOnce("warning: topic %s is still being imported, so it has no messages to take back", t.name)
			continue
		case listed && (old == nil || hexID(old) != saved.ID || status.Source != kafka.sourceOf(t.name)):
			r.refused[t.name] = exit.Refusedf("topic %s has been deleted or created again on one side since the "+
				"switch; leave it out with --exclude", t.name)
			continue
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
		return nil, cmp.Or(r.refused.err(),
			exit.Refusedf("there is nothing to take back: no finished topic of %s is selected", r.path))
	}
	return topics, nil
}

// createTopics gives Kafka the topics and partitions that were added after the switch. It returns what Kafka had.
func (r *reverter) createTopics(ctx context.Context, topics []*topic) (*layout, error) {
	kafka, err := r.kafka.layout(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range topics {
		var err error
		if old := kafka.topics[t.name]; old == nil {
			var set configs
			if set, err = r.mortar.configs(ctx, t.name); err == nil {
				err = r.kafka.createTopic(ctx, t.name, len(t.leaders), set, nil, r.mode())
			}
		} else if len(old.leaders) < len(t.leaders) {
			err = r.kafka.growTopic(ctx, t.name, len(t.leaders), r.mode())
		}
		if err := r.refused.absorb(inTopic(t.name, err)); err != nil {
			return nil, err
		}
	}
	return kafka, nil
}

// scan reads what Kafka has got since the switch, which must all come from MortarMQ, in order and once. It finds where
// to resume, and translates the groups' offsets.
func (r *reverter) scan(ctx context.Context, t *tail) error {
	if t.theirs.end < t.switched || t.ours.end < t.switched {
		return exit.Refusedf("%v ended at offset %d at the switch, but now ends at %d in Kafka and %d in MortarMQ; "+
			"leave the topic out with --exclude", t.partition, t.switched, t.theirs.end, t.ours.end)
	}
	beforeSwitch := func(offset int64) bool { return offset <= t.switched }
	t.untranslated = slices.DeleteFunc(slices.Sorted(maps.Keys(t.translated)), beforeSwitch)
	t.resume, t.row.SameOffsets = t.switched, true
	last := t.switched - 1
	source := newReader(r.kafka, r.retry, t.partition, max(t.switched, t.theirs.start), t.theirs.stable)
	err := source.each(ctx, func(m *message) error {
		origin, ok := originOf(m)
		if !ok || origin < t.resume || origin >= t.ours.end {
			return writtenByOthers(t.partition, m.offset)
		}
		t.place(origin, m.offset)
		last = m.offset
		return nil
	})
	if err != nil {
		return err
	}
	if last+1 != t.theirs.end {
		return exit.Refusedf("%v has been written to in Kafka since the switch, and its last messages there are "+
			"aborted or removed, so their origin is unknown; leave the topic out with --exclude", t.partition)
	}
	return nil
}

// checkLoss refuses a partition from which MortarMQ may have removed something that Kafka needs.
func (r *reverter) checkLoss(ctx context.Context, t *tail) error {
	if t.resume >= t.ours.end {
		return nil
	}
	if t.ours.start > t.resume {
		purges, purged := purgeCheck{r.mortar, r.ours.groups}, false
		err := r.retry.do(ctx, func() (err error) {
			purged, err = purges.explains(ctx, t.partition, t.ours.start)
			return err
		})
		if err != nil || purged {
			return err
		}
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

// appendTail appends the missing messages, up to the first that Kafka would refuse. A dry run only checks them.
func (r *reverter) appendTail(ctx context.Context, t *tail) error {
	if t.resume >= t.ours.end {
		return nil
	}
	out := &backWriter{kafka: r.kafka, retry: r.retry, partition: t.partition, end: t.theirs.end, dryRun: r.dryRun}
	configured := r.kafka
	if t.absent {
		configured = r.mortar // Kafka would get its configs
	}
	if err := r.retry.do(ctx, func() error { return out.prepare(ctx, configured) }); err != nil {
		return err
	}
	source := newReader(r.mortar, r.retry, t.partition, max(t.resume, t.ours.start), t.ours.stable)
	checkRemoved := func() error {
		if source.removedTo == 0 || len(r.ours.active) > 0 { // running applications may purge during a dry run
			return nil
		}
		return r.loss("MortarMQ has just removed the messages of %v before offset %d", t.partition, source.removedTo)
	}
	err := source.each(ctx, func(m *message) error {
		if err := checkRemoved(); err != nil {
			return err
		}
		if m.key == nil && out.compacted {
			return r.loss("%v has messages without a key, which cannot go back to a compacted topic", t.partition)
		}
		if isDelayed(m) {
			if err := r.loss("topic %s has delayed messages, which Kafka delivers at once", t.topic); err != nil {
				return err
			}
		}
		r.messages.Add(1)
		t.place(m.offset, out.nextOffset())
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
	return nil
}

// noteEffects names what going back renumbers, leaves behind or lets expire.
func (r *reverter) noteEffects(ctx context.Context, topics []*topic) error {
	for i, row := range r.rows() {
		t := r.tails[i]
		switch {
		case strings.HasSuffix(t.topic, changelogSuffix) && t.ours.end > t.switched:
			r.noteStateDirectories(r.ours.groups, t.topic)
		case !row.SameOffsets && !strings.HasSuffix(t.topic, repartitionSuffix):
			r.noteOnce("warning: topic %s has other offsets in Kafka; translate those that applications store "+
				"themselves, and delete the state directories of Streams applications that read it as a table", t.topic)
		}
	}
	for _, name := range r.ours.groups.names() {
		r.noteRepeatedJobs(name, r.ours.groups[name], r.ours.extents)
	}
	mortar, err := r.mortar.layout(ctx)
	if err != nil {
		return err
	}
	for _, t := range topics {
		names, err := r.mortar.nativeGroups(ctx, mortar.controller, t.name)
		if err != nil {
			return err
		}
		for _, name := range names {
			if !r.ours.groups[name].isShare() {
				r.noteOnce("warning: the native group %q of topic %s stays behind", name, t.name)
			}
		}
	}
	kafka, err := r.kafka.layout(ctx)
	if err != nil {
		return err
	}
	absent := func(t *topic) bool { return kafka.topics[t.name] == nil }
	check := expiryCheck{move: r.move, holder: r.mortar, extents: r.ours.extents, groups: r.ours.groups}
	return check.run(ctx, slices.DeleteFunc(topics, absent))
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
