package history

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// addQueueFeatures gives some work queues order per key, and has some plans end with a redrive to one group.
func (p *Plan) addQueueFeatures(d dice) {
	for _, g := range p.groups {
		g.byKey = g.kind == sharedGroup && !g.has(hogs) && d.chance(60) // see also combineBlockingJobs
	}
	failing := filter(p.groups, func(g *groupPlan) bool { return g.native() && (g.has(poisoned) || g.has(rejected)) })
	if len(failing) > 0 && !p.spread() && !p.mayTrim() && !p.compacted && !p.limited && d.chance(50) {
		p.redriven = oneOf(d, failing...)
		p.rejectAKey(p.redriven, len(p.steps))
	}
}

// planRedrive has a step redrive the dead letters of a group, whose handlers reject some earlier messages.
func (p *Plan) planRedrive(d dice, step int) {
	groups := filter(p.groups, func(g *groupPlan) bool { return g.native() && !g.midway && !g.late })
	var earlier []string
	for _, producer := range p.producers {
		for _, b := range slices.Concat(producer.waves[:2*step+1]...) {
			if len(b) > 0 && !b[0].Oversized &&
				(b[0].Decision == check.NoTransaction || b[0].Decision == check.Commit) {
				earlier = append(earlier, b[0].ID())
			}
		}
	}
	if len(groups) == 0 || len(earlier) == 0 {
		return
	}
	s := p.steps[step]
	s.change, s.subject = redrive, oneOf(d, groups...)
	p.rejectAKey(s.subject, step)
	for range 5 {
		if id := oneOf(d, earlier...); s.subject.special[id] == succeeds {
			s.subject.special[id] = rejected
		}
	}
}

// rejectAKey has a group reject several messages that precede a step and have the same key.
func (p *Plan) rejectAKey(g *groupPlan, step int) {
	var most []string
	for _, producer := range p.producers {
		byKey := map[string][]string{}
		for _, wave := range producer.waves[:2*step+1] {
			for _, m := range slices.Concat(wave...) {
				if m.Key == "" || g.special[m.ID()] != succeeds {
					continue
				}
				if byKey[m.Key] = append(byKey[m.Key], m.ID()); len(byKey[m.Key]) > len(most) {
					most = byKey[m.Key]
				}
			}
		}
	}
	for _, id := range most[:min(len(most), 6)] {
		g.special[id] = rejected
	}
}

// awaitDeadLetter may wait in vain, because an earlier fault or purge can have taken the messages that would fail.
func awaitDeadLetter(ctx context.Context, r *run, s *step) {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	for letters := 0; letters == 0 && ctxtime.Sleep(ctx, settlePause) == nil; {
		letters, _ = r.auditor.noteLetters(ctx, s.subject.name) // the loop tries again
	}
}

// redriveMidway repairs the handlers in half of the steps. In the others, the copies are dead-lettered again.
func redriveMidway(ctx context.Context, r *run, s *step) error {
	if s.pick%2 == 0 {
		r.workers[s.subject].repair()
	}
	if s.pick >= 2 {
		r.redriveOne(ctx, s.subject)
	}
	return r.redrive(ctx, s.subject)
}

// redriveOne redrives the oldest dead letter of one key. That leaves those before it waiting for a retry.
func (r *run) redriveOne(ctx context.Context, g *groupPlan) {
	_ = r.rec.redrive(g.name, true, func() error { // the outcome is recorded, and a complete redrive follows
		return r.site.viaFollower(ctx, redriveUser(g),
			"dlq", "redrive", g.name, "--only-this-group", "--key", "k0", "--limit", "1")
	})
}

// redrive repeats the command until it succeeds.
func (r *run) redrive(ctx context.Context, g *groupPlan) error {
	return retry(ctx, "redriving "+g.name, func() error {
		return r.rec.redrive(g.name, false, func() error {
			err := r.site.viaFollower(ctx, redriveUser(g), "dlq", "redrive", g.name, "--only-this-group")
			// The user's grants hide the group, so this is how it learns that there has never been a dead letter.
			// As after any success, the checker requires every earlier one to have been redriven.
			if err != nil && r.plan.production && strings.Contains(err.Error(), "no dead-letter topic") {
				return nil
			}
			return err
		})
	})
}

// redriveAtTheEnd lets all groups finish, repairs the handlers of one, and redrives its dead letters.
func (r *run) redriveAtTheEnd(ctx context.Context, g *groupPlan) error {
	if _, stuck := r.settle(ctx); stuck {
		return errors.New("the groups did not finish before the redrive")
	}
	err := retry(ctx, "reading the dead letters", func() error {
		_, err := r.auditor.noteLetters(ctx, g.name)
		return err
	})
	if err != nil {
		return err
	}
	r.workers[g].repair()
	r.redriveOne(ctx, g)
	defer r.rec.disturbed(check.Disturbance{What: "kill the leader in a redrive", From: r.rec.now(), Attempts: 1})
	return r.within(ctx, func(ctx context.Context) error { return r.redriveInAFailover(ctx, g) })
}

func (r *run) redriveInAFailover(ctx context.Context, g *groupPlan) error {
	replicas := r.site.groups[0]
	leader := replicas.lastLeader()
	var killing sync.WaitGroup
	var relaunch error
	killing.Go(func() {
		_ = ctxtime.Sleep(ctx, time.Duration(r.plan.Seed%10)*15*time.Millisecond)
		replicas.Nodes[leader].Daemon().Kill()
		relaunch = replicas.Nodes[leader].Launch()
	})
	err := r.redrive(ctx, g)
	killing.Wait()
	return errors.Join(err, relaunch, r.site.awaitLeaders(ctx))
}
