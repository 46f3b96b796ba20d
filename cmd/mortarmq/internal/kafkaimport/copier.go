package kafkaimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

const (
	// idlePause separates the passes of an importer that has caught up.
	idlePause = 500 * time.Millisecond
	// positionsEvery is how often the groups' positions are copied.
	positionsEvery = 3 * time.Second
	// refusedEvery is how often a following importer tries the refused topics again.
	refusedEvery = 5 * time.Second
	// heldAfter is how long open transactions may keep an importer from catching up before it names them.
	heldAfter = 2 * time.Second
)

// copier copies in passes. Each pass reads the state of both sides afresh, so starting, resuming and recovering from
// an error are all the same.
type copier struct {
	*move
	progress *progress
	// finishing is set if producers are admitted next.
	finishing bool

	// initial has the topics that Kafka had when this run began, or that have had a copy. Any other is new, and should
	// be copied from offset 0.
	initial map[string]bool
	// refused has the topics that the passes leave out.
	refused refusals
	// compared has the source's leader epoch at which each partition's history was last compared.
	compared map[partition]int32
	// highestStart has the highest start that this run has seen in Kafka. A new leader there can report a lower one.
	highestStart map[partition]int64
	// validated has the topics whose configs were checked.
	validated       map[string]bool
	positionsCopied time.Time
}

func newCopier(m *move) *copier {
	return &copier{
		move: m, progress: newProgress(), highestStart: map[partition]int64{},
		refused: refusals{}, compared: map[partition]int32{}, validated: map[string]bool{},
	}
}

// passResult says what is left after a pass.
type passResult int

const (
	behind passResult = iota
	// caughtUp means that everything that was stable when the pass began is copied.
	caughtUp
	// allFinished means that there are topics, and each is finished or refused.
	allFinished
)

// follow copies until all topics are finished. It outlasts any outage.
func (c *copier) follow(ctx context.Context) error {
	patient := retrier{note: c.note}
	if err := patient.do(ctx, func() error { return c.checkSelection(ctx) }); err != nil {
		return err
	}
	var first backlog
	for retried := time.Now(); ; {
		result, err := c.catchUp(ctx, patient)
		if err != nil || result == allFinished {
			return cmp.Or(err, c.refused.err())
		}
		c.noteCaughtUp(&first)
		if time.Since(retried) >= refusedEvery {
			clear(c.refused)
			retried = time.Now()
		}
		if err := ctxtime.Sleep(ctx, idlePause); err != nil {
			return err
		}
	}
}

// backlog is what open transactions held back when an importer first reached the stable ends. Later transactions do
// not count, because a busy application always has one open.
type backlog struct {
	since time.Time
	held  map[partition]extent
}

func (c *copier) noteCaughtUp(first *backlog) {
	if first.held == nil {
		*first = backlog{time.Now(), c.progress.held()}
	}
	ends := c.progress.ends()
	maps.DeleteFunc(first.held, func(p partition, e extent) bool {
		end, copying := ends[p]
		return !copying || end >= e.end
	})
	for _, problem := range c.refused.list() {
		c.noteOnce("warning: %v", problem)
	}
	switch {
	case len(first.held) > 0:
		if time.Since(first.since) >= heldAfter {
			c.noteHeld(first.held)
		}
	case len(c.refused) > 0:
		c.noteOnce("%s cannot be copied; following the others", cli.Count(len(c.refused), "topic"))
	default:
		c.noteOnce(`caught up; following Kafka until "mortarmq import kafka finish"`)
	}
}

// copyOnce catches up, and leaves the positions current. The caller reports the refused topics.
func (c *copier) copyOnce(ctx context.Context) error {
	if err := c.retry.do(ctx, func() error { return c.checkSelection(ctx) }); err != nil {
		return err
	}
	if result, err := c.catchUp(ctx, c.retry); err != nil || result == allFinished {
		return cmp.Or(err, c.refused.err())
	}
	c.noteHeld(c.progress.held())
	return c.retry.do(ctx, func() error { return c.copyReachedPositions(ctx) })
}

// checkSelection fails if a run would have nothing to copy, and warns if it skips finished topics.
func (c *copier) checkSelection(ctx context.Context) error {
	s, err := c.survey(ctx)
	if err != nil {
		return err
	}
	finished := s.in(importwire.Finished)
	if len(finished) == 0 {
		return s.checkNotEmpty()
	}
	which := "topic " + finished[0].name
	if len(finished) > 1 {
		which += fmt.Sprintf(" and %d more", len(finished)-1)
	}
	problem := exit.Refusedf("the import of %s is already finished, and copies nothing more. Messages published in "+
		`MortarMQ since then reach Kafka only through "mortarmq import kafka revert", so run that first. %s`,
		which, startOver)
	if len(finished) == len(s.topics) && len(s.refused) == 0 && s.unavailable == nil {
		return problem
	}
	c.note("warning: %v", problem)
	return nil
}

// catchUp runs passes until one leaves nothing behind.
func (c *copier) catchUp(ctx context.Context, retry retrier) (result passResult, err error) {
	for result == behind && err == nil {
		err = retry.do(ctx, func() (err error) {
			result, err = c.pass(ctx)
			if errors.Is(err, errOvertaken) {
				return ctxtime.Sleep(ctx, firstBackoff)
			}
			// A comparison that gave up must not end an importer that waits without a limit.
			if exit.Code(err) == exit.Unreachable && retry.limit == 0 {
				return errors.New(err.Error())
			}
			return c.refused.absorb(err)
		})
	}
	return result, err
}

func (c *copier) pass(ctx context.Context) (passResult, error) {
	s, err := c.survey(ctx)
	if err != nil {
		return behind, err
	}
	maps.Copy(c.refused, s.refused)
	s.topics = c.refused.without(s.topics)
	if len(s.topics)+len(c.refused) > 0 && len(s.unfinished()) == 0 && s.unavailable == nil {
		return allFinished, nil
	}
	if changed, err := c.createTopics(ctx, s); changed || err != nil {
		return behind, err
	}
	if err := c.checkPartitionCounts(s); err != nil {
		return behind, err
	}
	parts := partitionsOf(s.unfinished()...)
	// Ours first: another importer may be at work, and the copy must not seem ahead of its source.
	ours, err := c.mortar.extents(ctx, s.mortar.existing(parts)) // in a dry run, some may be missing
	if err != nil {
		return behind, err
	}
	theirs, err := c.kafka.extents(ctx, parts)
	if err != nil {
		return behind, err
	}
	if err := c.checkStarts(parts, ours, theirs); err != nil {
		return behind, c.unlessOutdated(ctx, s, err)
	}
	if err := c.compareHistories(ctx, s, ours, theirs); err != nil {
		return behind, c.unlessOutdated(ctx, s, err)
	}
	for _, p := range parts {
		if !s.mortar.has(p) {
			ours[p] = extent{}
		}
	}
	c.progress.begin(ours, theirs)
	// The report precedes the gaps, so that a kill between the two cannot hide the loss.
	if err := c.reportMissed(ctx, s, parts, ours, theirs); err != nil {
		return behind, err
	}
	if c.dryRun {
		return caughtUp, s.unavailable
	}
	if err := c.followStarts(ctx, s, parts, ours, theirs); err != nil {
		return behind, err
	}
	if err := c.copyMessages(ctx, s, parts, theirs); err != nil {
		return behind, err
	}
	if !c.finishing && time.Since(c.positionsCopied) >= positionsEvery {
		if err := c.copyReachedPositions(ctx); err != nil {
			return behind, err
		}
	}
	if c.progress.behind() > 0 {
		return behind, nil
	}
	return caughtUp, s.unavailable
}

// createTopics gives each topic its copy, with as many partitions. It reports whether that outdated the survey.
func (c *copier) createTopics(ctx context.Context, s *survey) (changed bool, err error) {
	if c.initial == nil {
		c.initial = map[string]bool{}
		for name := range s.kafka.topics {
			c.initial[name] = true
		}
	}
	for _, t := range s.unfinished() {
		grown, err := c.createPartitions(ctx, s, t)
		if err != nil {
			return false, inTopic(t.name, err)
		}
		if grown && !c.dryRun {
			changed = true
		} else if !c.validated[t.name] {
			if _, err := c.acceptedConfigs(ctx, s.mortar, t.name); err != nil {
				return false, err
			}
			c.validated[t.name] = true
		}
	}
	return changed, nil
}

// createPartitions reports whether the copy of t lacked any.
func (c *copier) createPartitions(ctx context.Context, s *survey, t *topic) (grown bool, err error) {
	had := len(s.mortar.existing(partitionsOf(t)))
	switch {
	case s.states[t.name] == importwire.NotImported:
		var mark configs
		if c.initial[t.name] {
			mark = configs{unstartedConfig: unstartedValue}
		}
		err = c.mortar.createTopic(ctx, t.name, len(t.leaders), mark, new(s.kafka.sourceOf(t.name)), c.mode())
	case had == 0:
		return false, fmt.Errorf("MortarMQ does not list topic %s yet", t.name)
	case had < len(t.leaders):
		err = c.mortar.growTopic(ctx, t.name, len(t.leaders), c.mode())
	default:
		c.initial[t.name] = true
		return false, nil
	}
	for _, p := range partitionsOf(t)[had:] {
		delete(c.highestStart, p)
	}
	return true, err
}

// checkPartitionCounts reports copies with more partitions than their sources. They can be copied to, but producers
// would send a key to another partition than the one with its history.
func (c *copier) checkPartitionCounts(s *survey) error {
	for _, t := range s.topics {
		added := len(s.addedPartitions(t))
		if added == 0 {
			continue
		}
		problem := exit.Refusedf("topic %s has %d partitions in MortarMQ but %d in Kafka, so the switch would move "+
			"keys to other partitions; to accept that, add the partitions in Kafka too. %s",
			t.name, len(t.leaders)+added, len(t.leaders), startOver)
		if c.finishing {
			return inTopic(t.name, problem)
		}
		c.noteOnce("warning: %v", problem)
	}
	return nil
}

// checkStarts refuses a copy from which messages were removed that Kafka still has. ours must have been read before
// theirs, so that any start which another importer has copied is also in theirs.
func (c *copier) checkStarts(parts []partition, ours, theirs map[partition]extent) error {
	for _, p := range parts {
		c.highestStart[p] = max(c.highestStart[p], theirs[p].start)
		if ours[p].start > c.highestStart[p] {
			return inTopic(p.topic, exit.Refusedf("offsets %d to %d of %v were removed from the copy, and Kafka "+
				"still has them. %s", theirs[p].start, ours[p].start-1, p, startOver))
		}
	}
	return nil
}

// unlessOutdated returns errOvertaken in place of a refusal if a copy was finished or deleted after the survey.
// Retention and producers may change a finished topic.
func (c *copier) unlessOutdated(ctx context.Context, s *survey, refusal error) error {
	if exit.Code(refusal) != exit.Refused {
		return refusal
	}
	now, err := c.survey(ctx)
	if err != nil {
		return err
	}
	for _, t := range s.in(importwire.Copying) {
		if now.states[t.name] != importwire.Copying {
			return errOvertaken
		}
	}
	return refusal
}

// compareHistories checks that each copy is still a prefix of its source: at the start, and after a change of leader.
func (c *copier) compareHistories(ctx context.Context, s *survey, ours, theirs map[partition]extent) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallel)
	for p, here := range ours {
		if epoch, ok := c.compared[p]; ok && epoch == s.kafka.leaderOf(p).epoch && here.end <= theirs[p].end {
			continue
		}
		group.Go(func() error {
			if here.end > theirs[p].end {
				return inTopic(p.topic, exit.Refusedf("%v ends at offset %d in Kafka, but %d was already copied, so "+
					"Kafka has lost messages. %s", p, theirs[p].end, here.end-1, startOver))
			}
			return inTopic(p.topic, c.checkSharedHistory(ctx, p, max(here.start, theirs[p].start), here.end))
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for p := range ours {
		c.compared[p] = s.kafka.leaderOf(p).epoch
	}
	return nil
}

// reportMissed reports the offsets that Kafka has removed after a topic's import began, and before they were copied.
func (c *copier) reportMissed(ctx context.Context, s *survey, parts []partition,
	ours, theirs map[partition]extent,
) error {
	purges := purgeCheck{cluster: c.kafka}
	for _, p := range parts {
		start, end := theirs[p].start, ours[p].end
		if end >= start || s.states[p.topic] == importwire.NotImported || (s.unstarted[p.topic] && end == 0) {
			continue
		}
		purged, err := purges.explains(ctx, p, start)
		if err != nil {
			return err
		}
		if !purged && c.progress.missed(p, end, start) {
			c.note("warning: Kafka removed offsets %d to %d of %v before they were copied", end, start-1, p)
		}
	}
	return nil
}

// followStarts raises each copy's start to that of its source, after a gap if the copy ends before it.
func (c *copier) followStarts(ctx context.Context, s *survey, parts []partition,
	ours, theirs map[partition]extent,
) error {
	out, starts := c.newAppender(s), map[partition]int64{}
	for _, p := range parts {
		start, end := theirs[p].start, ours[p].end
		if ours[p].start < start {
			starts[p] = start
		}
		if err := out.placerAt(ctx, p, end).skipTo(start, 0); err != nil {
			return inTopic(p.topic, err)
		}
	}
	if err := out.flush(ctx); err != nil {
		return err
	}
	for _, t := range s.in(importwire.Copying) {
		if !s.unstarted[t.name] {
			continue
		}
		mark := configs{unstartedConfig: unstartedValue}
		err := c.mortar.alterConfigs(ctx, s.mortar.controller, topicResource(t.name), mark, removeConfigs)
		if err != nil {
			return inTopic(t.name, err)
		}
	}
	return c.mortar.raiseStarts(ctx, s.mortar.controller, starts)
}

func (c *copier) newAppender(s *survey) *appender {
	return &appender{
		stored: c.progress.stored,
		produce: func(ctx context.Context, entries []entry) ([]kmsg.ProduceResponseTopicPartition, error) {
			return c.mortar.produceEntries(ctx, s.mortar.controller, entries)
		},
	}
}

// copyMessages runs a lane for each broker that leads partitions with something to copy. One lane's failure does not
// stop the others.
func (c *copier) copyMessages(ctx context.Context, s *survey, parts []partition, theirs map[partition]extent) error {
	lanes, ends := map[int32]*lane{}, c.progress.ends()
	for _, p := range c.progress.longestWaitingFirst(parts) {
		if ends[p] >= theirs[p].stable {
			continue
		}
		node := s.kafka.leaderOf(p).node
		if lanes[node] == nil {
			lanes[node] = &lane{source: c.kafka, node: node, goals: theirs, out: c.newAppender(s)}
		}
		lanes[node].cursors = append(lanes[node].cursors, cursor{p, s.kafka.leaderOf(p).epoch, ends[p]})
	}
	var group errgroup.Group
	group.SetLimit(maxParallel)
	for _, l := range lanes {
		group.Go(func() error { return l.run(ctx) })
	}
	return group.Wait()
}

// copyReachedPositions copies the positions that lie within what has been copied.
func (c *copier) copyReachedPositions(ctx context.Context) error {
	if c.positionsCopied.IsZero() {
		if err := c.noteHiddenGroups(ctx); err != nil {
			return err
		}
	}
	ends := c.progress.ends()
	theirs, err := c.kafka.groups(ctx, groupQuery{keep: among(ends)})
	if err != nil {
		return err
	}
	for _, g := range theirs {
		maps.DeleteFunc(g.positions, func(p partition, at position) bool { return at.offset > ends[p] })
	}
	out := &transfer{move: c.move, from: c.kafka, to: c.mortar, source: theirs, keeps: committedHere, following: true}
	if err := out.plan(ctx); err != nil {
		return err
	}
	if err := out.apply(ctx); err != nil {
		return err
	}
	for _, problem := range out.refused {
		c.noteOnce("warning: %v", problem)
	}
	c.positionsCopied = time.Now()
	return nil
}
