package history

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/mortarmq/mortarmq/client"
	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// In some plans, one group's retries are due only after an hour. Its failed messages move on only because an operator
// keeps retrying them, and dead-letters some, throughout the faults.

// addInterventions has its own dice, so the rest of a plan is the same without them.
func (p *Plan) addInterventions() {
	d := dice{rand.New(rand.NewPCG(p.Seed, 11))}
	groups := filter(p.groups, func(g *groupPlan) bool {
		ordersPartitions := g.kind == orderedGroup || p.makesOrdered(g) // their retry delays are limited
		return g.native() && !g.midway && !g.late && g.has(poisoned) && !g.has(hogs) && !ordersPartitions
	})
	if len(p.episodes) == 0 && len(groups) > 0 && d.chance(60) {
		oneOf(d, groups...).attended = true
	}
}

// makesOrdered reports whether a step may turn g into an ordered group.
func (p *Plan) makesOrdered(g *groupPlan) bool {
	return len(filter(p.steps, func(s *step) bool { return s.subject == g && s.change.name == makeOrdered })) > 0
}

// attended returns the group that the operator attends to, or nil.
func (p *Plan) attended() *groupPlan {
	for _, g := range p.groups {
		if g.attended {
			return g
		}
	}
	return nil
}

// operator attends to a group, through a node that follows.
type operator struct {
	run   *run
	group string
	// actedInFault is set once the current fault has had its dead letter, and faults counts those that had one.
	actedInFault bool
	faults       int
}

// attend runs until ctx ends.
func (o *operator) attend(ctx context.Context) {
	site := o.run.site
	for ctxtime.Sleep(ctx, settlePause) == nil {
		dialing, cancel := context.WithTimeout(ctx, requestTimeout)
		c, err := client.Dial(dialing, site.groups[0].follower(clientPort),
			append(site.security.clientOptions(operatorUser), client.WithLogger(nil))...)
		cancel()
		if err != nil {
			continue
		}
		for err == nil && ctxtime.Sleep(ctx, settlePause/2) == nil {
			err = o.act(ctx, clientadmin.New(c))
		}
		o.run.rec.log.Printf("the operator reconnects: %v", err)
		c.Close()
	}
}

// act retries the messages that wait. It dead-letters one of them in each fault, and one after its first retry.
func (o *operator) act(ctx context.Context, adm *clientadmin.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 4*requestTimeout)
	defer cancel()
	page, err := adm.Retries(ctx, topic, o.group, clientadmin.RetriesOptions{Limit: 1})
	if len(page.Retries) == 0 {
		return err
	}
	first, inFault := page.Retries[0], o.run.inFault.Load()
	at := check.Position{Partition: int(first.Partition), Sequence: first.Sequence}
	which := clientadmin.OneMessage(first.Partition, first.Sequence)
	o.actedInFault = o.actedInFault && inFault
	switch givenUp := o.run.happened(deadLetteredNow); {
	case !givenUp && o.run.happened(retriedNow):
		return o.deadLetter(ctx, adm, which, at)
	case givenUp && inFault && !o.actedInFault:
		o.actedInFault = true
		o.faults++
		if o.faults%2 == 0 {
			which, at.Sequence = clientadmin.AllWaitingIn(first.Partition), 0
		}
		return o.deadLetter(ctx, adm, which, at)
	case givenUp:
		which = clientadmin.AllWaiting()
	}
	r, err := adm.RetryNow(ctx, topic, o.group, which, clientadmin.RetryNowOptions{})
	o.run.count(retriedNow, int(r.Messages))
	return err
}

// deadLetter records its request before it sends it, since the run may end meanwhile.
func (o *operator) deadLetter(
	ctx context.Context, adm *clientadmin.Client, which clientadmin.Selection, at check.Position,
) error {
	rec, index := o.run.rec, 0
	rec.update(func(h *check.History) {
		index, h.GiveUps = len(h.GiveUps), append(h.GiveUps, check.GiveUp{Group: o.group, At: at, Sent: rec.now()})
	})
	r, err := adm.DeadLetterNow(ctx, topic, o.group, which, clientadmin.DeadLetterNowOptions{})
	rec.log.Printf("at %v: the operator dead-letters %s of %s: %+v, %v", rec.now(), at, o.group, r, err)
	rec.update(func(h *check.History) { h.GiveUps[index].Told = when(err == nil, rec.now()) })
	o.run.count(deadLetteredNow, int(r.Messages))
	return err
}

// retryDelays returns the value of --retry for a group.
func (g *groupPlan) retryDelays() string {
	if g.attended {
		return time.Hour.String()
	}
	return "20ms,50ms"
}
