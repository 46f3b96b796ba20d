package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	ms      = time.Millisecond
	watched = 10 * time.Second
)

// events is a number of events for each duration.
type events map[time.Duration]uint32

func (e events) distribution() stat.Distribution {
	var h stat.Histogram
	for d, n := range e {
		h.Add(d, n)
	}
	return h.Load()
}

// cluster is a watch in which node 0 leads. Its methods change what happened between the readings.
type cluster []Observation

// healthyCluster has had 10,000 publishes of a millisecond each.
func healthyCluster(nodes int) cluster {
	c, quick := make(cluster, nodes), events{ms: 10_000}
	for id := range c {
		c[id] = Observation{NodeID: id, Before: LatencyCounters{Leads: id == 0}, After: LatencyCounters{
			Leads: id == 0, UptimeUs: watched.Microseconds(), Flush: quick.distribution(),
			CPU: CPUCounters{CPUs: 2, RunUs: 2e6, WaitUs: 2e5, HostUs: 20e6},
		}}
		if id > 0 {
			c[0].After.Followers = append(c[0].After.Followers, FollowerCounters{id, quick.distribution(), 200})
		}
	}
	c.publishes(quick)
	c.queue(events{ms / 10: 10_000}, 0)
	return c
}

func (c cluster) publishes(e events)       { c[0].After.Publish = e.distribution() }
func (c cluster) flushes(id int, e events) { c[id].After.Flush = e.distribution() }
func (c cluster) cpu(id int) *CPUCounters  { return &c[id].After.CPU }

func (c cluster) queue(e events, backlogged uint64) {
	c[0].After.Stages[stat.StageQueue], c[0].After.Backlogged = e.distribution(), backlogged
}

func (c cluster) acks(id int, e events, roundTrip time.Duration) {
	c[0].After.Followers[id-1] = FollowerCounters{id, e.distribution(), roundTrip.Microseconds()}
}

func (c cluster) down(id int) {
	c[id].Missing = "did not respond"
	c.acks(id, nil, 0)
}

func (c cluster) throttle(id int, periods int64) {
	c.cpu(id).QuotaPeriods, c.cpu(id).ThrottledPeriods, c.cpu(id).ThrottledUs = 100, periods, periods*60_000
}

func (c cluster) compete(id int) { c.cpu(id).WaitUs = 14e6 }

func (c cluster) backlog() {
	c.publishes(events{300 * ms: 100_000})
	c.queue(events{295 * ms: 100_000}, 98_000)
}

// hideLeaderStalls stalls the leader's disk every second while the followers commit. Rounds queue behind each stall.
func (c cluster) hideLeaderStalls() {
	flushes := events{ms: 8500, 50 * ms: 500, 100 * ms: 500, 150 * ms: 500}
	c.flushes(0, flushes)
	c[0].After.Stages[stat.StageFlush] = flushes.distribution()
	c.commits(events{ms: 10_000})
}

func (c cluster) commits(e events) {
	c[0].After.Stages[stat.StageQuorum] = e.distribution()
	c.publishes(e)
}

var diagnoses = map[string]struct {
	nodes  int
	change func(cluster)
	cause  Cause
	says   string
}{
	"healthy":           {1, func(cluster) {}, CauseNone, "within 20 ms"},
	"a healthy cluster": {3, func(cluster) {}, CauseNone, "within 20 ms"},
	"idle on a busy host": {3, func(c cluster) {
		c.publishes(nil)
		c.compete(0)
	}, CauseNone, "No publish"},
	"busy, with threads that wait for each other": {1, func(c cluster) {
		*c.cpu(0) = CPUCounters{CPUs: 2, RunUs: 9e6, WaitUs: 8e6}
	}, CauseNone, ""},
	"one stall that the p99 does not reach": {1, func(c cluster) {
		c.publishes(events{ms: 10_000, 60 * ms: 50})
		c.flushes(0, events{ms: 9000, 60 * ms: 1})
	}, CauseNone, ""},
	"a quiet topic beside a backlog": {1, func(c cluster) {
		c.backlog()
		c.publishes(events{6 * ms: 100})
	}, CauseNone, ""},
	"a quota that throttled once":      {1, func(c cluster) { c.throttle(0, 1) }, CauseNone, ""},
	"mild competition without a delay": {1, func(c cluster) { c.cpu(0).WaitUs = 6e6 }, CauseNone, ""},
	"a node is down":                   {3, func(c cluster) { c.down(2) }, CauseNone, ""},

	"a quota that no histogram shows": {1, func(c cluster) { c.throttle(0, 40) }, CauseCPU, "quota in 40%"},
	"steal time":                      {1, func(c cluster) { c.cpu(0).StealUs = 5e6 }, CauseCPU, "25% of its host"},
	"other programs lengthen the flushes": {1, func(c cluster) {
		c.compete(0)
		c.publishes(events{50 * ms: 1000})
		c.flushes(0, events{ms: 200, 30 * ms: 200, 250 * ms: 1})
	}, CauseCPU, "other programs"},
	"mild competition explains a slow p99": {1, func(c cluster) {
		c.cpu(0).WaitUs = 6e6
		c.publishes(events{ms: 900, 50 * ms: 100})
	}, CauseCPU, "3 times as long"},
	"a quota builds a backlog": {1, func(c cluster) {
		c.backlog()
		c.throttle(0, 90)
	}, CauseCPU, "quota"},

	"a pause that no histogram shows": {1, func(c cluster) { c[0].After.PausedUs = 3e6 }, CauseCPU, "not run for 3000 ms"},
	"a pause during a flush": {1, func(c cluster) {
		c[0].After.PausedUs = 3e6
		c.publishes(events{ms: 200, 3000 * ms: 5})
		c.flushes(0, events{ms: 200, 3000 * ms: 1})
	}, CauseCPU, "did not run"},
	"a quota causes the pauses": {1, func(c cluster) {
		c[0].After.PausedUs = 3e6
		c.throttle(0, 90)
	}, CauseCPU, "quota"},

	"a slow disk beside a pause": {1, func(c cluster) {
		c[0].After.PausedUs = 3e5
		c.publishes(events{150 * ms: 1000})
		c.flushes(0, events{100 * ms: 100})
	}, CauseDisk, ""},
	"a slow disk builds a backlog": {1, func(c cluster) {
		c.backlog()
		c.flushes(0, events{50 * ms: 200})
	}, CauseDisk, "Node 0 has a slow disk"},
	"a slow disk beside a slight quota": {1, func(c cluster) {
		c.throttle(0, 3)
		c.publishes(events{800 * ms: 100})
		c.flushes(0, events{400 * ms: 25})
	}, CauseDisk, ""},
	"a slow disk on a busy host": {1, func(c cluster) {
		c.compete(0)
		c.publishes(events{150 * ms: 1000})
		c.flushes(0, events{100 * ms: 100})
	}, CauseDisk, ""},
	"one long stall": {1, func(c cluster) {
		c.publishes(events{ms: 9500, 400 * ms: 500})
		c.flushes(0, events{ms: 9000, 500 * ms: 1})
	}, CauseDisk, ""},
	"stalls that one waiting client rarely samples": {1, func(c cluster) {
		c.publishes(events{ms / 10: 20_000, 80 * ms: 100})
		c.flushes(0, events{ms / 10: 20_000, 80 * ms: 100})
	}, CauseDisk, ""},
	"a hung write": {1, func(c cluster) {
		c.publishes(nil)
		c[0].Before.Writes, c[0].After.Writes = []int64{0, 7}, []int64{0, 7}
		c.stall(0, watched, watched)
	}, CauseDisk, "hung"},
	"all disks are slow": {3, func(c cluster) {
		stalls := events{100 * ms: 100}
		c.publishes(stalls)
		c.flushes(0, stalls)
		c.acks(1, stalls, 0)
		c.acks(2, stalls, 0)
	}, CauseDisk, ""},
	"followers hide the leader's disk": {3, func(c cluster) { c.flushes(0, events{50 * ms: 200}) }, CauseDisk, "hide"},

	"hidden stalls beside overload": {3, func(c cluster) {
		c.hideLeaderStalls()
		c.backlog()
	}, CauseOverload, ""},
	"hidden stalls beside a quota": {3, func(c cluster) {
		c.hideLeaderStalls()
		c.throttle(0, 40)
		c.commits(events{ms: 9800, 60 * ms: 200})
	}, CauseCPU, "quota"},
	"hidden stalls beside a pause": {3, func(c cluster) {
		c.hideLeaderStalls()
		c[0].After.PausedUs = 5e5
	}, CauseCPU, "did not run"},
	"hidden stalls beside slow links": {3, func(c cluster) {
		c.hideLeaderStalls()
		late := events{25 * ms: 10_000}
		c.commits(late)
		c.acks(1, late, 24*ms)
		c.acks(2, late, 24*ms)
	}, CauseNetwork, ""},
	"hidden stalls beside slow responses": {3, func(c cluster) {
		c.hideLeaderStalls()
		c.publishes(events{90 * ms: 10_000})
	}, CauseUnknown, ""},
	"stalls that a second disk sometimes shares": {3, func(c cluster) {
		c.hideLeaderStalls()
		c.commits(events{ms: 9700, 60 * ms: 300})
		c.acks(2, events{ms: 8500, 100 * ms: 1500}, ms)
	}, CauseFollower, "Node 2"},
	"stalls while a follower is down": {3, func(c cluster) {
		c.hideLeaderStalls()
		c.down(1)
		c.commits(events{ms: 8500, 100 * ms: 1500})
	}, CauseDisk, "Node 0"},
	"stalls that outlast the leader's memory": {3, func(c cluster) {
		c.hideLeaderStalls()
		c.publishes(events{ms: 9500, 80 * ms: 500})
		c.queue(events{ms: 9500, 80 * ms: 500}, 300)
	}, CauseDisk, "Node 0"},

	"a follower's disk, with the other down": {3, func(c cluster) {
		c.down(1)
		c.publishes(events{90 * ms: 1000})
		c.acks(2, events{80 * ms: 1000}, ms)
		c.flushes(2, events{50 * ms: 200})
	}, CauseFollower, "Node 2 is a slow follower, with a p99 of 89 ms. Its flushes"},
	"a follower's quota lengthens the round trip": {3, func(c cluster) {
		c.acks(1, events{60 * ms: 1000}, 60*ms)
		c.throttle(1, 90)
	}, CauseFollower, "quota"},
	"a follower pauses": {3, func(c cluster) {
		c.acks(1, events{ms: 500, 200 * ms: 500}, 200*ms)
	}, CauseFollower, "hide"},
	"both followers stop on busy hosts": {3, func(c cluster) {
		c.compete(0)
		c.publishes(events{ms: 220, 600 * ms: 30})
		c.flushes(0, events{ms: 240, 21 * ms: 3})
		for id := 1; id <= 2; id++ {
			c[id].After.PausedUs = 6e5
			c.acks(id, events{ms: 220, 600 * ms: 8}, ms)
		}
	}, CauseFollower, "did not run for 600 ms"},
	"a starved leader reads acknowledgements late": {3, func(c cluster) {
		c.compete(0)
		c.publishes(events{ms: 200, 300 * ms: 50})
		c.flushes(0, events{ms: 200, 100 * ms: 2})
		c.acks(1, events{ms: 200, 150 * ms: 8}, ms)
		c.acks(2, events{ms: 200, 150 * ms: 8}, ms)
	}, CauseCPU, "Node 0"},
	"slow links": {3, func(c cluster) {
		c.publishes(events{42 * ms: 1000})
		c.flushes(0, events{ms: 1000, 30 * ms: 1})
		c.acks(1, events{81 * ms: 1000}, 80*ms)
		c.acks(2, events{41 * ms: 1000}, 40*ms)
	}, CauseNetwork, "Node 2 is a round trip of 40 ms"},
	"slow links between busy hosts": {3, func(c cluster) {
		c.publishes(events{60 * ms: 1000})
		for id := range 3 {
			c.compete(id)
			c.flushes(id, events{ms: 1000, 50 * ms: 1})
		}
		c.acks(1, events{58 * ms: 1000}, 52*ms)
		c.acks(2, events{58 * ms: 1000}, 52*ms)
	}, CauseNetwork, ""},
	"one slow link": {3, func(c cluster) { c.acks(1, events{81 * ms: 1000}, 80*ms) }, CauseNetwork, "hide"},

	"a standing backlog with one stall": {1, func(c cluster) {
		c.backlog()
		c.flushes(0, events{3 * ms: 3000, 200 * ms: 1})
	}, CauseOverload, "98% of them"},
	"a standing backlog beside some steal time": {1, func(c cluster) {
		c.backlog()
		c.cpu(0).StealUs = 2.4e6
	}, CauseOverload, ""},
	"the broker saturates its CPUs": {1, func(c cluster) {
		c.compete(0)
		c.cpu(0).RunUs = 19e6
		c.publishes(events{40 * ms: 1000})
		c.flushes(0, events{ms: 1000, 30 * ms: 20})
	}, CauseOverload, "95% of its CPUs"},

	"slow without a sign": {1, func(c cluster) { c.publishes(events{90 * ms: 1000}) }, CauseUnknown, "no measurement"},
	"a slow follower that commits do not need": {3, func(c cluster) {
		c.publishes(events{90 * ms: 1000})
		c.acks(1, events{90 * ms: 1000}, ms)
	}, CauseUnknown, ""},
	"slow deliveries": {1, func(c cluster) {
		c[0].After.Delivery = events{90 * ms: 1000}.distribution()
	}, CauseUnknown, ""},
	"the leader has no figures": {3, func(c cluster) { c[0].Missing = "is old" }, CauseUnknown, "with figures"},
	"the leader restarted":      {1, func(c cluster) { c[0].After.StartedAt = "later" }, CauseUnknown, ""},
	"the topic was deleted":     {1, func(c cluster) { c[0].After.TopicID = NoTopic }, CauseUnknown, "deleted"},
	"an election":               {3, func(c cluster) { c[0].After.Epoch++ }, CauseUnknown, "changed"},
	"an unhealthy leader":       {1, func(c cluster) { c[0].After.Problem = "read only" }, CauseUnknown, "read only"},
}

func TestDiagnose_NamesTheCause(t *testing.T) {
	for name, want := range diagnoses {
		c := healthyCluster(want.nodes)
		want.change(c)
		r := Diagnose("", watched, DefaultTarget, c)
		if r.Cause != want.cause || !strings.Contains(r.Summary, want.says) {
			t.Errorf("%s: got %s: %s; want %s: %s", name, r.Cause, r.Summary, want.cause, want.says)
		}
		if (r.Remedy == "") != (r.Cause == CauseNone) {
			t.Errorf("%s: the cause %s has the remedy %q", name, r.Cause, r.Remedy)
		}
		if r.Waits == nil {
			t.Errorf("%s: the waits would be null in JSON, and not a list", name)
		}
	}
}

func TestDiagnose_ReportsOnlyTheInterval(t *testing.T) {
	c := healthyCluster(3)
	c.down(2)
	earlier := events{time.Second: 500}.distribution()
	leader := &c[0]
	leader.Before.Publish, leader.After.Publish = earlier, leader.After.Publish.Plus(earlier)
	leader.Before.Delivery, leader.After.Delivery = earlier, events{ms: 3}.distribution() // a recreated topic
	leader.Before.Topics = []TopicCounters{{1, "idle", 5, 9e6}, {2, "old", 10, 8e6}, {3, "new", 1, 10}}
	leader.After.Topics = []TopicCounters{{1, "idle", 5, 9e6}, {2, "old", 12, 8e6 + 3000}, {4, "new", 4, 8000}}

	r := Diagnose("", watched, DefaultTarget, c)
	if r.Cause != CauseNone || r.Publish.Count != 10_000 || r.Publish.MaxMs != 1 || r.Delivery.Count != 3 {
		t.Errorf("got %+v", r)
	}
	if !slices.Equal(r.Topics, []TopicLatency{{"new", 4, 2}, {"old", 2, 1.5}}) {
		t.Errorf("the topics are %+v", r.Topics)
	}
	if len(r.Nodes) != 2 || r.Nodes[1].Ack.Count != 10_000 ||
		!slices.Equal(r.Missing, []MissingNode{{2, "node 2 did not respond"}}) {
		t.Errorf("the nodes are %+v, and missing are %+v", r.Nodes, r.Missing)
	}
}

func TestDiagnose_ALowerTargetFindsAShorterDelay(t *testing.T) {
	c, late := healthyCluster(3), events{13 * ms: 1000}
	c.commits(late)
	c.acks(1, late, 12*ms)
	c.acks(2, late, 12*ms)
	for target, want := range map[time.Duration]Cause{DefaultTarget: CauseNone, 5 * ms: CauseNetwork} {
		if r := Diagnose("", watched, target, c); r.Cause != want {
			t.Errorf("with a target of %v: got %s: %s", target, r.Cause, r.Summary)
		}
	}
}

func TestDiagnose_IdleCPUsDoNotChangeTheCause(t *testing.T) {
	for _, cpus := range []int{4, 64} {
		host := int64(cpus) * watched.Microseconds()
		for _, want := range []struct {
			cause   Cause
			cpu     CPUCounters
			flushes events
		}{
			{CauseCPU, CPUCounters{RunUs: 2e6, BusyUs: 3e6, StealUs: 5e6}, events{ms: 900, 60 * ms: 50}},
			{CauseDisk, CPUCounters{RunUs: 2e6, BusyUs: host / 2, StealUs: host / 100}, events{ms: 900, 60 * ms: 50}},
			{CauseOverload, CPUCounters{RunUs: 11e6, ThreadRunUs: map[string]int64{"7": 9.8e6}}, events{ms: 900}},
		} {
			c := healthyCluster(1)
			want.cpu.CPUs, want.cpu.HostUs = cpus, host
			*c.cpu(0) = want.cpu
			c.publishes(events{ms: 900, 60 * ms: 100})
			c.flushes(0, want.flushes)
			if r := Diagnose("", watched, DefaultTarget, c); r.Cause != want.cause {
				t.Errorf("with %d CPUs: got %s: %s; want %s", cpus, r.Cause, r.Summary, want.cause)
			}
		}
	}
}
