package kafkaimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// transfer moves groups from one side to the other. A position that was committed on the destination stays. Any other
// is replaced, even by a lower one.
type transfer struct {
	*move
	from, to *cluster
	// source has the groups to move, with offsets as the destination counts them.
	source groups
	// keeps reports whether a group's position in p was committed on the destination. present is the group there.
	keeps func(name string, present group, p partition) bool
	// unmoved, if set, reports whether the source's position is still a copy. Ignoring that needs no warning.
	unmoved func(name string, p partition) bool
	// following is set for a transfer that repeats every few seconds.
	following bool

	// present has the source's groups as the destination had them.
	present groups
	// changes has the positions to store, for each group that can move.
	changes map[string]positions
	refused []error
}

// committedHere implements transfer.keeps for the consumer groups of a topic that is being imported.
func committedHere(_ string, present group, p partition) bool { return present.hasEpoch[p] }

// plan decides what to store, and changes nothing.
func (t *transfer) plan(ctx context.Context) error {
	listed, err := t.to.listGroups(ctx)
	if err != nil {
		return err
	}
	t.present, t.changes, t.refused = groups{}, map[string]positions{}, nil
	for name, g := range t.source {
		present := group{kind: g.kind, hasMembers: listed[name].hasMembers}
		if other, ok := listed[name]; ok && other.isShare() != g.isShare() {
			present.err = exit.Refusedf("group %q is a share group on only one side; delete it in %s", name, t.to.name)
		}
		t.present[name] = present
	}
	if err := t.to.readPositions(ctx, t.present, groupQuery{keep: anyPartition}); err != nil {
		return err
	}
	for _, name := range t.source.names() {
		err := cmp.Or(t.source[name].err, t.present[name].err)
		if err == nil {
			err = t.planGroup(name)
		}
		// No consumer can resume under an invalid id, so waiting for a remedy would protect nobody.
		if errors.Is(err, kerr.InvalidGroupID) && !t.source[name].isShare() {
			t.noteOnce("warning: group %q stays behind, because its id is not valid in %s; to move its consumers, "+
				"let them commit under another id first", name, t.to.name)
		} else if err != nil {
			t.refused = append(t.refused, groupRefusal(name, err))
		}
	}
	return nil
}

func (t *transfer) planGroup(name string) error {
	present, changes := t.present[name], positions{}
	// Storing a position again restarts its expiry. For a share group it would repeat finished jobs.
	renews := !t.following && !present.hasMembers && !present.isShare()
	var conflicts []partition
	for p, at := range t.source[name].positions {
		there, exists := present.positions[p]
		switch {
		case exists && !t.overwrite && t.keeps(name, present, p):
			// A worker that has only connected here puts its queue at the end, without finishing anything.
			if present.isShare() && !t.to.isSource && there.offset > at.offset {
				return exit.Refusedf("share group %q starts at offset %d of %v in %s but at %d in %s, so it could "+
					"skip jobs; to take the lower offset, pass --overwrite-positions",
					name, there.offset, p, t.to.name, at.offset, t.from.name)
			}
			if there.offset != at.offset && (t.unmoved == nil || !t.unmoved(name, p)) {
				conflicts = append(conflicts, p)
			}
		case !exists || there != at || renews:
			changes[p] = at
		}
	}
	if len(conflicts) > 0 {
		t.noteConflicts(name, conflicts)
	}
	if len(changes) > 0 && present.hasMembers {
		return exit.Refusedf("group %q has members in %s, so its positions cannot be stored there; stop its consumers",
			name, t.to.name)
	}
	t.changes[name] = changes
	return nil
}

func (t *transfer) noteConflicts(name string, parts []partition) {
	detail := ""
	if !t.following { // the figures would make each round's warning a new one
		p := slices.MinFunc(parts, partition.compare)
		detail = fmt.Sprintf(" (%s: offset %d instead of %d)", describePartitions(parts),
			t.present[name].positions[p].offset, t.source[name].positions[p].offset)
	}
	t.noteOnce("warning: group %q has been used on both sides, and keeps its positions in %s%s; to take %s's, pass "+
		"--overwrite-positions", name, t.to.name, detail, t.from.name)
}

// apply carries out the plan, and can be repeated. A refused group does not hold up the others. In a dry run it only
// checks the configs.
func (t *transfer) apply(ctx context.Context) error {
	for _, name := range slices.Sorted(maps.Keys(t.changes)) {
		if err := t.applyGroup(ctx, name, t.changes[name]); isPermanent(err) {
			t.refused = append(t.refused, groupRefusal(name, err))
			delete(t.changes, name)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (t *transfer) applyGroup(ctx context.Context, name string, set positions) (err error) {
	share := t.source[name].isShare()
	switch {
	case t.dryRun || len(set) == 0:
	case share:
		err = t.to.setStartOffsets(ctx, name, set)
	default:
		err = t.to.commit(ctx, name, set, !t.to.isSource && !t.overwrite)
	}
	if err != nil || !share {
		return err
	}
	// The configs come second, because MortarMQ grants the right to change them by the group's topics.
	err = t.copyShareConfigs(ctx, name)
	if isPermanent(err) {
		t.noteOnce("warning: check the configs of share group %q in %s yourself: %v", name, t.to.name, withAdvice(err))
		return nil
	}
	return err
}
