package history

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// hostFault is trouble on the brokers' hosts that they must ride out. Unlike a step's fault it excuses nothing, and it
// lasts through one or more steps.
type hostFault interface {
	fmt.Stringer
	// prepare edits the nodes of a replica group before they start.
	prepare(d *deployment, g *replicaGroup) error
	// begin starts the fault while all nodes are healthy. The run calls end likewise, unless it breaks off first.
	begin(ctx context.Context, r *run, g *replicaGroup) (end func(context.Context) error, err error)
}

// episode is a host fault that begins before the step first, and ends after the step last.
type episode struct {
	fault                     hostFault
	replicaGroup, first, last int
}

func (e episode) String() string {
	return fmt.Sprintf("steps %d to %d: %s (%s)", e.first, e.last, e.fault, replicaGroupName(e.replicaGroup))
}

// addHostFaults has its own dice and only adds episodes, so the rest of a plan is the same without them.
func (p *Plan) addHostFaults() {
	d := dice{rand.New(rand.NewPCG(p.Seed, 10))}
	draw := func(f hostFault) episode {
		first := d.IntN(len(p.steps))
		return episode{f, d.IntN(p.replicaGroups), first, d.between(first, len(p.steps)-1)}
	}
	if d.chance(30) {
		p.episodes = append(p.episodes, draw(stalledLog{}))
	}
	if p.production && d.chance(30) {
		e := draw(handshakeStorm{})
		e.last = e.first // the crowd is in by then
		p.episodes = append(p.episodes, e)
	}
	if p.noticesAWrongClock() && d.chance(70) {
		restores := func(s *step) bool { return s.fault.alone }
		shift := drawClockShift(d, p.nodes)
		if p.nodes == 1 && shift.by < 0 && shift.by > -time.Hour && slices.ContainsFunc(p.steps, restores) {
			shift.by -= time.Hour // a restore counts as a forward step, which a standalone broker lets its host take back
		}
		e := draw(shift)
		// A restored broker has no earlier time to compare its clock with.
		if !slices.ContainsFunc(p.steps[e.first:e.last+1], restores) {
			p.episodes = append(p.episodes, e)
		}
	}
}

// DropHostFaults leaves only the faults of the plan's steps, so it also drops the operator's interventions.
func (p *Plan) DropHostFaults() {
	p.episodes, p.droppedHostFaults = nil, len(p.episodes) > 0
	if g := p.attended(); g != nil {
		g.attended, p.droppedHostFaults = false, true
	}
}

// findEpisode returns the plan's host fault of type F, and when it happens.
func findEpisode[F hostFault](p *Plan) (fault F, e episode, found bool) {
	for _, e := range p.episodes {
		if fault, found = e.fault.(F); found {
			return fault, e, true
		}
	}
	return fault, episode{}, false
}

// hostFaults begins and ends the episodes of a run.
type hostFaults struct {
	run *run
	// ends has the functions that end the current episodes, by their last step.
	ends map[int][]func(context.Context) error
}

func (h *hostFaults) beforeStep(ctx context.Context, step int) error {
	r := h.run
	for _, e := range filter(r.plan.episodes, func(e episode) bool { return e.first == step }) {
		r.rec.log.Printf("at %v: %s", r.rec.now(), e)
		err := r.within(ctx, func(ctx context.Context) error {
			if err := r.site.awaitLeaders(ctx); err != nil {
				return err
			}
			end, err := e.fault.begin(ctx, r, r.site.groups[e.replicaGroup])
			h.ends[e.last] = append(h.ends[e.last], end)
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", e, err)
		}
	}
	return nil
}

func (h *hostFaults) afterStep(ctx context.Context, step int) error {
	for _, end := range h.ends[step] {
		if err := h.run.within(ctx, end); err != nil {
			return fmt.Errorf("ending a host fault after step %d: %w", step, err)
		}
	}
	return nil
}
