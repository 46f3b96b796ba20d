package kafkaimport

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// maxDifferences is how many differences are listed. All are counted.
const maxDifferences = 1000

// The kinds of difference.
const (
	missingMessage = "missing"
	extraMessage   = "extra"
	changedMessage = "changed"
	otherPartition = "partition"
	otherStart     = "start"
	otherEnd       = "end"
	otherPosition  = "position"
)

type differenceRow struct {
	Topic      string `json:"topic"`
	Partition  int32  `json:"partition"`
	Offset     int64  `json:"offset"`
	Difference string `json:"difference"`
	Detail     string `json:"detail"`
}

// verifier compares what Kafka had when it began with the copy.
type verifier struct {
	*move
	// wait is how long a running importer gets to catch up.
	wait time.Duration

	messages    atomic.Int64
	mu          sync.Mutex
	rows        []differenceRow
	differences int
	// held counts the offsets that wait for open transactions in Kafka, and were not compared.
	held    int64
	refused refusals
}

func (v *verifier) String() string { return fmt.Sprintf("%d messages compared", v.messages.Load()) }

func (v *verifier) report(p partition, offset int64, kind, detail string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.differences++
	if len(v.rows) < maxDifferences {
		v.rows = append(v.rows, differenceRow{p.topic, p.index, offset, kind, detail})
	}
}

// snapshot is the state of both sides that is compared.
type snapshot struct {
	*survey
	// parts are the partitions that exist on both sides.
	parts        []partition
	theirs, ours map[partition]extent
	// theirsLater was read after ours, so a copy is never ahead of it.
	theirsLater            map[partition]extent
	theirGroups, ourGroups groups
}

func (v *verifier) run(ctx context.Context) error {
	var s *snapshot
	err := v.retry.do(ctx, func() (err error) {
		s, err = v.takeSnapshot(ctx)
		return err
	})
	if err != nil {
		return err
	}
	if err := s.checkNotEmpty(); err != nil {
		return err
	}
	for _, p := range partitionsOf(s.topics...) {
		if !s.mortar.has(p) {
			v.report(p, -1, otherPartition, "MortarMQ does not have this partition")
		}
	}
	for _, t := range s.topics {
		for _, p := range s.addedPartitions(t) {
			v.report(p, -1, otherPartition, "Kafka does not have this partition")
		}
	}
	if err := v.retry.do(ctx, func() error { return v.noteGroups(ctx, s) }); err != nil {
		return err
	}
	v.refused, v.held = s.refused, heldOffsets(s.theirs)
	v.noteHeld(s.theirs)
	s.comparePositions(v.report)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallel)
	for _, p := range s.parts {
		s.compareExtents(p, v.report)
		group.Go(func() error {
			err := v.compareMessages(ctx, s, p)
			v.mu.Lock()
			defer v.mu.Unlock()
			return v.refused.absorb(inTopic(p.topic, err))
		})
	}
	err = group.Wait()
	slices.SortStableFunc(v.rows, func(a, b differenceRow) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition),
			cmp.Compare(a.Offset, b.Offset))
	})
	return err
}

// noteGroups names the groups whose positions are not compared, and what the switch would do to the others.
func (v *verifier) noteGroups(ctx context.Context, s *snapshot) error {
	if len(s.unfinished()) == 0 {
		return nil
	}
	for _, name := range s.theirGroups.names() {
		theirs, ours := s.theirGroups[name], s.ourGroups[name]
		switch err := cmp.Or(theirs.err, ours.err); {
		case err != nil:
			v.noteOnce("warning: %v; its positions are not copied", withAdvice(err))
		case theirs.hasMembers:
			v.noteOnce("group %q has members in Kafka, so its positions are not compared", name)
		case slices.Contains(slices.Collect(maps.Values(ours.hasEpoch)), true):
			v.noteOnce("group %q has committed in MortarMQ, so those positions are not compared", name)
		}
	}
	all, err := v.kafka.groups(ctx, groupQuery{keep: among(s.theirs), shares: true})
	if err != nil {
		return err
	}
	return v.noteSwitchEffects(ctx, s.survey, s.theirs, all)
}

// takeSnapshot reads Kafka's ends, and waits a while for the copy to reach them.
func (v *verifier) takeSnapshot(ctx context.Context) (s *snapshot, err error) {
	s = new(snapshot)
	s.survey, err = v.awaitPartitions(ctx)
	if err != nil {
		return nil, err
	}
	s.parts = s.mortar.existing(partitionsOf(s.topics...))
	s.theirs, err = v.awaitTransactions(ctx, s.parts)
	if err != nil {
		return nil, err
	}
	for began := time.Now(); ; {
		if err := v.refresh(ctx, s); err != nil {
			return nil, err
		}
		lagging := false
		mark := func(partition, int64, string, string) { lagging = true }
		s.comparePositions(mark)
		for _, p := range s.parts {
			s.compareExtents(p, mark)
		}
		if !lagging || time.Since(began) >= v.wait {
			return s, nil
		}
		if err := ctxtime.Sleep(ctx, idlePause); err != nil {
			return nil, err
		}
	}
}

// awaitTransactions returns Kafka's present extents, once the transactions in them have ended or v.wait has passed.
func (v *verifier) awaitTransactions(ctx context.Context, parts []partition) (map[partition]extent, error) {
	extents, err := v.kafka.extents(ctx, parts)
	for began := time.Now(); err == nil && heldOffsets(extents) > 0 && time.Since(began) < v.wait; {
		if err := ctxtime.Sleep(ctx, idlePause); err != nil {
			return nil, err
		}
		var stable map[partition]int64
		stable, err = v.kafka.offsets(ctx, parts, latestOffset, readCommitted)
		for p, e := range extents {
			extents[p] = extent{e.start, min(max(stable[p], e.stable), e.end), e.end}
		}
	}
	return extents, err
}

// awaitPartitions surveys both sides until the copy has all of Kafka's partitions, or v.wait has passed.
func (v *verifier) awaitPartitions(ctx context.Context) (*survey, error) {
	for began := time.Now(); ; {
		s, err := v.wholeSurvey(ctx)
		if err != nil {
			return nil, err
		}
		missing := func(p partition) bool { return !s.mortar.has(p) }
		if !slices.ContainsFunc(partitionsOf(s.topics...), missing) || time.Since(began) >= v.wait {
			return s, nil
		}
		if err := ctxtime.Sleep(ctx, idlePause); err != nil {
			return nil, err
		}
	}
}

func (v *verifier) refresh(ctx context.Context, s *snapshot) (err error) {
	s.ours, err = v.mortar.extents(ctx, s.parts)
	if err != nil {
		return err
	}
	s.theirsLater, err = v.kafka.extents(ctx, s.parts)
	if err != nil {
		return err
	}
	// The positions in a finished topic move on with its consumers.
	copying := groupQuery{keep: func(p partition) bool { return s.states[p.topic] == importwire.Copying }}
	s.theirGroups, err = v.kafka.groups(ctx, copying)
	if err != nil {
		return err
	}
	s.ourGroups = groups{}
	for name := range s.theirGroups {
		s.ourGroups[name] = group{}
	}
	return v.mortar.readPositions(ctx, s.ourGroups, copying)
}

type reportFunc func(p partition, offset int64, kind, detail string)

func (s *snapshot) compareExtents(p partition, report reportFunc) {
	ours, theirs, later := s.ours[p], s.theirs[p], s.theirsLater[p]
	copying := s.states[p.topic] == importwire.Copying
	if ours.start > later.start || (copying && ours.start < theirs.start) {
		report(p, ours.start, otherStart,
			fmt.Sprintf("Kafka starts at %d, and MortarMQ at %d", later.start, ours.start))
	}
	if ours.end < theirs.stable || (copying && ours.end > later.end) {
		report(p, ours.end, otherEnd, fmt.Sprintf("Kafka ends at %d, and MortarMQ at %d", later.stable, ours.end))
	}
}

func (s *snapshot) comparePositions(report reportFunc) {
	for _, name := range s.theirGroups.names() {
		g := s.theirGroups[name]
		if g.hasMembers || s.ourGroups[name].err != nil {
			continue
		}
		for p, at := range g.positions {
			switch here, ok := s.ourGroups[name].positions[p]; {
			case committedHere(name, s.ourGroups[name], p):
			case !ok:
				report(p, at.offset, otherPosition, fmt.Sprintf("group %q has no position in MortarMQ", name))
			case here.offset != at.offset:
				report(p, at.offset, otherPosition, fmt.Sprintf("group %q is at %d in MortarMQ", name, here.offset))
			case here != at:
				report(p, at.offset, otherPosition, fmt.Sprintf("group %q has other metadata in MortarMQ", name))
			}
		}
	}
}

func (v *verifier) compareMessages(ctx context.Context, s *snapshot, p partition) error {
	var set configs
	var now map[partition]int64
	err := v.retry.do(ctx, func() (err error) {
		if set, err = v.kafka.configs(ctx, p.topic); err == nil {
			now, err = v.mortar.offsets(ctx, []partition{p}, latestOffset, readCommitted)
		}
		return err
	})
	if err != nil {
		return err
	}
	start, end := max(s.theirs[p].start, s.ours[p].start), min(s.theirs[p].stable, s.ours[p].end)
	ourEnd := end
	if set.compacted() { // Kafka may have compacted with messages that came after the snapshot
		ourEnd = max(end, now[p])
	}
	c := comparison{
		end: end, compacted: set.compacted(), maxKeys: maxPendingKeys,
		open: func() (theirs, ours messageSource) {
			return newReader(v.kafka, v.retry, p, start, end), newReader(v.mortar, v.retry, p, start, ourEnd)
		},
		report:   func(offset int64, kind, detail string) { v.report(p, offset, kind, detail) },
		compared: func() { v.messages.Add(1) },
	}
	return c.run(ctx)
}
