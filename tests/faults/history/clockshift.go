package history

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
	"github.com/mortarmq/mortarmq/tests/harness"
)

const (
	// A broker that is built with clockTag adds the duration in the file that clockVariable names to its wall clock.
	clockTag      = "clockshift"
	clockVariable = "MORTARMQ_TEST_CLOCK_FILE"
	skewMetric    = "mortarmq_clock_skew_seconds"
	// maxLeaderSkew is how wrong a clock may be before its node hands the leadership over.
	maxLeaderSkew = time.Minute

	// agingRetention outlasts a run, unless a broker believes a clock that is hours off.
	agingRetention = time.Hour
	// probeDelay is long enough for a wrong clock to cut it by more than check.ShiftSlack.
	probeDelay = 6 * time.Second
	delayedKey = "delayed"

	day = 24 * time.Hour
)

var shifts = []time.Duration{5 * time.Second, 40 * time.Second, 10 * time.Minute, 9 * time.Hour, 30 * day, 365 * day}

// clockShift sets the wall clock of one node ahead or back, and later corrects it.
type clockShift struct {
	by time.Duration
	// follower, if not 0, selects the node with that distance from the leader.
	follower int
	// The clock may change while the node is down, at the shift or at the correction.
	shiftedDown, correctedDown bool
}

func drawClockShift(d dice, nodes int) clockShift {
	c := clockShift{
		by:       oneOf(d, shifts...) * oneOf[time.Duration](d, 1, 1, -1),
		follower: oneOf(d, 0, 0, 1, 2), shiftedDown: d.chance(40), correctedDown: d.chance(30),
	}
	if nodes == 1 && c.by > 0 && c.by <= day {
		c.by += day // a standalone broker takes a smaller step for a correction, and follows it
	}
	return c
}

func (c clockShift) String() string {
	node := "the leader"
	if c.follower > 0 {
		node = "a follower, if any,"
	}
	return fmt.Sprintf("shift the clock of %s by %v%s, and correct it%s", node, c.by,
		when(c.shiftedDown, " across a restart"), when(c.correctedDown, " across a restart"))
}

// noticesAWrongClock reports whether the plan can have delayed messages, and a retention that must remove nothing.
func (p *Plan) noticesAWrongClock() bool {
	return !p.compacted && !p.mayTrim() && slices.ContainsFunc(p.producers, (*producerPlan).probesDelays) &&
		slices.ContainsFunc(p.groups, func(g *groupPlan) bool { return g.native() && !g.late && !g.midway })
}

func (p *producerPlan) probesDelays() bool {
	// RocketMQ cannot delay a message with a key.
	return p.driver.has(delays) && !p.driver.has(transactions) && p.driver != rocketProducer && p.quota == 0
}

func (p *Plan) shiftsAClock() bool {
	_, _, found := findEpisode[clockShift](p)
	return found
}

// firstRetention returns the retention with which the topic is created.
func (p *Plan) firstRetention() time.Duration {
	if p.shiftsAClock() {
		return agingRetention
	}
	return p.retention
}

func clockFile(n *node) string { return n.LogPath + ".clock" }

// prepare gives all nodes the hook, because the elections decide which one the shift hits.
func (clockShift) prepare(d *deployment, g *replicaGroup) error {
	for _, n := range g.Nodes {
		n.Binary, n.Env = d.programs.path(shiftableBroker), append(n.Env, clockVariable+"="+clockFile(n))
	}
	return nil
}

func (c clockShift) begin(ctx context.Context, r *run, g *replicaGroup) (func(context.Context) error, error) {
	clock := nodeClock{r, g, g.Nodes[(g.lastLeader()+c.follower)%len(g.Nodes)]}
	var index int
	r.rec.update(func(h *check.History) {
		index = len(h.Shifts)
		h.Shifts = append(h.Shifts, check.Shift{From: r.rec.now(), ReplicaGroup: g.Name})
	})
	if err := clock.set(ctx, c.by, c.shiftedDown); err != nil {
		return nil, err
	}
	r.count(clocksShifted, 1)
	if len(g.Nodes) > 1 {
		if err := clock.offerLeadership(ctx, c.by); err != nil {
			return nil, err
		}
	}
	r.sendDelayed() // these wait through the step's fault
	return func(ctx context.Context) error {
		if err := clock.set(ctx, 0, c.correctedDown); err != nil {
			return err
		}
		r.count(clocksCorrected, 1)
		r.rec.update(func(h *check.History) { h.Shifts[index].To = r.rec.now() })
		return nil
	}, nil
}

// sendDelayed sends messages that a wrong clock would deliver early, and returns their producer.
func (r *run) sendDelayed() *producer {
	p := filter(r.producers, func(p *producer) bool { return p.probesDelays() })[0]
	for range 3 {
		p.extra++
		content := check.Content{Key: delayedKey, Value: messageID(p.name, p.count+p.extra) + ":"}
		p.send(burst{{Message: check.Message{Content: content, Delay: probeDelay}}})
	}
	return p
}

// nodeClock is the wall clock of one node.
type nodeClock struct {
	run   *run
	group *replicaGroup
	node  *node
}

// set changes the clock while delayed messages wait, and returns when the node reports the new skew.
func (c nodeClock) set(ctx context.Context, shift time.Duration, whileDown bool) error {
	r, n := c.run, c.node
	p := r.sendDelayed()
	deadline := time.Now().Add(probeDelay / 3)
	for p.busy() && time.Now().Before(deadline) && ctxtime.Sleep(ctx, pollPause) == nil {
	}
	if whileDown {
		what := "restart " + n.Name + " with another clock"
		defer r.rec.disturbed(check.Disturbance{What: what, From: r.rec.now(), ReplicaGroup: c.group.Name, Attempts: 1})
		n.Kill()
	}
	r.rec.log.Printf("at %v: the clock of %s is off by %v", r.rec.now(), n.Name, shift)
	temporary := clockFile(n) + ".new"
	err := errors.Join(os.WriteFile(temporary, []byte(shift.String()), 0o600), os.Rename(temporary, clockFile(n)))
	if err == nil && whileDown {
		err = n.Launch()
	}
	if err != nil {
		return err
	}
	if err := retry(ctx, "reporting the skew", func() error { return c.reports(ctx, shift) }); err != nil {
		return err
	}
	return r.site.awaitLeaders(ctx)
}

// reports returns an error unless the node is healthy, and its gauge and health text show the shift. The gauge
// compares the host's clock with the broker's time, so the latter is still right then.
func (c nodeClock) reports(ctx context.Context, shift time.Duration) error {
	noted := func(ok bool, state string) bool { return ok && (shift == 0 || strings.Contains(state, "clock")) }
	if err := c.node.Probe(noted); err != nil {
		return err
	}
	skew, found := scrape(c.node, skewMetric)
	if !found || math.Abs(skew-shift.Seconds()) > check.ShiftSlack.Seconds() {
		_ = ctxtime.Sleep(ctx, settlePause) // metrics are costly
		return fmt.Errorf("%s has %s %v (present: %v), want %v", c.node.Name, skewMetric, skew, found, shift.Seconds())
	}
	return nil
}

// offerLeadership tries to make the node the leader, which applies retention at once. If its clock is too wrong to
// lead, the offer may be refused, and another node must lead in the end.
func (c nodeClock) offerLeadership(ctx context.Context, shift time.Duration) error {
	r, g := c.run, c.group
	d := check.Disturbance{
		What: "offer the leadership to " + c.node.Name, From: r.rec.now(), ReplicaGroup: g.Name, Planned: true,
	}
	defer r.rec.disturbed(d)
	if g.lastLeader() != c.node.ID {
		_, _ = r.site.mortarmq(ctx, g, "leader", "transfer", fmt.Sprint(c.node.ID), "--timeout="+changeGrace.String())
	}
	if shift.Abs() > maxLeaderSkew {
		leads := func(n *node) bool { return n != c.node && n.Probe(harness.Leads) == nil }
		err := retry(ctx, "leaving the leadership to a node with the right time", func() error {
			return when(!slices.ContainsFunc(g.Nodes, leads), errors.New("no other node leads"))
		})
		if err != nil {
			return err
		}
		r.count(wrongClocksPassedOver, 1)
	}
	return r.site.awaitLeaders(ctx)
}
