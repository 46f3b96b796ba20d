package bench

import (
	"fmt"
	"slices"
)

// goal is one thing that the broker is to reach, as a bound of a quotient or of a figure.
type goal struct {
	what string
	// value is the measured figure; ok is false where what it needs was not measured.
	value func(m *medians) (v float64, ok bool)
	bound float64
	most  bool // the bound is an upper one
	count bool // 0 is a result and not a missing figure
}

// medians looks figures up; one that is missing leaves bad set.
type medians struct {
	list []*group
	bad  bool
}

func (m *medians) of(workload, variant, system string, size int, f func(*Sample) float64) float64 {
	g := find(m.list, workload, variant, system, size)
	if g == nil {
		m.bad = true
		return 0
	}
	v := g.spread(f).median
	if v == 0 {
		m.bad = true
	}
	return v
}

// best returns the highest median of the durable peers, 0 and bad where there are none.
func (m *medians) best(workload, variant string, size int, f func(*Sample) float64) float64 {
	top := 0.0
	for _, g := range m.list {
		if g.workload == workload && g.variant == variant && g.size == size && isPeer(g.system) && g.samples[0].Durable {
			top = max(top, g.spread(f).median)
		}
	}
	if top == 0 {
		m.bad = true
	}
	return top
}

// quickest returns the lowest median of the durable peers, 0 where there are none.
func (m *medians) quickest(workload, variant string, size int, f func(*Sample) float64) float64 {
	least := 0.0
	for _, g := range m.list {
		if g.workload == workload && g.variant == variant && g.size == size && isPeer(g.system) && g.samples[0].Durable {
			if v := g.spread(f).median; least == 0 || v < least {
				least = v
			}
		}
	}
	return least
}

func (m *medians) peers(workload, variant string, size int, durable bool) (names []string) {
	for _, g := range m.list {
		if g.workload == workload && g.variant == variant && g.size == size && isPeer(g.system) && (g.samples[0].Durable || !durable) {
			names = append(names, g.system)
		}
	}
	return names
}

const (
	kib     = 1 << 10
	cluster = mortardName + "-3"
)

// publishRate is mortard's rate over a peer's in the pipelined publish run.
func publishRate(size int, peer string) func(*medians) (float64, bool) {
	return func(m *medians) (float64, bool) {
		return m.of("publish", "", mortardName, size, msgsPerSec) / m.of("publish", "", peer, size, msgsPerSec), !m.bad
	}
}

func clusterRate(size int, peer string) func(*medians) (float64, bool) {
	return func(m *medians) (float64, bool) {
		return m.of("cluster", "pipelined", cluster, size, msgsPerSec) / m.of("cluster", "pipelined", peer, size, msgsPerSec), !m.bad
	}
}

// overFloor is the median latency of one durable publish over that of a minimal durable server.
func overFloor(m *medians) (float64, bool) {
	return m.of("publish-sync", "", mortardName, kib, p50) / m.of(floorName, "", machineName, kib, p50), !m.bad
}

func partitionRate(n int) func(*medians) (float64, bool) {
	return func(m *medians) (float64, bool) {
		one := m.of("partitions", plural(1, "partition"), mortardName, kib, msgsPerSec)
		return m.of("partitions", plural(n, "partition"), mortardName, kib, msgsPerSec) / one, !m.bad
	}
}

func value(name string) func(*Sample) float64 {
	return func(s *Sample) float64 { return s.Values[name] }
}

var deliverP99 = orZero(func(s *Sample) *Quantiles { return s.DeliverLatency }, func(q *Quantiles) float64 { return q.P99 })

// goals are those of the project. Sizes are of values; quotients are those of the medians over all rounds.
func goals(list []*group) []goal {
	return slices.Concat(generalGoals(list), tailGoals(), dataPathGoals(), featureGoals())
}

func featureGoals() []goal {
	return slices.Concat(findGoals(), workQueueGoals(), delayGoals(), transactionGoals(), followerGoals(), kafkaGoals(), grantGoals(), consoleGoals(),
		compactionGoals(), transferGoals(), spreadGoals(), jobGoals())
}

// generalGoals are those for unbatched traffic, restarts and catch-up.
func generalGoals(list []*group) []goal {
	all := []goal{
		{what: "publish 100B / redis-always", value: publishRate(100, "redis-always"), bound: 2.5},
		{what: "publish 100B / nats-always", value: publishRate(100, "nats-always"), bound: 100},
		{what: "publish 100B / rabbitmq", value: publishRate(100, "rabbitmq"), bound: 12},
		{what: "publish 100B / redis-everysec", value: publishRate(100, "redis-everysec"), bound: 1},
		{what: "publish 1KiB / redis-always", value: publishRate(kib, "redis-always"), bound: 6},
		{what: "publish 1KiB / nats-always", value: publishRate(kib, "nats-always"), bound: 50},
		{what: "publish 1KiB / nats-default", value: publishRate(kib, "nats-default"), bound: 1},
		{what: "publish 1KiB / redis-everysec", value: publishRate(kib, "redis-everysec"), bound: 1},
		{what: "publish 1KiB / nsq-default", value: publishRate(kib, "nsq-default"), bound: 1},
		{what: "publish 16KiB / best durable peer", bound: 2, value: func(m *medians) (float64, bool) {
			return m.of("publish", "", mortardName, 16*kib, msgsPerSec) / m.best("publish", "", 16*kib, msgsPerSec), !m.bad
		}},
		{what: "publish 16KiB MB/s / disk write MB/s", bound: 0.25, value: func(m *medians) (float64, bool) {
			return m.of("publish", "", mortardName, 16*kib, mbPerSec) / m.of("disk", "", machineName, bandwidthBlock, mbPerSec), !m.bad
		}},
		{what: "one outstanding 1KiB: p50 / minimal server", value: overFloor, bound: 1.15, most: true},
		{what: "16 producers 1KiB / redis-always", bound: 1.5, value: func(m *medians) (float64, bool) {
			return m.of("producers", "", mortardName, kib, msgsPerSec) / m.of("producers", "", "redis-always", kib, msgsPerSec), !m.bad
		}},
		{what: "catch-up, warm cache: MB/s", bound: 1000, value: func(m *medians) (float64, bool) {
			return m.of("catchup", "", mortardName, catchupSize, mbPerSec), !m.bad
		}},
		{what: "catch-up, cold cache: MB/s / disk read MB/s", bound: 0.6, value: func(m *medians) (float64, bool) {
			return m.of("catchup", "", mortardName, catchupSize, value("cold_mb_per_s")) / m.of("disk-read", "", machineName, bandwidthBlock, mbPerSec), !m.bad
		}},
		{what: "publish 1KiB: CPU seconds per million", bound: 2.5, most: true, value: func(m *medians) (float64, bool) {
			return m.of("publish", "", mortardName, kib, cpu), !m.bad
		}},
		{what: "3 nodes, 1KiB: 1 000 messages/s", bound: 100, value: func(m *medians) (float64, bool) {
			return m.of("cluster", "pipelined", cluster, kib, msgsPerSec) / 1000, !m.bad
		}},
		{what: "3 nodes, 1KiB / nats-r3-always", value: clusterRate(kib, "nats-r3-always"), bound: 2.8},
		{what: "3 nodes, 1KiB / rabbitmq-3", value: clusterRate(kib, "rabbitmq-3"), bound: 4},
		{what: "3 nodes, 100B / nats-r3-always", value: clusterRate(100, "nats-r3-always"), bound: 2},
		{what: "3 nodes, 100B / rabbitmq-3", value: clusterRate(100, "rabbitmq-3"), bound: 4},
		{what: "3 nodes, one outstanding 1KiB: p50 / 500 us, or the best durable peer's", bound: 1, most: true, value: func(m *medians) (float64, bool) {
			allowed := 500.0
			if best := m.quickest("cluster", "one outstanding", clusterSyncSize, p50); best > allowed {
				allowed = best
			}
			return m.of("cluster", "one outstanding", cluster, clusterSyncSize, p50) / allowed, !m.bad
		}},
		{what: "1024 partitions / 1", value: partitionRate(1024), bound: 0.85},
		{what: "4096 partitions / 1", value: partitionRate(4096), bound: 0.65},
	}
	all = append(all, endToEndGoals()...)
	m := &medians{list: list}
	for _, peer := range m.peers("publish-sync", "", kib, true) {
		for _, q := range []struct {
			name string
			of   func(*Sample) float64
		}{{"p50", p50}, {"p99", p99}} {
			all = append(all, goal{what: "one outstanding 1KiB: " + q.name + " / " + peer, bound: 1, most: true, value: func(m *medians) (float64, bool) {
				return m.of("publish-sync", "", mortardName, kib, q.of) / m.of("publish-sync", "", peer, kib, q.of), !m.bad
			}})
		}
	}
	for _, peer := range m.peers("catchup", "", catchupSize, false) {
		all = append(all, goal{what: "catch-up, warm cache / " + peer, bound: 1, value: func(m *medians) (float64, bool) {
			return m.of("catchup", "", mortardName, catchupSize, mbPerSec) / m.of("catchup", "", peer, catchupSize, mbPerSec), !m.bad
		}})
	}
	return slices.Concat(all, restartGoals(list), absenceGoals(list))
}

// tailGoals are the goals for the tail latency of a broker that has just started.
func tailGoals() []goal {
	list := []goal{
		{what: "stalls in the first 10 000 publishes", most: true, count: true, value: func(m *medians) (float64, bool) {
			g := find(m.list, "stalls", "", mortardName, stallSize)
			if g == nil {
				return 0, false
			}
			return g.spread(func(s *Sample) float64 { return float64(len(s.Stalls)) }).median, true
		}},
		{what: "idle memory, MB", bound: 100, most: true, value: func(m *medians) (float64, bool) {
			return m.of("stalls", "", mortardName, stallSize, value(idleRSSKey)), !m.bad
		}},
	}
	// A longer warm-up or a lower rate would hide what this goal is about, so such runs are not judged.
	earlyP99 := func(s *Sample) float64 {
		if s.Rate != 5000 || s.WarmupSeconds != 1 {
			return 0
		}
		return p99(s)
	}
	for _, n := range []int{1, 4} {
		v := plural(n, "member")
		list = append(list, goal{what: "end to end at 5 000/s, 1 s warm-up, " + v + ": p99 / redis-always", bound: 0.8, most: true,
			value: func(m *medians) (float64, bool) {
				return m.of("end-to-end", v, mortardName, kib, earlyP99) / m.of("end-to-end", v, "redis-always", kib, earlyP99), !m.bad
			}})
	}
	return list
}

func endToEndGoals() (list []goal) {
	for _, n := range []int{1, 4} {
		v := plural(n, "member")
		list = append(list,
			goal{what: "fixed-rate end to end, " + v + ": p99 until arrival / disk p50", bound: 8, most: true, value: func(m *medians) (float64, bool) {
				return m.of("end-to-end", v, mortardName, kib, deliverP99) / m.of("disk", "", machineName, journalBlock(kib), p50), !m.bad
			}},
			goal{what: "fixed-rate end to end, " + v + ": p99 until ACK confirmed / disk p50", bound: 8, most: true, value: func(m *medians) (float64, bool) {
				return m.of("end-to-end", v, mortardName, kib, p99) / m.of("disk", "", machineName, journalBlock(kib), p50), !m.bad
			}},
			goal{what: "fixed-rate end to end, " + v + ": p99 until arrival / redis-always", bound: 0.6, most: true, value: func(m *medians) (float64, bool) {
				return m.of("end-to-end", v, mortardName, kib, deliverP99) / m.of("end-to-end", v, "redis-always", kib, deliverP99), !m.bad
			}},
			goal{what: "fixed-rate end to end, " + v + ": p99 until ACK confirmed / redis-always", bound: 0.6, most: true, value: func(m *medians) (float64, bool) {
				return m.of("end-to-end", v, mortardName, kib, p99) / m.of("end-to-end", v, "redis-always", kib, p99), !m.bad
			}},
			goal{what: "end-to-end throughput, " + v + " / best durable peer", bound: 3, value: func(m *medians) (float64, bool) {
				return m.of("end-to-end-max", v, mortardName, kib, msgsPerSec) / m.best("end-to-end-max", v, kib, msgsPerSec), !m.bad
			}})
	}
	return list
}

// restartGoals compare restarts with the most stored to those with the least, and the memory that storing it took.
func restartGoals(list []*group) []goal {
	var small, large *group
	for _, g := range list {
		if g.workload == "restart" && isMortard(g.system) {
			if small == nil {
				small = g
			}
			large = g
		}
	}
	if small == large {
		return nil
	}
	var all []goal
	for _, of := range []struct {
		what, name string
		bound      float64
	}{{"restart (clean)", "clean_restart_s", 1.5}, {"restart (killed)", "killed_restart_s", 1.5}, {"peak memory", "fill_peak_rss_mb", 1.3}} {
		all = append(all, goal{what: fmt.Sprintf("%s with %s / with %s", of.what, large.variant, small.variant), bound: of.bound, most: true,
			value: func(m *medians) (float64, bool) {
				return m.of("restart", large.variant, large.system, 0, value(of.name)) / m.of("restart", small.variant, small.system, 0, value(of.name)), !m.bad
			}})
	}
	return all
}

// absenceGoals compare publishes while a follower catches up with those of three healthy nodes.
func absenceGoals(list []*group) (all []goal) {
	for _, g := range list {
		if g.workload == "absence" {
			all = append(all, goal{what: "3 nodes: publish p99 while one catches up / while all are healthy", bound: 3, most: true,
				value: func(m *medians) (float64, bool) {
					return m.of(g.workload, g.variant, g.system, g.size, p99) / m.of(g.workload, g.variant, g.system, g.size, value("healthy_p99_us")), !m.bad
				}})
		}
	}
	return all
}

// round returns what a round has of the groups, nil where it has nothing.
func round(list []*group, n int) []*group {
	var own []*group
	for _, g := range list {
		of := *g
		of.samples = nil
		for _, s := range g.samples {
			if s.Round == n {
				of.samples = append(of.samples, s)
			}
		}
		if len(of.samples) > 0 {
			own = append(own, &of)
		}
	}
	return own
}

// byRound returns a goal's value in each round that has all it needs.
func (g *goal) byRound(list []*group) (values []float64) {
	for n := 1; ; n++ {
		own := round(list, n)
		if own == nil {
			return values
		}
		if v, ok := g.value(&medians{list: own}); ok {
			values = append(values, v)
		}
	}
}

func (g *goal) met(v float64) bool {
	if g.most {
		return v <= g.bound
	}
	return v >= g.bound
}

// spread returns a goal's value by the medians over all rounds, and the lowest and the highest of the rounds' own; false where
// not all it needs was measured.
func (g *goal) spread(list []*group) (spread, bool) {
	v, ok := g.value(&medians{list: list})
	if !ok {
		return spread{}, false
	}
	s := spread{v, v, v}
	if own := g.byRound(list); len(own) > 0 {
		s.low, s.high = slices.Min(own), slices.Max(own)
	}
	return s, true
}

var goalColumns = []string{"goal", "measured", "target", "result"}

// row returns a goal's cells under goalColumns.
func (g *goal) row(v spread) []string {
	measured, sign, verdict := v.String(), ">=", "missed"
	if g.count {
		measured = v.counts()
	}
	if g.most {
		sign = "<="
	}
	if g.met(v.median) {
		verdict = "met"
	}
	if g.met(v.low) != g.met(v.median) || g.met(v.high) != g.met(v.median) {
		verdict += ", not in every round"
	}
	return []string{g.what, measured, fmt.Sprint(sign, " ", g.bound), verdict}
}

// goalSheet says for every goal that was measured whether it is met, and whether every round by itself says the same.
func goalSheet(list []*group) sheet {
	s := sheet{title: "Goals", columns: goalColumns}
	missing := 0
	for _, g := range goals(list) {
		v, ok := g.spread(list)
		if !ok {
			missing++
			continue
		}
		s.rows = append(s.rows, g.row(v))
	}
	if len(s.rows) > 0 && missing > 0 {
		s.rows = append(s.rows, []string{fmt.Sprintf("%d more need other workloads or brokers", missing), "", "", ""})
	}
	return s
}
