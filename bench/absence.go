package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/tests/harness"
)

const (
	// absenceSize is the value size of what is published at a rate, absenceFillSize of what the follower misses.
	absenceSize     = 1 << 10
	absenceFillSize = 16 << 10
	// absenceStretch is the length of one run at the rate; the state of the cluster is looked at between two.
	absenceStretch = 2 * time.Second
	// absencePatience is how long a catch-up may take.
	absencePatience = time.Hour
)

// absence stops a follower, stores what it will have missed, and lets it come back. It measures publishes at Config.Rate with
// three healthy nodes before that, with two before the follower is back, while it catches up, and afterwards. The sample's
// latency is that of the catch-up; those of the other times, its length and its speed are in Values.
func absence(ctx context.Context, r *runner, s *Sample) error {
	free, err := freeBytes(r.dir)
	if err != nil {
		return err
	}
	// On three disks, but for the journals, which are there three times as well.
	if need := 3 * (r.cfg.AbsentBytes + r.cfg.AbsentBytes/10 + 2*r.journalBytes()); free < need {
		return fmt.Errorf("%w: it needs %d MiB free in %s, there are %d", errSkipped, need>>20, r.dir, free>>20)
	}
	a := &absenceRun{r: r, s: s}
	a.nodes, err = r.startNodes(ctx, 3, false)
	if err != nil {
		return err
	}
	defer a.nodes.Kill()
	a.led, err = leader(ctx, a.nodes)
	if err != nil {
		return err
	}
	for _, n := range a.nodes {
		if n != a.led {
			a.away = n
		}
	}
	return a.run(ctx)
}

// absenceRun is one run of the workload.
type absenceRun struct {
	r         *runner
	s         *Sample
	nodes     harness.Nodes
	led, away *harness.Node
	topic     uint16
	producers uint64 // producer ids used so far
	began     int64
	event     string // what was done since the last stretch
}

func (a *absenceRun) run(ctx context.Context) (err error) {
	a.topic, err = declare(a.led.ClientAddr, fewPartitions)
	if err != nil {
		return err
	}
	// What the catch-up is compared with must not have the first moments of new brokers in it.
	if err := a.fill(ctx, absenceSize, int64(a.r.cfg.Rate*a.r.cfg.Warmup.Seconds()*absenceSize)); err != nil {
		return fmt.Errorf("warm up: %w", err)
	}
	a.began = now()
	healthy, err := a.rated(ctx, func() bool { return false })
	if err != nil {
		return err
	}
	if err := a.away.Daemon().Stop(harness.DefaultStopTimeout); err != nil {
		return err
	}
	if err := a.fill(ctx, absenceFillSize, a.r.cfg.AbsentBytes); err != nil {
		return fmt.Errorf("publish while the follower is down: %w", err)
	}
	a.event = fmt.Sprintf("node %d was stopped and has missed %s", a.away.ID, sizeName(int(a.r.cfg.AbsentBytes)))
	away, err := a.rated(ctx, func() bool { return false })
	if err != nil {
		return err
	}
	began := now()
	if err := a.away.Launch(); err != nil {
		return err
	}
	a.event = fmt.Sprintf("node %d is back", a.away.ID)
	var took float64
	var behind error
	stretches := 0
	finish := a.r.profile(a.led.Daemon(), a.s)
	meanwhile, err := a.rated(ctx, func() bool {
		stretches++
		took = float64(now()-began) / 1e9
		behind = a.away.Probe(harness.Follows) // a node is healthy when it has caught up
		return behind != nil && a.away.Running() && took < absencePatience.Seconds()
	})
	if err = errors.Join(err, finish()); err != nil {
		return err
	}
	if behind != nil {
		return behind
	}
	if stretches == 1 {
		return errors.New("the follower's backlog was too small: raise --absent-bytes")
	}
	a.event = fmt.Sprintf("node %d has caught up", a.away.ID)
	after, err := a.rated(ctx, func() bool { return false })
	if err != nil {
		return err
	}
	if err := a.nodes.Crashed(); err != nil {
		return err
	}
	s := a.s
	s.System = fmt.Sprintf("%s-%d", mortardName, len(a.nodes))
	s.Latency = quantiles(meanwhile)
	s.Seconds, s.Messages = took, uint64(meanwhile.TotalCount())
	s.MsgsPerSec = float64(s.Messages) / took
	s.MBPerSec = float64(a.r.cfg.AbsentBytes) / took / 1e6
	s.Values = map[string]float64{"catchup_s": took, "catchup_mb_per_s": s.MBPerSec}
	for name, h := range map[string]*hdrhistogram.Histogram{"healthy": healthy, "away": away, "after": after} {
		q := quantiles(h)
		s.Values[name+"_p50_us"], s.Values[name+"_p99_us"] = q.P50, q.P99
	}
	return nil
}

func (a *absenceRun) publisher(size, window int) (*Publisher, error) {
	a.producers++
	return NewPublisher(PublisherOptions{Addr: a.led.ClientAddr, TopicID: a.topic, Partitions: []uint16{0, 1, 2, 3},
		ProducerID: a.producers, ValueBytes: size, Window: window, Seed: a.producers})
}

// fill publishes so many bytes of values as fast as it goes.
func (a *absenceRun) fill(ctx context.Context, size int, bytes int64) error {
	p, err := a.publisher(size, pipelineWindow)
	if err != nil {
		return err
	}
	defer p.Close()
	stop := context.AfterFunc(ctx, func() { p.Close() })
	defer stop()
	return p.Run(uint64(bytes/int64(size))+1, nil)
}

// rated publishes at the rate for Duration at least, and on while more says so.
func (a *absenceRun) rated(ctx context.Context, more func() bool) (*hdrhistogram.Histogram, error) {
	all, began := newHist(), now()
	for {
		p, err := a.publisher(absenceSize, maxWindow)
		if err != nil {
			return nil, err
		}
		err = p.RunRated(ctx, a.r.cfg.Rate, 0, uint64(a.r.cfg.Rate*absenceStretch.Seconds())+1)
		_ = p.Close() // its errors have shown in its run
		if err != nil {
			return nil, err
		}
		all.Merge(p.Latency())
		a.moment(p.Latency())
		again, lasted := more(), time.Duration(now()-began)
		if lasted > absencePatience {
			return nil, fmt.Errorf("the follower has not caught up within %v", absencePatience)
		}
		if !again && lasted >= a.r.cfg.Duration {
			return all, nil
		}
	}
}

// moment adds a stretch to the timeline.
func (a *absenceRun) moment(h *hdrhistogram.Histogram) {
	q := quantiles(h)
	a.s.Timeline = append(a.s.Timeline, Moment{At: float64(now()-a.began) / 1e9, Published: a.r.cfg.Rate, PublishP50: q.P50, PublishP99: q.P99,
		PublishMax: q.Max, Event: a.event})
	a.event = ""
}
