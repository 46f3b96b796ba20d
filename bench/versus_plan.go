package bench

import (
	"cmp"
	"runtime"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// turns says who is measured in a row, how often, and for how long each time.
type turns struct {
	rounds   int
	length   time.Duration
	entrants []string
}

// plan has the turns of a run by the row's name.
type plan map[string]turns

const (
	// latencyTurn has 10 samples beyond p99.9 at 1,000 messages per second.
	latencyTurn = 10 * time.Second
	// Three turns of pooledTurn have as many together.
	pooledTurn = 3500 * time.Millisecond
)

// overviewPlan shows what mortard does on this machine, in under five minutes. Every row has at least three turns.
func overviewPlan(cpus int) plan {
	stream, single := []string{floorName, batchSystem}, []string{floorName, mortardName}
	p := plan{
		largeRow:           {5, time.Second, stream},
		smallRow:           {4, time.Second, stream},
		keyedLargeRow:      {4, time.Second, stream},
		clusterRow:         {3, time.Second, []string{batchSystem}},
		smallClusterRow:    {3, time.Second, []string{batchSystem}},
		singleRow:          {3, 3 * time.Second / 2, single},
		deliveryRow(1000):  {3, pooledTurn, single},
		tmpfsRow:           {3, variantTurn, []string{tmpfsSystem}},
		preadRow:           {3, variantTurn, []string{preadSystem}},
		neighborsRow:       {3, neighborTurn, []string{mortardName}},
		clusterDeliveryRow: {3, pooledTurn, []string{mortardName}},
	}
	for _, rate := range []int{10_000, 100_000, 200_000} {
		p[deliveryRow(rate)] = turns{3, 3 * time.Second / 2, single}
	}
	for _, rate := range []int{400_000, 800_000, 1_600_000} {
		p[deliveryRow(rate)] = turns{3, time.Second, single}
	}
	if shards := shardSystems(cpus / 2); len(shards) > 1 { // the load generator needs the other half
		p[shardsRow] = turns{4, time.Second, shards}
	}
	return p
}

// basePlan compares two builds of mortard in about six minutes.
func basePlan() plan {
	stream := withBase([]string{batchSystem})
	return plan{
		largeRow:          {10, time.Second, withBase([]string{floorName, batchSystem, franzSystem})},
		keyedLargeRow:     {10, time.Second, withBase([]string{floorName, batchSystem})},
		smallRow:          {10, time.Second, stream},
		clusterRow:        {10, time.Second, stream},
		singleRow:         {12, time.Second / 2, withBase([]string{mortardName})},
		deliveryRow(1000): {4, latencyTurn, withBase([]string{mortardName})},
		peakRow:           {5, time.Second, withBase([]string{mortardName})},
	}
}

// peerPlan compares mortard with Kafka in about ten minutes. RocketMQ adds its own time.
func peerPlan() plan {
	stream := []string{batchSystem, franzSystem, kafkaSystem, rocketSystem}
	flushing := []string{floorName, kafkaFlushSystem, rocketFlushSystem}
	delivery := turns{5, latencyTurn, []string{mortardName, kafkaSystem, rocketSystem}}
	return plan{
		largeRow:            {8, time.Second, slices.Concat(stream, flushing)},
		smallRow:            {8, time.Second, stream},
		largeBacklogRow:     {6, time.Second, stream},
		deliveryRow(1000):   delivery,
		deliveryRow(20_000): delivery,
	}
}

// natsPlan compares work queues in about three minutes.
func natsPlan() plan {
	p := plan{}
	for _, r := range versusRows() {
		if r.isIn(jobsSet) {
			p[r.name] = defaultTurns(r)
		}
	}
	return p
}

// defaultTurns apply to a row that no plan has.
func defaultTurns(r *row) turns {
	t := turns{5, 2 * time.Second, r.systems}
	if r.defaultSystems != nil {
		t.entrants = r.defaultSystems
	}
	if r.job.Kind == load.Deliver && !r.isIn(deployedSet) {
		t.length = latencyTurn
	}
	return turns{cmp.Or(r.defaultRounds, t.rounds), cmp.Or(r.turnLength, t.length), t.entrants}
}

// add merges another plan into p.
func (p plan) add(other plan) {
	for name, t := range other {
		old := p[name]
		p[name] = turns{max(old.rounds, t.rounds), max(old.length, t.length), slices.Concat(old.entrants, t.entrants)}
	}
}

// step is a row with its turns in this run.
type step struct {
	*row
	turns
	// rising marks a rate that is left out once mortard is saturated.
	rising bool
}

// steps applies the settings to the plan of the selected comparisons.
func (c *Config) steps() (steps []step) {
	p, named := plan{}, slices.Concat(c.Peers, c.Systems)
	if c.Base != "" {
		p.add(basePlan())
	}
	if slices.ContainsFunc(named, isJavaBroker) {
		p.add(peerPlan())
	}
	if slices.Contains(named, natsSystem) {
		p.add(natsPlan())
	}
	overview := len(p) == 0
	if overview {
		p = overviewPlan(runtime.NumCPU())
	}
	for _, r := range versusRows() {
		t, planned := p[r.name]
		selected := slices.Contains(c.Rows, r.name)
		if len(c.Rows) == 0 {
			selected = planned || (len(c.Systems) > 0 && !r.extra)
		}
		if !planned {
			t = defaultTurns(r)
		}
		if c.shortened {
			t.rounds, t.length = min(t.rounds, leastPairs), t.length/5
		}
		t = turns{cmp.Or(c.Rounds, t.rounds), cmp.Or(c.Duration, t.length), c.entrants(r, t.entrants)}
		if selected && len(t.entrants) > 0 {
			steps = append(steps, step{r, t, overview && planned && len(c.Rows) == 0 && r.inRateSeries()})
		}
	}
	return steps
}

// entrants returns the systems that run a row: those that were named, or else the defaults that are selected.
func (c *Config) entrants(r *row, defaults []string) []string {
	return slices.DeleteFunc(slices.Clone(r.systems), func(name string) bool {
		if isBase(name) && c.Base == "" && !slices.Contains(c.Required, name) {
			return true
		}
		if len(c.Systems) > 0 {
			return !slices.Contains(c.Systems, name)
		}
		return !slices.Contains(defaults, name) || (isPeer(name) && !slices.Contains(c.Peers, name))
	})
}

// selectedSystems returns the systems that run in some row.
func (c *Config) selectedSystems() []string {
	steps := c.steps()
	return slices.DeleteFunc(VersusSystems(), func(name string) bool {
		return !slices.ContainsFunc(steps, func(st step) bool { return slices.Contains(st.entrants, name) })
	})
}

// SteadyTime estimates how long the selected steady rows take on a machine with two CPUs.
func (c *Config) SteadyTime() (total time.Duration) {
	// A turn also waits for a quiet disk, and creates and deletes its partitions.
	const (
		perTurn          = 3 * time.Second
		perPartition     = time.Millisecond
		perJavaPartition = 8 * time.Millisecond
	)
	var started []hostKey
	for _, st := range c.steps() {
		if st.steady == "" {
			continue
		}
		for _, name := range st.entrants {
			warmup, each := c.WarmupLimit/6, perPartition
			if isJavaBroker(name) {
				warmup, each = 2*c.WarmupLimit, perJavaPartition
			}
			if key := st.hostOf(systemNamed(name)); !slices.Contains(started, key) {
				started = append(started, key)
				total += warmup
			}
			setup := perTurn + each*time.Duration(st.partitions*st.nodes)
			total += time.Duration(st.rounds) * (setup + steadyLeadIn(st.length) + st.length)
		}
	}
	return total
}
