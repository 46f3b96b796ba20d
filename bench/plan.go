package bench

import (
	"cmp"
	"runtime"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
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
	stream, single := []string{systems.Floor, systems.Batch}, []string{systems.Floor, systems.Mortard}
	p := plan{
		rows.LargeRow:           {5, time.Second, stream},
		rows.SmallRow:           {4, time.Second, stream},
		rows.KeyedLargeRow:      {4, time.Second, stream},
		rows.ClusterRow:         {3, time.Second, []string{systems.Batch}},
		rows.SmallClusterRow:    {3, time.Second, []string{systems.Batch}},
		rows.SingleRow:          {3, 3 * time.Second / 2, single},
		rows.DeliveryRow(1000):  {3, pooledTurn, single},
		rows.TmpfsRow:           {3, rows.VariantTurn, []string{systems.Tmpfs}},
		rows.PreadRow:           {3, rows.VariantTurn, []string{systems.Pread}},
		rows.NeighborsRow:       {3, rows.NeighborTurn, []string{systems.Mortard}},
		rows.ClusterDeliveryRow: {3, pooledTurn, []string{systems.Mortard}},
	}
	for _, rate := range []int{10_000, 100_000, 200_000} {
		p[rows.DeliveryRow(rate)] = turns{3, 3 * time.Second / 2, single}
	}
	for _, rate := range []int{400_000, 800_000, 1_600_000} {
		p[rows.DeliveryRow(rate)] = turns{3, time.Second, single}
	}
	if shards := systems.UpToShards(cpus / 2); len(shards) > 1 { // the load generator needs the other half
		p[rows.ShardsRow] = turns{4, time.Second, shards}
	}
	return p
}

// basePlan compares two builds of mortard in about six minutes.
func basePlan() plan {
	stream := systems.WithBase([]string{systems.Batch})
	return plan{
		rows.LargeRow:          {10, time.Second, systems.WithBase([]string{systems.Floor, systems.Batch, systems.Franz})},
		rows.KeyedLargeRow:     {10, time.Second, systems.WithBase([]string{systems.Floor, systems.Batch})},
		rows.SmallRow:          {10, time.Second, stream},
		rows.ClusterRow:        {10, time.Second, stream},
		rows.SingleRow:         {12, time.Second / 2, systems.WithBase([]string{systems.Mortard})},
		rows.DeliveryRow(1000): {4, latencyTurn, systems.WithBase([]string{systems.Mortard})},
		rows.PeakRow:           {5, time.Second, systems.WithBase([]string{systems.Mortard})},
	}
}

// peerPlan compares mortard with Kafka in about ten minutes. RocketMQ adds its own time.
func peerPlan() plan {
	stream := []string{systems.Batch, systems.Franz, systems.Kafka, systems.RocketMQ}
	flushing := []string{systems.Floor, systems.KafkaFlush, systems.RocketMQFlush}
	delivery := turns{5, latencyTurn, []string{systems.Mortard, systems.Kafka, systems.RocketMQ}}
	return plan{
		rows.LargeRow:            {8, time.Second, slices.Concat(stream, flushing)},
		rows.SmallRow:            {8, time.Second, stream},
		rows.LargeBacklogRow:     {6, time.Second, stream},
		rows.DeliveryRow(1000):   delivery,
		rows.DeliveryRow(20_000): delivery,
	}
}

// natsPlan compares work queues in about three minutes.
func natsPlan() plan {
	p := plan{}
	for _, r := range rows.All() {
		if r.IsIn(rows.JobsSet) {
			p[r.Name] = defaultTurns(r)
		}
	}
	return p
}

// defaultTurns apply to a row that no plan has.
func defaultTurns(r *rows.Row) turns {
	t := turns{5, 2 * time.Second, r.Systems}
	if r.DefaultSystems != nil {
		t.entrants = r.DefaultSystems
	}
	if r.Job.Kind == load.Deliver && !r.IsIn(rows.DeployedSet) {
		t.length = latencyTurn
	}
	return turns{cmp.Or(r.DefaultRounds, t.rounds), cmp.Or(r.TurnLength, t.length), t.entrants}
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
	*rows.Row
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
	if slices.ContainsFunc(named, systems.IsJavaBroker) {
		p.add(peerPlan())
	}
	if slices.Contains(named, systems.NATS) {
		p.add(natsPlan())
	}
	overview := len(p) == 0
	if overview {
		p = overviewPlan(runtime.NumCPU())
	}
	for _, r := range rows.All() {
		t, planned := p[r.Name]
		selected := slices.Contains(c.Rows, r.Name)
		if len(c.Rows) == 0 {
			selected = planned || (len(c.Systems) > 0 && !r.Extra)
		}
		if !planned {
			t = defaultTurns(r)
		}
		if c.shortened {
			t.rounds, t.length = min(t.rounds, rows.LeastPairs), t.length/5
		}
		t = turns{cmp.Or(c.Rounds, t.rounds), cmp.Or(c.Duration, t.length), c.entrants(r, t.entrants)}
		if selected && len(t.entrants) > 0 {
			steps = append(steps, step{r, t, overview && planned && len(c.Rows) == 0 && r.InRateSeries()})
		}
	}
	return steps
}

// entrants returns the systems that run a row: those that were named, or else the defaults that are selected.
func (c *Config) entrants(r *rows.Row, defaults []string) []string {
	return slices.DeleteFunc(slices.Clone(r.Systems), func(name string) bool {
		if systems.IsBase(name) && c.Base == "" && !slices.Contains(c.Required, name) {
			return true
		}
		if len(c.Systems) > 0 {
			return !slices.Contains(c.Systems, name)
		}
		return !slices.Contains(defaults, name) || (systems.IsPeer(name) && !slices.Contains(c.Peers, name))
	})
}

// selectedSystems returns the systems that run in some row.
func (c *Config) selectedSystems() []string {
	steps := c.steps()
	return slices.DeleteFunc(systems.Names(), func(name string) bool {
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
	var started []host.Key
	for _, st := range c.steps() {
		if st.Steady == "" {
			continue
		}
		for _, name := range st.entrants {
			warmup, each := c.WarmupLimit/6, perPartition
			if systems.IsJavaBroker(name) {
				warmup, each = 2*c.WarmupLimit, perJavaPartition
			}
			if key := st.HostOf(systems.Named(name)); !slices.Contains(started, key) {
				started = append(started, key)
				total += warmup
			}
			setup := perTurn + each*time.Duration(st.Partitions*st.Nodes)
			total += time.Duration(st.rounds) * (setup + rows.SteadyLeadIn(st.length) + st.length)
		}
	}
	return total
}
