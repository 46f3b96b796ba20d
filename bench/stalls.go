package bench

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"
)

// A stall is a publish, other than the first, that takes more than stallFactor times its broker's median at the same index in each of
// stallBrokers fresh brokers. Noise from the machine does not repeat at one index; work that the broker does on the commit path does.
const (
	stallFactor   = 8
	stallBrokers  = 3
	stallMessages = 10_000
	stallSize     = 1 << 10
)

// Keys of Sample.Values in the stalls workload.
const (
	idleRSSKey = "idle_rss_mb"
	// slowKey is the mean number of publishes per broker above the threshold, whether they repeat or not.
	slowKey = "slow_publishes"
)

// stalls publishes one message at a time to fresh brokers, without a warm-up. It also reports the largest resident memory of a broker
// that has been idle for Config.Warmup since its start.
func stalls(ctx context.Context, r *runner, s *Sample) error {
	s.Values = map[string]float64{}
	all := newHist()
	var slow [][]int
	for range stallBrokers {
		if err := os.RemoveAll(r.dataDir()); err != nil {
			return err
		}
		err := r.withBroker(ctx, s, func(m *mortardServer) error {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(r.cfg.Warmup):
			}
			idle, err := m.usage()
			if err != nil {
				return err
			}
			s.Values[idleRSSKey] = max(s.Values[idleRSSKey], float64(idle.RSS)/1e6)
			latencies, err := timeEachPublish(ctx, m, s, cmp.Or(r.cfg.testStallMessages, stallMessages))
			for _, ns := range latencies {
				record(all, int64(ns))
			}
			slow = append(slow, slowIndexes(latencies))
			return err
		})
		if err != nil {
			return err
		}
	}
	s.Latency, s.Stalls = quantiles(all), intersect(slow)
	s.Values[slowKey] = float64(len(slices.Concat(slow...))) / stallBrokers
	return nil
}

// timeEachPublish creates a topic and returns the latency in nanoseconds of each of count publishes.
func timeEachPublish(ctx context.Context, m *mortardServer, s *Sample, count int) ([]float64, error) {
	sh := shape{producers: 1, window: 1, partitions: 1}
	if err := m.create(ctx, sh); err != nil {
		return nil, err
	}
	pubs, err := m.publishers(ctx, sh, s.Size, uint64(s.Round))
	if err != nil {
		return nil, err
	}
	defer closeAll(pubs)
	stop := context.AfterFunc(ctx, func() { closeAll(pubs) })
	defer stop()
	latencies := make([]float64, count)
	for i := range latencies {
		began := now()
		if err := pubs[0].Run(1, nil); err != nil {
			return nil, fmt.Errorf("message %d: %w", i, err)
		}
		latencies[i] = float64(now() - began)
	}
	return latencies, nil
}

// slowIndexes returns the indexes, other than 0, of the latencies above stallFactor times the median.
func slowIndexes(latencies []float64) (slow []int) {
	limit := stallFactor * spreadOf(latencies).median
	for i, ns := range latencies {
		if i > 0 && ns > limit {
			slow = append(slow, i)
		}
	}
	return slow
}

// intersect returns the indexes that are in every list.
func intersect(lists [][]int) []int {
	common := slices.Clone(lists[0])
	for _, list := range lists[1:] {
		common = slices.DeleteFunc(common, func(i int) bool { return !slices.Contains(list, i) })
	}
	return common
}

// stallSheet lists where the stalls were. Their spacing usually reveals the cause.
func stallSheet(list []*group) sheet {
	s := sheet{title: "Stalls", columns: []string{"round", "count", "message indexes"}}
	if g := find(list, "stalls", "", mortardName, stallSize); g != nil {
		for _, sample := range g.samples {
			s.rows = append(s.rows, []string{fmt.Sprint(sample.Round), fmt.Sprint(len(sample.Stalls)), fmt.Sprint(sample.Stalls)})
		}
	}
	return s
}
