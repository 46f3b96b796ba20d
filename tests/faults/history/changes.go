package history

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// change is an administrator's request in the middle of a fault. It may fail, and its outcome is then unknown. A plan
// changes each setting at most once, so a request that takes effect late overwrites nothing.
type change struct {
	name   string
	weight func(p *Plan) int
	// plan, if set, completes the step.
	plan func(p *Plan, d dice, s *step)
	// retention marks a change of the retention, and trims one to a short time.
	retention, trims bool
	// prepare, if set, runs before the fault and waits until the change has something to work on.
	prepare func(ctx context.Context, r *run, s *step)
	// prolongs makes a fault that the cluster tolerates last until apply returns; see run.waitFor.
	prolongs bool
	// apply may outlast the fault. Its error ends the run.
	apply func(ctx context.Context, r *run, s *step) error
}

const (
	// maxGroups keeps a run cheap: every group handles every message.
	maxGroups     = 4
	longRetention = 30 * 24 * time.Hour
	// tuningConfig is a Kafka config that has no effect.
	tuningConfig = "segment.ms"
	makeOrdered  = "make a group ordered"
)

var noChange = &change{
	name: "no change", weight: always(1), apply: func(context.Context, *run, *step) error { return nil },
}

var changes = []*change{
	noChange,
	{name: "create a group", plan: planNewGroup, apply: createGroup, weight: func(p *Plan) int {
		return when(len(p.groups) < maxGroups, 3)
	}},
	{name: "subscribe to a new group", plan: planImplicitGroup, apply: subscribeOnce, weight: func(p *Plan) int {
		return when(len(p.groups) < maxGroups, 1+when(p.mayTrim(), 3))
	}},
	retentionChange("lengthen the retention", longRetention, false),
	retentionChange("shorten the retention", shortRetention, false),
	retentionChange("lengthen retention.ms", longRetention, true),
	retentionChange("shorten retention.ms", shortRetention, true),
	{
		name:   "set a Kafka config",
		weight: func(p *Plan) int { return when(!p.spread(), 1+when(p.compacted, 4)) },
		apply: func(ctx context.Context, r *run, _ *step) error {
			r.admin.alterConfig(ctx, tuningConfig, tuningConfig, "600000")
			return nil
		},
	},
	groupChange("shorten a lease", leaseMs, millis(shortestLease), []string{"--lease", shortestLease.String()},
		func(g *groupPlan) bool { return g.lastLease == defaultLease },
		func(g *groupPlan) { g.lastLease = shortestLease }),
	groupChange(makeOrdered, check.Ordered, "true", []string{"--ordered"},
		func(g *groupPlan) bool { return g.kind == plainGroup }, func(*groupPlan) {}),
}

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

func retentionChange(name string, to time.Duration, byKafka bool) *change {
	return &change{
		name: name, retention: true, trims: to == shortRetention,
		weight: func(p *Plan) int {
			changed := slices.ContainsFunc(p.steps, func(s *step) bool { return s.change != nil && s.change.retention })
			// On a compacted topic, Kafka's retention.ms is not the native retention.
			possible := !changed && p.retention != to && !(byKafka && (p.spread() || p.compacted))
			return when(possible, 1+when(p.retention > 0 || p.compacted, 3))
		},
		apply: func(ctx context.Context, r *run, _ *step) error {
			if byKafka {
				r.admin.alterConfig(ctx, check.RetentionMs, "retention.ms", millis(to))
			} else {
				r.admin.request(ctx, "", map[string]string{check.RetentionMs: millis(to)},
					"topics", "update", topic, "--retention", to.String())
			}
			return nil
		},
	}
}

// groupChange updates a setting of a group that suits it and exists from the start.
func groupChange(
	name, setting, value string, flags []string, suits func(*groupPlan) bool, note func(*groupPlan),
) *change {
	candidates := func(p *Plan) []*groupPlan {
		return filter(p.groups, func(g *groupPlan) bool { return g.native() && !g.midway && suits(g) })
	}
	return &change{
		name: name, weight: func(p *Plan) int { return when(len(candidates(p)) > 0, 2) },
		plan: func(p *Plan, d dice, s *step) {
			s.subject = oneOf(d, candidates(p)...)
			note(s.subject)
		},
		apply: func(ctx context.Context, r *run, s *step) error {
			r.admin.request(ctx, s.subject.name, map[string]string{setting: value},
				append([]string{"groups", "update", s.subject.name, "--topic", topic}, flags...)...)
			return nil
		},
	}
}

func planNewGroup(p *Plan, d dice, s *step) {
	s.subject = p.addGroup(d, p.anyDriver(d, consumes, offsets))
	s.subject.midway, s.subject.late = true, d.chance(30)
	if d.chance(40) {
		s.subject.kind = orderedGroup
	}
}

func createGroup(ctx context.Context, r *run, s *step) error {
	if r.plan.declaresLate(s.subject) {
		if err := r.createWithoutSettings(ctx, s.subject); err != nil {
			return err
		}
	}
	if err := r.admin.createGroup(ctx, s.subject); err != nil {
		return err
	}
	if !s.subject.late {
		r.workers[s.subject].start()
	}
	return nil
}

func planImplicitGroup(p *Plan, d dice, s *step) {
	g := p.addGroup(d, goClient)
	g.kind, g.lease, g.lastLease = plainGroup, defaultLease, defaultLease
	g.midway, g.implicit, g.late = true, true, true
	s.subject = g
}

// subscribeOnce creates a group by joining it, and leaves again.
func subscribeOnce(ctx context.Context, r *run, s *step) error {
	if err := r.workers[s.subject].visit(ctx); err != nil {
		return fmt.Errorf("joining %s: %w", s.subject.name, err)
	}
	return nil
}
