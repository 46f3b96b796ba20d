package kafkaimport

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// finisher completes a move. Every step can be repeated, and producers are admitted only in the last.
type finisher struct {
	*copier
	path  string
	watch time.Duration
}

func (f *finisher) run(ctx context.Context) error {
	var s *survey
	err := f.retry.do(ctx, func() (err error) {
		s, err = f.survey(ctx)
		return err
	})
	if err != nil {
		return err
	}
	if err := s.checkNotEmpty(); err != nil {
		return err
	}
	if err := f.retry.do(ctx, func() error { return f.noteOrphans(ctx, s) }); err != nil {
		return err
	}
	file, err := loadSwitchFile(f.path, s.kafka.clusterID)
	if errors.Is(err, fs.ErrNotExist) {
		file = &switchFile{ClusterID: s.kafka.clusterID, Topics: map[string]switchedTopic{}}
	} else if err != nil {
		return err
	}
	if err := f.retry.do(ctx, func() error { return f.checkFinished(ctx, s, file) }); err != nil {
		return err
	}
	open := slices.Concat(s.in(importwire.NotImported), s.in(importwire.Copying))
	if len(open) == 0 {
		return file.save(f.path)
	}
	f.selection = selection{include: namesOf(open)} // topics that appear from now on were not watched
	still, err := f.copyRest(ctx, open)
	if err != nil {
		return err
	}
	if err := f.progress.checkComplete(); err != nil {
		return fmt.Errorf("%w; run this command again to finish anyway", err)
	}
	for _, t := range open {
		file.Topics[t.name] = switchedTopic{hexID(t), time.Now().UTC().Truncate(time.Second), endsOf(t, still.extents)}
	}
	if err := file.save(f.path); err != nil {
		return err
	}
	for _, t := range open {
		if err := f.retry.do(ctx, func() error { return f.admitProducers(ctx, t.name) }); err != nil {
			return err
		}
	}
	return nil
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
				"%s, then let this login read the topic in Kafka, or delete it in MortarMQ", name, checkSides)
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
func (f *finisher) checkFinished(ctx context.Context, s *survey, file *switchFile) error {
	finished := s.in(importwire.Finished)
	theirs, err := f.kafka.extents(ctx, partitionsOf(finished...))
	if err != nil {
		return err
	}
	for _, t := range finished {
		ends := endsOf(t, theirs)
		saved, ok := file.Topics[t.name]
		if !ok || saved.ID != hexID(t) {
			if err := f.checkEnds(ctx, t, theirs); err != nil {
				return err
			}
			file.Topics[t.name] = switchedTopic{ID: hexID(t), Ends: ends}
		} else if !slices.Equal(saved.Ends, ends) {
			return writtenAfterSwitch(t.name)
		}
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

// copyRest copies the last messages and all positions, and checks that Kafka stood still meanwhile.
func (f *finisher) copyRest(ctx context.Context, open []*topic) (*standstill, error) {
	still, err := awaitStandstill(ctx, f.kafka, f.retry, partitionsOf(open...), f.watch)
	if err != nil {
		return nil, err
	}
	if _, err := f.catchUp(ctx, f.retry); err != nil {
		return nil, err
	}
	var ours groups
	err = f.retry.do(ctx, func() error {
		refused, err := f.copyPositions(ctx, among(still.extents))
		if err != nil || len(refused) > 0 {
			return errors.Join(append(refused, err)...)
		}
		ours, err = f.mortar.groups(ctx, false, among(still.extents))
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := still.check(ctx); err != nil {
		return nil, err
	}
	for p := range f.progress.ends() {
		if _, watched := still.extents[p]; !watched {
			return nil, exit.Refusedf("%v was added in Kafka just now; run this command again", p)
		}
	}
	return still, f.comparePositions(still.groups, ours)
}

func (f *finisher) comparePositions(theirs, ours groups) error {
	for _, name := range theirs.names() {
		for p, at := range theirs[name].positions {
			if here, ok := ours[name].positions[p]; !ok || here != at {
				return exit.Refusedf("group %q is still committing in %v; stop its consumers", name, p)
			}
		}
	}
	for _, name := range ours.names() {
		for p := range ours[name].positions {
			if _, ok := theirs[name].positions[p]; !ok {
				f.noteOnce("warning: group %q has a position in topic %s in MortarMQ but not in Kafka; "+
					"reset the group if it should not resume there", name, p.topic)
			}
		}
	}
	return nil
}

func (f *finisher) admitProducers(ctx context.Context, name string) error {
	l, err := f.mortar.layout(ctx, name)
	if err != nil {
		return err
	}
	set, err := f.acceptedConfigs(ctx, l.controller, name)
	if err != nil {
		return err
	}
	return f.mortar.alterConfigs(ctx, l.controller, name, set, finishImport)
}
