package kafkaimport

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// finisher completes a move. Every step can be repeated, and producers are admitted only in the last, after all topics
// and groups have passed their checks.
type finisher struct {
	*copier
	path  string
	watch time.Duration

	file *switchFile
	// open has the topics to switch, and still is their state in Kafka.
	open  []*topic
	still *standstill
	// configs has what each topic gets at the switch.
	configs map[string]configs
	groups  *transfer
}

func (f *finisher) run(ctx context.Context) error {
	var s *survey
	err := f.retry.do(ctx, func() (err error) {
		s, err = f.prepare(ctx)
		return err
	})
	if err != nil {
		return err
	}
	f.open = s.unfinished()
	if len(f.open) == 0 {
		if len(f.refused) > 0 || f.dryRun {
			return f.refused.err()
		}
		return f.file.save(f.path)
	}
	if err := f.copyAndCheck(ctx, s); err != nil || f.dryRun {
		return err
	}
	if err := f.moveGroups(ctx); err != nil {
		return err
	}
	if err := f.recordSwitch(); err != nil {
		return err
	}
	for i, t := range f.open {
		err := f.retry.do(ctx, func() error { return f.mortar.admitProducers(ctx, t.name, f.configs[t.name]) })
		if err != nil {
			return fmt.Errorf("%w; %d of %d topics are switched, so run this command again", err, i, len(f.open))
		}
		delete(f.file.Copying, t.name)
	}
	return f.file.save(f.path)
}

// prepare loads the file, and checks the topics that earlier runs have finished.
func (f *finisher) prepare(ctx context.Context) (*survey, error) {
	s, err := f.wholeSurvey(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.checkNotEmpty(); err != nil {
		return nil, err
	}
	f.refused = s.refused
	if err := f.noteOrphans(ctx, s); err != nil {
		return nil, err
	}
	f.file, err = loadSwitchFile(f.path, s.kafka.clusterID)
	if errors.Is(err, fs.ErrNotExist) {
		f.file = newSwitchFile(s.kafka.clusterID)
	} else if err != nil {
		return nil, err
	}
	if err := checkWritable(f.path); err != nil {
		return nil, exit.OrLocal(err)
	}
	for _, t := range s.in(importwire.Finished) {
		delete(f.file.Copying, t.name)
		if err := f.refused.absorb(inTopic(t.name, f.checkFinished(ctx, t))); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// noteOrphans warns of unfinished copies whose source Kafka does not list. They go on refusing producers.
func (f *finisher) noteOrphans(ctx context.Context, s *survey) error {
	names := slices.DeleteFunc(s.mortar.names(), func(name string) bool {
		return s.kafka.topics[name] != nil || !f.selects(name)
	})
	statuses, err := f.mortar.statuses(ctx, s.mortar.controller, names)
	for _, name := range names {
		status := statuses[name]
		if status.State == importwire.Copying && status.Source.ClusterID == s.kafka.clusterID {
			f.noteOnce("warning: topic %s is not finished and refuses producers, because Kafka no longer lists it; "+
				`%s, then let this login read the topic in Kafka, keep the copy with "mortarmq import kafka open", `+
				"or delete it in MortarMQ", name, checkSides)
		}
	}
	return err
}

func endsOf(t *topic, extents map[partition]extent) (ends []int64) {
	for _, p := range partitionsOf(t) {
		ends = append(ends, extents[p].end)
	}
	return ends
}

// checkFinished checks that Kafka has not been written to since an earlier run finished a topic. It rebuilds the
// topic's entry if the file was lost.
func (f *finisher) checkFinished(ctx context.Context, t *topic) error {
	theirs, err := f.kafka.extents(ctx, partitionsOf(t))
	if err != nil {
		return err
	}
	ends := endsOf(t, theirs)
	saved, ok := f.file.Topics[t.name]
	if !ok || saved.ID != hexID(t) {
		if err := f.checkEnds(ctx, t, theirs); err != nil {
			return err
		}
		f.file.Topics[t.name] = switchedTopic{ID: hexID(t), Ends: ends}
		delete(f.file.Positions, t.name)
	} else if !slices.Equal(saved.Ends, ends) {
		return writtenAfterSwitch(t.name)
	}
	return nil
}

func (f *finisher) checkEnds(ctx context.Context, t *topic, theirs map[partition]extent) error {
	ours, err := f.mortar.extents(ctx, partitionsOf(t))
	if err != nil {
		return err
	}
	for p, here := range ours {
		if here.end < theirs[p].end {
			return writtenAfterSwitch(t.name)
		}
		if err := f.checkSharedHistory(ctx, p, max(here.start, theirs[p].start), theirs[p].end); err != nil {
			return err
		}
	}
	return nil
}

func writtenAfterSwitch(name string) error {
	return exit.Refusedf("topic %s has changed in Kafka since its import was finished, and MortarMQ does not have "+
		"the new messages; find their producer, or leave the topic out with --exclude", name)
}

// copyAndCheck copies the last messages, and returns everything that stands in the way of the switch.
func (f *finisher) copyAndCheck(ctx context.Context, s *survey) (err error) {
	f.still, err = awaitStandstill(ctx, f.kafka, f.retry, partitionsOf(f.open...), f.watch)
	if err != nil {
		return err
	}
	err = f.retry.do(ctx, func() error { return f.noteSwitchEffects(ctx, s, f.still.extents, f.still.groups) })
	if err != nil {
		return err
	}
	f.selection = selection{include: namesOf(f.open)} // topics that appear from now on were not watched
	if len(f.still.active) > 0 {
		f.dryRun = true // the run will fail, and goes on only to name the other obstacles
	}
	if _, err := f.catchUp(ctx, f.retry); err != nil {
		return err
	}
	if err := f.retry.do(ctx, func() error { return f.plan(ctx) }); err != nil {
		return err
	}
	obstacles := slices.Concat(f.still.active, f.refused.list(), f.groups.refused)
	if err := f.progress.checkComplete(); err != nil {
		if !f.dryRun {
			err = fmt.Errorf("%w; run this command again to finish anyway", err)
		}
		obstacles = append(obstacles, err)
	}
	return errors.Join(obstacles...)
}

// plan decides the topics' configs and the groups' positions.
func (f *finisher) plan(ctx context.Context) error {
	mortar, err := f.mortar.layout(ctx)
	if err != nil {
		return err
	}
	f.configs = map[string]configs{}
	for _, t := range f.refused.without(f.open) {
		f.configs[t.name], err = f.acceptedConfigs(ctx, mortar, t.name)
		if err := f.refused.absorb(err); err != nil {
			return err
		}
	}
	source := maps.Clone(f.still.groups)
	for name, g := range f.still.groups {
		if !g.isShare() || g.err != nil {
			continue
		}
		g.positions = maps.Clone(g.positions)
		source[name] = g
		if err := source.absorb(name, f.kafka.completeStartOffsets(ctx, name, g, f.still.extents)); err != nil {
			return err
		}
	}
	f.groups = &transfer{move: f.move, from: f.kafka, to: f.mortar, source: source, keeps: f.keepsPosition}
	if err := f.groups.plan(ctx); err != nil {
		return err
	}
	if err := f.noteStalePositions(ctx); err != nil || !f.dryRun {
		return err
	}
	return f.groups.apply(ctx)
}

// keepsPosition implements transfer.keeps. Only finish copies start offsets, so a work queue that is past the first
// message has been used here, unless an interrupted run has put it there.
func (f *finisher) keepsPosition(name string, present group, p partition) bool {
	if !present.isShare() {
		return committedHere(name, present, p)
	}
	return present.positions[p].offset > f.still.extents[p].start && f.file.Copying[p.topic][name][p.index] == nil
}

// noteStalePositions warns of copied positions that Kafka no longer has.
func (f *finisher) noteStalePositions(ctx context.Context) error {
	ours, err := f.mortar.groups(ctx, groupQuery{keep: among(f.still.extents)})
	for _, name := range ours.names() {
		for p := range ours[name].positions {
			if _, ok := f.still.groups[name].positions[p]; !ok && !committedHere(name, ours[name], p) {
				f.noteOnce("warning: group %q has a position in topic %s in MortarMQ but not in Kafka; "+
					"reset the group if it should not resume there", name, p.topic)
			}
		}
	}
	return err
}

// moveGroups stores the positions, and checks that Kafka has stood still since they were read.
func (f *finisher) moveGroups(ctx context.Context) error {
	if err := f.recordCopying(); err != nil {
		return err
	}
	if err := f.retry.do(ctx, func() error { return f.groups.apply(ctx) }); err != nil {
		return err
	}
	if err := errors.Join(f.groups.refused...); err != nil {
		return err
	}
	before := f.still.groups
	if err := f.still.confirm(ctx); err != nil {
		return err
	}
	for p := range f.progress.ends() {
		if _, watched := f.still.extents[p]; !watched {
			return exit.Refusedf("%v was added in Kafka just now; run this command again", p)
		}
	}
	for _, name := range f.still.groups.names() {
		if !maps.Equal(f.still.groups[name].positions, before[name].positions) {
			return exit.Refusedf("group %q is still committing in Kafka; stop its consumers", name)
		}
	}
	return nil
}

// recordCopying saves which start offsets are about to be stored. A new work queue begins at the end and is then moved,
// so the next run must not trust any that it finds there.
func (f *finisher) recordCopying() error {
	for name, set := range f.groups.changes {
		if !f.groups.source[name].isShare() {
			continue
		}
		for p, at := range set {
			f.file.Copying[p.topic] = f.file.Copying[p.topic].with(name, p, at.offset)
		}
	}
	if len(f.file.Copying) == 0 {
		return nil
	}
	return f.file.save(f.path)
}

// recordSwitch saves what revert needs.
func (f *finisher) recordSwitch() error {
	now := time.Now().UTC().Truncate(time.Second)
	for _, t := range f.open {
		f.file.Topics[t.name] = switchedTopic{hexID(t), now, endsOf(t, f.still.extents)}
		f.file.Positions[t.name] = groupOffsets{}
	}
	for name, g := range f.still.groups {
		for p, at := range g.positions {
			f.file.Positions[p.topic] = f.file.Positions[p.topic].with(name, p, at.offset)
		}
	}
	return f.file.save(f.path)
}
