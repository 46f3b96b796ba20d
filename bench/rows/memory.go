package rows

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// idleRSSKey names, in Sample.Values, the memory of an idle broker.
const idleRSSKey = "idle_rss_mb"

// idleMemory measures a new mortard that has been idle for up to a second.
func idleMemory(ctx context.Context, e *Entrant, s *results.Sample) error {
	used, err := e.withNewBroker(ctx, func(string) error { return sleepFor(ctx, min(2*e.Length, time.Second)) })
	s.Values, s.PeakRSSBytes = map[string]float64{idleRSSKey: float64(used.RSS) / 1e6}, used.PeakRSS
	return err
}

// peakMemory publishes to a new mortard at full speed. The turns of one process would not be independent, because it
// keeps its memory.
func peakMemory(ctx context.Context, e *Entrant, s *results.Sample) error {
	used, err := e.withNewBroker(ctx, func(addr string) error {
		c := load.NewGo(load.GoOptions{Addr: addr, Batches: true})
		job := load.Job{Kind: load.Publish, Topic: load.Topic{Name: topicName, Partitions: FewPartitions},
			Size: s.Size, Duration: e.Length}
		if err := c.Create(ctx, job.Topic); err != nil {
			return err
		}
		_, err := c.Run(ctx, job, new(atomic.Uint64))
		return err
	})
	s.PeakRSSBytes = used.PeakRSS
	return err
}

// withNewBroker runs fn on a broker of its own, and returns what that broker has used by then.
func (e *Entrant) withNewBroker(ctx context.Context, fn func(addr string) error) (used harness.Usage, err error) {
	err = e.withNodes(ctx, host.NodeSpec{Count: 1}, func(nodes harness.Nodes) (err error) {
		if err := fn(nodes[0].ClientAddr); err != nil {
			return err
		}
		used, err = machine.SumUsage(host.NodePIDs(nodes))
		return err
	})
	return used, err
}
