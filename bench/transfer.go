package bench

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// The transfer workload compares the write pause of planned transfers with that of failovers, on one cluster and with one Go producer that
// has the default options and one publish outstanding.
const (
	transferName = "transfer"
	transferSize = 1 << 10
	// transfers and failovers are the leader changes in a round.
	transfers, failovers = 5, 3
	// steadyWrites are the publishes before and after each change.
	steadyWrites = 200
)

func (l *caseList) transferCases() {
	l.list = append(l.list, benchCase{workload: transferName, system: cluster, durable: true, size: transferSize, alone: transferPauses})
}

func transferPauses(ctx context.Context, r *runner, s *Sample) error {
	nodes, err := r.startNodes(ctx, 3, false)
	if err != nil {
		return err
	}
	defer nodes.Kill()
	t, err := openGoTopic(ctx, nodes.Addrs(), topicName, 1)
	if err != nil {
		return err
	}
	defer t.close()
	p, err := t.c.NewProducer(ctx, t.name, client.ProducerOptions{})
	if err != nil {
		return err
	}
	var pauses []float64
	for i := range transfers + failovers {
		led, err := leader(ctx, nodes)
		if err != nil {
			return err
		}
		pause, err := longestPublish(ctx, p, func() (err error) {
			if i < transfers {
				_, err = t.c.TransferLeader(ctx, (led.ID+1)%len(nodes))
			} else {
				led.Kill()
			}
			return err
		})
		if err == nil && i >= transfers {
			err = launch(ctx, nodes)
		}
		if err != nil {
			return err
		}
		pauses = append(pauses, pause.Seconds()*1000)
	}
	planned, killed := slices.Sorted(slices.Values(pauses[:transfers])), slices.Sorted(slices.Values(pauses[transfers:]))
	s.Values = map[string]float64{
		"transfer_pause_ms": planned[transfers/2], "transfer_pause_max_ms": planned[transfers-1], "failover_pause_ms": killed[failovers/2],
	}
	return nil
}

// longestPublish publishes without a break from before change is called until a new leader has served for a while.
func longestPublish(ctx context.Context, p *client.Producer, change func() error) (longest time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, electionTimeout)
	defer cancel()
	changing, ctx := newTeam(ctx)
	defer changing.cancel()
	record := client.Record{Value: make([]byte, transferSize)}
	var epoch uint64 // before the change
	for before, after := 0, 0; after < steadyWrites; before++ {
		began := time.Now()
		result, err := p.Send(ctx, record)
		switch {
		case err != nil:
			return 0, errors.Join(err, changing.wait())
		case before == steadyWrites:
			epoch = result.LeaderEpoch
			changing.start(change)
		case before > steadyWrites:
			if longest = max(longest, time.Since(began)); result.LeaderEpoch > epoch {
				after++
			}
		}
	}
	return longest, changing.wait()
}

func transferGoals() []goal {
	return []goal{{what: "write pause: planned transfer / failover", bound: 0.2, most: true, value: func(m *medians) (float64, bool) {
		pause := func(name string) float64 { return m.of(transferName, "", cluster, transferSize, value(name)) }
		return pause("transfer_pause_ms") / pause("failover_pause_ms"), !m.bad
	}}}
}
