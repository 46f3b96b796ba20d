package history

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
)

// longStall is how long a write may take before its leader resigns.
const longStall = 500 * time.Millisecond

var (
	stalledLeaderKill   = killInAStall("kill the leader while its disk stalls", leader)
	stalledFollowerKill = killInAStall("kill a follower while its disk stalls", aFollower)

	// stalledFaults has the faults that replace others in a plan with stalls.
	stalledFaults = map[string]*fault{
		"kill the leader":   stalledLeaderKill,
		"kill a follower":   stalledFollowerKill,
		"freeze the leader": hungLeader,
		"freeze a follower": hungFollower,
	}
)

// AddStalls makes disks stall briefly throughout the plan's steps. A node that the plan would freeze gets a long stall
// instead, and one that it would kill dies during a stall.
func (p *Plan) AddStalls() {
	p.noDisks = sickdisk.Supported()
	if p.noDisks != nil {
		return
	}
	p.stalls = true
	p.floods = false // the disks are in memory
	for _, s := range p.steps {
		if f := stalledFaults[s.fault.name]; f != nil {
			s.fault = f
			s.hold += f.longer
		}
	}
	for g := range p.replicaGroups {
		p.episodes = append(p.episodes, episode{shortStalls{}, g, 0, len(p.steps) - 1})
	}
}

// killInAStall returns a fault that kills a node whose disk holds a request. The request lands when the fault ends.
func killInAStall(name string, choose selector) *fault {
	inject := func(ctx context.Context, r *run, s *step, hold func()) error {
		if err := r.site.awaitLeaders(ctx); err != nil {
			return err
		}
		g := r.site.groups[s.replicaGroup]
		n := choose(g.Nodes, g.lastLeader(), s.pick)[0]
		var dying sync.WaitGroup
		_, err := hungDisk.inject(ctx, n, r.site.disks[n], false, func(hit func() bool) {
			for _, p := range r.plainProducers() {
				p.sendUnplanned(1, extraKey, smallValueBytes)
			}
			_ = ctxtime.Sleep(ctx, time.Duration(1+s.pick)*burstPause)
			r.provoke(ctx, killedInAStall, hit)
			r.count(killedInAStall, when(hit(), 1))
			dying.Go(n.Kill) // the process may be unable to exit until the disk works again
			hold()
		})
		dying.Wait()
		return errors.Join(err, n.Launch())
	}
	return &fault{name: name, disk: true, tolerated: true, inject: inject}
}

// shortStalls stops one disk at a time, usually the leader's, for less than longStall.
type shortStalls struct{}

func (shortStalls) String() string { return "stall the disks briefly" }

func (shortStalls) prepare(*deployment, *replicaGroup) error { return nil }

func (shortStalls) begin(ctx context.Context, r *run, g *replicaGroup) (func(context.Context) error, error) {
	s := staller{r, g, dice{rand.New(rand.NewPCG(r.plan.Seed, 20))}}
	stalling, stop := context.WithCancel(r.sessions.ctx)
	ended := make(chan error, 1)
	go func() { ended <- s.repeat(stalling) }()
	for _, e := range []event{confirmedInAStall, leaderStalls, followerStalls} {
		r.provoke(ctx, e, func() bool { return r.happened(e) })
	}
	return func(context.Context) error {
		stop()
		return <-ended
	}, nil
}

// staller causes the short stalls of one replica group.
type staller struct {
	run   *run
	group *replicaGroup
	dice  dice
}

func (s staller) repeat(ctx context.Context) error {
	nodes := s.group.Nodes
	for ctxtime.Sleep(ctx, s.dice.millis(100, 500)) == nil {
		distance := when(s.dice.chance(25), s.dice.between(1, 2))
		n := nodes[(s.group.lastLeader()+distance)%len(nodes)]
		if err := s.stall(ctx, n, s.dice.millis(15, 350)); err != nil {
			return err
		}
	}
	return nil
}

// stall stops a node's disk, unless a step's fault has it. The stall counts if it held a request and the node kept
// its role.
func (s staller) stall(ctx context.Context, n *node, length time.Duration) error {
	r, role := s.run, roleOf(n)
	d := r.site.disks[n]
	if !d.failing.TryLock() {
		return nil
	}
	before, err := d.Stats()
	began := r.rec.now()
	err = errors.Join(err, d.Hang())
	stopped := r.rec.now()
	_ = ctxtime.Sleep(ctx, length)
	confirmed := r.confirmedSince(stopped)
	after, statsErr := d.Stats()
	err = errors.Join(err, statsErr, d.Heal())
	d.failing.Unlock()

	took, held := r.rec.now()-began, after.Held-before.Held
	r.rec.log.Printf("at %v: the disk of %s (%s) held %d requests for %v", began, n.Name, role, held, took)
	if took >= longStall { // a busy machine has made it the fault that hungDisk injects
		r.rec.disturbed(check.Disturbance{
			What: "the disk of " + n.Name + " hung", From: began, ReplicaGroup: s.group.Name, Attempts: 1,
		})
		return err
	}
	if held == 0 || roleOf(n) != role {
		return err
	}
	if harness.Leads(true, role) {
		r.count(leaderStalls, 1)
		r.count(confirmedInAStall, when(!r.plan.spread(), confirmed))
	}
	r.count(followerStalls, when(harness.Follows(true, role), 1))
	return err
}

// roleOf returns a node's role and epoch, or nothing if it is not healthy.
func roleOf(n *node) string {
	ok, state, _ := n.Daemon().Health()
	role, _, _ := strings.Cut(state, "; ")
	return when(ok, role)
}

// confirmedSince counts the confirmed messages that were sent after a time.
func (r *run) confirmedSince(from check.Time) (n int) {
	r.rec.update(func(h *check.History) {
		for _, m := range h.Messages {
			n += when(m.Sent > from && m.Outcome == check.Confirmed, 1)
		}
	})
	return n
}
