package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/tests/history/check"
)

// addQueueFeatures gives some work queues order per key, and has some plans end with a redrive to one group.
func (p *Plan) addQueueFeatures(d dice) {
	for _, g := range p.groups {
		g.byKey = g.kind == sharedGroup && !g.has(hogs) && d.chance(60) // a hog would hold its key's other jobs back
	}
	failing := filter(p.groups, func(g *groupPlan) bool { return g.native() && (g.has(poisoned) || g.has(rejected)) })
	if len(failing) > 0 && !p.spread() && !p.mayTrim() && !p.compacted && !p.limited && d.chance(50) {
		p.redriven = oneOf(d, failing...)
	}
}

// redrive repairs the handlers of a group, and redrives its dead letters to it alone while the leader is killed. It
// follows finish, and keeps what happens apart from the history before.
func (r *run) redrive(ctx context.Context, g *groupPlan) error {
	w := r.workers[g]
	w.mu.Lock()
	w.repaired = true
	w.mu.Unlock()
	var earlier int
	r.rec.update(func(h *check.History) { earlier = len(h.Jobs) })

	from := r.rec.now()
	if err := r.within(ctx, func(ctx context.Context) error { return r.redriveInAFailover(ctx, g) }); err != nil {
		return err
	}
	r.rec.disturbed(check.Disturbance{What: "kill the leader in a redrive", From: from, Attempts: 1})
	if _, stuck := r.settle(ctx); stuck {
		return errors.New("the groups did not finish after the redrive")
	}
	var after check.Final
	err := r.within(ctx, func(ctx context.Context) error {
		return retry(ctx, "reading the log", func() (err error) {
			after, err = r.auditor.read(ctx)
			return errors.Join(err, r.auditor.checkSums())
		})
	})
	r.rec.update(func(h *check.History) {
		known := map[check.Position]bool{}
		for _, e := range h.Log {
			known[e.At] = true
		}
		copied := func(j *check.Job) bool { return !known[j.At] }
		later := slices.Clone(h.Jobs[earlier:])
		h.Redrive = &check.Redrive{
			Group: g.name, Copies: filter(after.Log, func(e check.Entry) bool { return !known[e.At] }),
			Jobs: filter(later, copied),
		}
		h.Jobs = append(h.Jobs[:earlier], slices.DeleteFunc(later, copied)...)
	})
	return err
}

// redriveInAFailover repeats the command until it succeeds.
func (r *run) redriveInAFailover(ctx context.Context, g *groupPlan) error {
	replicas := r.site.groups[0]
	leader := replicas.lastLeader()
	var killing sync.WaitGroup
	var relaunch error
	killing.Go(func() {
		sleep(ctx, time.Duration(r.plan.Seed%10)*15*time.Millisecond)
		replicas.nodes[leader].daemon().Kill()
		relaunch = replicas.nodes[leader].launch()
	})
	err := retry(ctx, fmt.Sprint("redriving ", g.name), func() error {
		return r.site.viaFollower(ctx, "dlq", "redrive", g.name, "--only-this-group")
	})
	killing.Wait()
	return errors.Join(err, relaunch, r.site.awaitHealthy(ctx))
}
