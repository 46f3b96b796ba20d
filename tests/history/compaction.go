package history

import (
	"context"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// A compacted topic is due as soon as the brokers allow. Where no group holds it back until the end, the run waits
// for a pass, kills the leader, and then starts two groups among the survivors: one through the Go client and one
// through franz-go.

const compactedMetric = "mortarmq_topic_compaction_removed_total"

func (p *Plan) addSurvivorGroups(d dice) {
	holdsBack := func(g *groupPlan) bool { return g.native() && (g.late || g.has(hogs)) }
	if !p.compacted || slices.ContainsFunc(p.groups, holdsBack) {
		return
	}
	franz := drivers[slices.IndexFunc(drivers, func(d *driver) bool { return d.name == "franz-go" })]
	for _, driver := range []*driver{goClient, franz} {
		g := p.addGroup(d, driver)
		g.late, g.midway, g.workers = true, true, g.workers[:1]
		if g.workers[0].viaFollower = p.nodes > 1; g.native() {
			p.survivors = g
			p.addFailures(d, g)
		}
	}
}

// readSurvivors is startLate for a plan with such groups.
func (r *run) readSurvivors(ctx context.Context) error {
	err := r.within(ctx, func(ctx context.Context) error {
		if r.site.programs.commit == "" { // earlier brokers remove nothing
			if err := retry(ctx, "waiting for compaction", func() error {
				sleep(ctx, settlePause) // it takes seconds, and metrics are costly
				return r.compacted()
			}); err != nil {
				return err
			}
		}
		if err := r.killLeaders(ctx, "kill the leader after a compaction"); err != nil {
			return err
		}
		return r.admin.createGroup(ctx, r.plan.survivors)
	})
	if err != nil {
		return err
	}
	return r.startLate(ctx)
}

// compacted returns an error unless a pass has removed a message, or none is left to compact.
func (r *run) compacted() error {
	g := r.site.groups[0]
	if err := g.probe(); err != nil {
		return err
	}
	var report stat.Report
	if err := g.nodes[g.lastLeader()].daemon().FetchJSON("/stats?leader=required&topic="+topic, &report); err != nil {
		return err
	}
	done := func(t stat.Topic) bool {
		c := t.Compaction
		return c != nil && c.UncompactedBytes == 0 && (c.Survivors > 0 || r.plan.mayTrim())
	}
	if slices.ContainsFunc(report.Topics, done) || r.site.sum(compactedMetric) > 0 {
		return nil
	}
	return errors.New("no pass has removed a message")
}
