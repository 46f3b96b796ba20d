package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// sessionTimeout is how long the broker waits for a member that doesn't come back.
const sessionTimeout = 10 * time.Second

// Failover kills the leader again and again under load.
type Failover struct {
	// Binary is mortard, Dir where the nodes keep their data and logs, Config their further settings.
	Binary, Dir string
	Config      map[string]any
	// Rounds is how many kills there are.
	Rounds int
	// Load is what happens meanwhile; Addrs and Topic are filled in.
	Load LoadOptions
	Logf func(format string, args ...any)
}

// FailoverReport is what a Failover measured: for each kill the milliseconds until a publish was acknowledged by the next leader.
type FailoverReport struct {
	Rounds     int       `json:"rounds"`
	ResumeMs   []float64 `json:"resume_ms"`
	MedianMs   float64   `json:"median_ms"`
	MaxMs      float64   `json:"max_ms"`
	Published  int64     `json:"published"`
	Deliveries int       `json:"acknowledged_deliveries"`
	// Interrupted is how many publishes of a raw connection got an error, each a single one, before they were stored.
	Interrupted int `json:"interrupted_publishes"`
	// Moved is how often the group lost a member that took longer than its session to come back.
	Moved int `json:"slow_rejoins"`
}

// How long writes may stay away where nothing else keeps the machine busy.
const (
	longestResume = 3 * time.Second
	medianResume  = 1500 * time.Millisecond
	medianRounds  = 10 // a median of fewer tells nothing
)

// Slow returns an error if writes stayed away for longer than is promised.
func (r *FailoverReport) Slow() error {
	var errs []error
	for round, took := range r.ResumeMs {
		if took > ms(longestResume) {
			errs = append(errs, fmt.Errorf("round %d: writes resumed after %.0f ms, at most %.0f are promised", round, took, ms(longestResume)))
		}
	}
	if r.Rounds >= medianRounds && r.MedianMs > ms(medianResume) {
		errs = append(errs, fmt.Errorf("writes resumed after %.0f ms in the median of %d rounds, not %.0f", r.MedianMs, r.Rounds, ms(medianResume)))
	}
	return errors.Join(errs...)
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// Run kills the leader, waits until another one acknowledges, and starts the old one again, Rounds times. In the end nothing that
// was acknowledged may be lost or doubled, no acknowledged delivery may have come again, no partition may have moved, nor any member have
// been told that it loses one, and no publish may have got more than one error.
func (f *Failover) Run(ctx context.Context) (*FailoverReport, error) {
	// Failover times are those of the broker's default settings, not of the fixture's.
	config := site.Config{"lease_ms": nil, "quorum_timeout_ms": nil, "journal_file_bytes": nil, "tail_bytes": nil}
	maps.Copy(config, f.Config)
	s, err := site.New(site.Options{Nodes: harness.ClusterSize, Mortard: f.Binary, Dir: f.Dir, Config: config})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if err := s.Start(ctx); err != nil {
		return nil, fmt.Errorf("%w\n%s", err, s.Logs())
	}
	c := s.Groups[0].Nodes
	o := f.Load
	o.Addrs, o.Topic = c.Addrs(), "load"
	l, err := StartLoad(ctx, o)
	if err != nil {
		return nil, err
	}
	report := &FailoverReport{Rounds: f.Rounds}
	if err := f.rounds(ctx, c, l, report); err != nil {
		return nil, errors.Join(err, l.end(ctx), c.Crashed())
	}
	if err := errors.Join(l.Finish(ctx, NothingLeft(ctx, c, o.Topic)), report.kept(l), c.CheckSums(), c.Crashed()); err != nil {
		return nil, err
	}
	report.Published, report.Deliveries = l.Answered(), l.Acked()
	sorted := slices.Sorted(slices.Values(report.ResumeMs))
	report.MedianMs, report.MaxMs = sorted[len(sorted)/2], sorted[len(sorted)-1]
	return report, nil
}

// bounded calls f with a context that ends after await.Limit.
func bounded(ctx context.Context, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, await.Limit)
	defer cancel()
	return f(ctx)
}

// rounds are all kills, and what must hold over all of them.
func (f *Failover) rounds(ctx context.Context, c harness.Nodes, l *Load, report *FailoverReport) error {
	p, err := newPipeline(ctx, l.client, strings.Split(c.Addrs(), ","), "pipeline")
	if err != nil {
		return err
	}
	if _, err := f.settled(ctx, c, l); err != nil {
		return err
	}
	l.revoked.Store(0) // those that joined first had to share with the others
	for round := range f.Rounds {
		if err := errors.Join(f.round(ctx, c, l, p, report), report.kept(l)); err != nil {
			return fmt.Errorf("round %d: %w", round, err)
		}
	}
	report.Interrupted = p.failures()
	return p.audit(ctx, l.client)
}

// kept returns an error if members were told that they lose a partition, though none was away for too long.
func (r *FailoverReport) kept(l *Load) error {
	if n := l.revoked.Load(); n > 0 && r.Moved == 0 {
		return fmt.Errorf("OnRevoke was called %d times, although all members were back in time to keep what they have", n)
	}
	return nil
}

// round is one kill.
func (f *Failover) round(ctx context.Context, c harness.Nodes, l *Load, p *pipeline, report *FailoverReport) error {
	ctx, cancel := context.WithTimeout(ctx, await.Limit)
	defer cancel()
	before, err := f.settled(ctx, c, l)
	if err != nil {
		return err
	}
	old, err := c.Leader(ctx)
	if err != nil {
		return err
	}
	var leader struct {
		Epoch uint64 `json:"leader_epoch"`
	}
	if err := c[old].Daemon().FetchJSON("/leader", &leader); err != nil {
		return err
	}
	if err := l.AwaitMore(ctx, 200); err != nil {
		return err
	}
	resumed, at := l.Epoch(leader.Epoch)
	var killed time.Time
	if err := p.during(ctx, func() error {
		killed = time.Now()
		c[old].Daemon().Kill()
		select {
		case <-resumed:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("no publish was acknowledged after node %d was killed: %w", old, ctx.Err())
		}
	}); err != nil {
		return err
	}
	took := at().Sub(killed)
	report.ResumeMs = append(report.ResumeMs, ms(took))
	f.Logf("node %d of epoch %d was killed: writes resumed after %v", old, leader.Epoch, took.Round(time.Millisecond))
	after, err := f.settled(ctx, c, l)
	if err != nil {
		return err
	}
	if !slices.Equal(before, after) {
		if settled := time.Since(killed); settled < sessionTimeout*8/10 {
			return fmt.Errorf("partitions moved, although all members were back after %v: %v, then %v", settled, before, after)
		}
		report.Moved++ // a member that comes back too late loses what it has
	}
	if err := c.Launch(old); err != nil {
		return err
	}
	return c.AwaitHealthy(ctx)
}

// owner is who has a partition.
type owner struct {
	member, epoch uint64
}

// settled waits until the leader says that all members are there and have their partitions, and returns these.
func (f *Failover) settled(ctx context.Context, c harness.Nodes, l *Load) ([]owner, error) {
	var owners []owner
	err := l.await(ctx, "the group is settled", func() bool {
		i, err := c.Leader(ctx)
		if err != nil {
			return false
		}
		g, err := c[i].Daemon().GroupState(l.opts.Topic, group)
		if err != nil || !g.Settled(l.opts.Members) {
			return false
		}
		owners = owners[:0]
		for _, p := range g.Partitions {
			owners = append(owners, owner{p.Member, p.OwnershipEpoch})
		}
		return true
	})
	return owners, err
}

// NothingLeft tells whether, as the leader sees it, the group of a Load has acknowledged everything.
func NothingLeft(ctx context.Context, c harness.Nodes, topic string) func() bool {
	return nothingLeftOf(ctx, c, topic, group)
}

// nothingLeftOf tells the same of any group; the leader is one of these nodes, or of all.
func nothingLeftOf(ctx context.Context, c harness.Nodes, topic, group string, nodes ...int) func() bool {
	return func() bool {
		i, err := c.Leader(ctx, nodes...)
		if err != nil {
			return false
		}
		g, err := c[i].Daemon().GroupStats(topic, group)
		return err == nil && g.Published > 0 && g.Acknowledged == g.Published && g.Lag == 0
	}
}
