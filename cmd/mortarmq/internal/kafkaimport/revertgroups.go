package kafkaimport

import (
	"context"
	"slices"
)

// groupReturn moves the groups back to Kafka. The switch file tells which positions were committed there meanwhile.
type groupReturn struct {
	*move
	file  *switchFile
	path  string
	ours  groups
	tails map[partition]*tail
	out   *transfer
}

// run returns the refusals of single groups.
func (g *groupReturn) run(ctx context.Context, tails []*tail) (refused []error, err error) {
	g.tails = map[partition]*tail{}
	for _, t := range tails {
		g.tails[t.partition] = t
	}
	g.out = &transfer{
		move: g.move, from: g.mortar, to: g.kafka, source: g.translated(), keeps: g.keepsPosition, unmoved: g.unmoved,
	}
	if err := g.retry.do(ctx, func() error { return g.out.plan(ctx) }); err != nil {
		return nil, err
	}
	g.record(true)
	if err := g.retry.do(ctx, func() error { return g.out.apply(ctx) }); err != nil {
		return nil, err
	}
	g.record(false)
	return g.out.refused, nil
}

// translated returns the groups with Kafka's offsets, in the partitions that have gone back.
func (g *groupReturn) translated() groups {
	all := groups{}
	for name, moved := range g.ours {
		moved.positions = positions{}
		for p, at := range g.ours[name].positions {
			if t := g.tails[p]; t != nil {
				moved.positions[p] = position{t.translate(at.offset), at.metadata}
			}
		}
		if len(moved.positions) > 0 || moved.err != nil {
			all[name] = moved
		}
	}
	return all
}

// keepsPosition implements transfer.keeps.
func (g *groupReturn) keepsPosition(name string, present group, p partition) bool {
	offset := present.positions[p].offset
	if present.isShare() && offset <= g.tails[p].theirs.start {
		return false // retention moves a start offset too
	}
	known, recorded := g.file.Positions[p.topic]
	if !recorded {
		return offset > g.out.source[name].positions[p].offset // a rewind looks like a commit on the other side
	}
	return !slices.Contains(known[name][p.index], offset)
}

// unmoved implements transfer.unmoved.
func (g *groupReturn) unmoved(name string, p partition) bool {
	return slices.Contains(g.file.Positions[p.topic][name][p.index], g.out.source[name].positions[p].offset)
}

// record saves the planned positions, so that another run does not take them for commits in Kafka. While they are
// pending, Kafka may have either those or the ones that they replace.
func (g *groupReturn) record(pending bool) {
	if g.dryRun || len(g.out.changes) == 0 {
		return
	}
	for name, set := range g.out.changes {
		for p, at := range set {
			offsets := []int64{at.offset}
			if old, ok := g.out.present[name].positions[p]; ok && pending {
				offsets = append(offsets, old.offset)
			}
			if known, recorded := g.file.Positions[p.topic]; recorded {
				g.file.Positions[p.topic] = known.with(name, p, offsets...)
			}
		}
	}
	if err := g.file.save(g.path); err != nil && pending {
		g.note("warning: %v; if the groups move on in MortarMQ, another run will need --overwrite-positions", err)
	}
}
