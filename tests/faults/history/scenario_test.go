package history

import (
	"fmt"
	"slices"
	"sync"
	"testing"
)

const maxScenarioSeed = 200_000

// scenario is a run of CI: the first basic seed whose plan is wanted and has no costly driver. Unlike a number, that
// survives changes to the tables. The run must make each of the events happen.
type scenario struct {
	wanted func(*Plan) bool
	events []event
	hint   uint64
	found  *Plan
}

// scenarios share one pass over the seeds, which goes only as far as the selected tests need.
var scenarios struct {
	sync.Mutex
	all  []*scenario
	next uint64
}

func newScenario(wanted func(*Plan) bool, events ...event) *scenario {
	s := &scenario{wanted: wanted, events: events}
	scenarios.all = append(scenarios.all, s)
	return s
}

func inProduction(wanted func(*Plan) bool, events ...event) *scenario {
	return newScenario(func(p *Plan) bool { return p.production && wanted(p) }, events...)
}

// tryFirst saves the search for a rare plan, for as long as the seed has one.
func (s *scenario) tryFirst(seed uint64) *scenario {
	s.hint = seed
	return s
}

// consider takes p if it is the first plan that fits.
func (s *scenario) consider(p *Plan) {
	isCostly := func(c clientPlan) bool { return c.driver.has(costly) }
	if s.found == nil && !slices.ContainsFunc(p.clients(), isCostly) && s.wanted(p) {
		s.found = p
	}
}

func (s *scenario) plan(t *testing.T) *Plan {
	t.Helper()
	scenarios.Lock()
	defer scenarios.Unlock()
	for _, other := range scenarios.all {
		if other.found == nil && other.hint != 0 {
			other.consider(NewPlan(other.hint, true))
		}
	}
	for ; s.found == nil; scenarios.next++ {
		if scenarios.next == maxScenarioSeed {
			t.Fatal("no seed has such a plan")
		}
		p := NewPlan(scenarios.next, true)
		for _, other := range scenarios.all {
			other.consider(p)
		}
	}
	return s.found
}

func (s *scenario) run(t *testing.T) {
	t.Parallel()
	runSeed(t, true, s.plan(t).Seed, s.events...)
}

// runScenarios runs each scenario as a parallel subtest.
func runScenarios(t *testing.T, list ...*scenario) {
	t.Parallel()
	for _, s := range list {
		t.Run(fmt.Sprint(s.plan(t).Seed), s.run)
	}
}

// interopLap returns the plans from which CI picks its runs with every driver. Any lap of seeds features every
// driver on every kind of topic. In this one, each of them and a spread topic also run in production, and JavaScript
// goes through a failover.
func interopLap(t *testing.T) []*Plan {
	t.Helper()
	lap := make([]*Plan, len(topologies))
	for first := 0; first < maxScenarioSeed; first += len(lap) {
		missing := slices.Clone(drivers)
		var failover, spread bool
		for i := range lap {
			p := NewPlan(uint64(first+i), false)
			p.dropKafkaHome()
			lap[i] = p
			failover = failover || (p.featuredDriver().name == "js" && p.failsOverInASurge())
			spread = spread || (p.production && p.spread())
			missing = slices.DeleteFunc(missing, func(d *driver) bool { return p.production && p.producesWith(d.name) })
		}
		if failover && spread && len(missing) == 0 {
			return lap
		}
	}
	t.Fatal("no lap has such plans")
	return nil
}
