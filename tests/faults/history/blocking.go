package history

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// combineBlockingJobs brings jobs that hog or kill their worker together with order and with RocketMQ. It has its own
// dice, so it changes no other draw.
func (p *Plan) combineBlockingJobs() {
	d := dice{rand.New(rand.NewPCG(p.Seed, 9))}
	for _, g := range p.groups {
		id := messageID(p.producers[0].name, d.between(1, 20))
		switch {
		case g.has(hogs):
			// After a clean stop, a remote lease that its worker missed would hold the key for longer than the run.
			g.byKey = d.chance(50) && !g.leasesRemotely()
		case !g.native() || g.midway || g.special[id] != succeeds || !d.chance(20):
		case g.kind == orderedGroup:
			g.special[id] = crashes
		// For these conditions, see addBlockingJobs and addSurvivorGroups.
		case g.workers[0].driver == rocketPushConsumer && !p.spread() && p.survivors == nil &&
			!(g.has(crashes) && g.leasesRemotely()):
			g.special[id] = hogs
		}
	}
}

// heldByHog returns how many messages of a group may be unfinished for as long as a job hogs its worker: that one and,
// with order per key, the later ones of its key.
func (r *run) heldByHog(ctx context.Context, g *groupPlan) (held uint64, err error) {
	hog := r.workers[g].hoggingJob()
	if hog == nil || !g.byKey || hog.Key == "" {
		return when(hog != nil, uint64(1)), nil
	}
	final, err := r.auditor.read(ctx)
	if err != nil {
		return 0, err
	}
	behind := filter(final.Log, func(e check.Entry) bool {
		return e.Key == hog.Key && e.At.Partition == hog.At.Partition && e.At.Sequence > hog.At.Sequence
	})
	return 1 + uint64(len(behind)), nil
}

// mayHaveResumed reports whether a hog may still hold its message although another worker got it. A leader that is
// stepping down can make a delivery that is never committed, and the hog then resumes its lease at the next leader.
func mayHaveResumed(redelivered *check.Job, disturbances []check.Disturbance) bool {
	return redelivered.Acknowledged == 0 && slices.ContainsFunc(disturbances, func(d check.Disturbance) bool {
		return d.RoleChange && d.From <= redelivered.Started && redelivered.Started <= d.To
	})
}
