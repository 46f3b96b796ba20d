package rows

import (
	"cmp"
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
)

const (
	IdleClientsRow = "idle-clients"
	idleClients    = 10_000
	// crowdProcesses share the clients, so that none needs more open files than the leader.
	crowdProcesses = 4
	// idleSettleTime outlasts the connection that a client keeps for 10 s after its last request.
	idleSettleTime = 12 * time.Second

	// The figures of the row, in Sample.Values.
	IdleCPUKey       = "cpu_ms_per_second"
	IdleMemoryKey    = "memory_mb"
	IdleRecoveredKey = "recovered_ms"
)

// IdleClientRow returns the row of many idle consumers on three nodes.
func IdleClientRow() *Row {
	return &Row{Name: IdleClientsRow, Title: "10,000 idle clients", Trial: measureIdleClients,
		Figures: []Figure{
			{"CPU ms/s", results.Value(IdleCPUKey), Lower},
			{"Memory, MB", results.Value(IdleMemoryKey), Lower},
			{"All back, ms", results.Value(IdleRecoveredKey), Lower},
		},
		// A turn is a multiple of the consumers' heartbeat interval.
		Systems: []string{systems.Mortard}, DefaultRounds: 1, TurnLength: 9 * time.Second, Extra: true}
}

// measureIdleClients measures what idle consumers cost a cluster, and how soon all of them have a message that is sent
// when the leader falls silent.
func measureIdleClients(ctx context.Context, e *Entrant, s *results.Sample) error {
	return e.withAppCluster(ctx, time.Second, func(c *appCluster) error {
		clients, settleTime := cmp.Or(e.Settings.IdleClients, idleClients), idleSettleTime
		if clients != idleClients {
			settleTime = 0
		}
		stream, crowds, err := c.startCrowds(ctx, clients, settleTime)
		if err != nil {
			return err
		}
		s.Values, err = c.measureCost(ctx, e.Length)
		if err != nil {
			return err
		}
		if err := c.loseLeader(ctx, syscall.SIGSTOP); err != nil {
			return err
		}
		recovered, err := roundTrip(ctx, stream, crowds...)
		if err != nil {
			return err
		}
		elections, err := c.elections(ctx)
		s.Values[IdleRecoveredKey], s.Values[ElectionsKey] = Milliseconds(recovered), float64(elections)
		return err
	})
}

// startCrowds returns when so many consumers have the first message of the stream, and have settled. They start in two
// halves, since a client has a second connection to the leader at first.
func (c *appCluster) startCrowds(
	ctx context.Context, clients int, settleTime time.Duration,
) (stream *clientapp.Stream, crowds []*clientapp.App, err error) {
	spec := clientapp.Spec{Addrs: c.addrs(clientapp.Go), Topic: topicName, Clients: clients / crowdProcesses}
	if err := c.createTopic(ctx, spec.Topic); err != nil {
		return nil, nil, err
	}
	producer, err := c.startApp(clientapp.Go, clientapp.Producer, spec)
	if err != nil {
		return nil, nil, err
	}
	stream = clientapp.NewStream(producer.Send, 0)
	if err := stream.Send(); err != nil {
		return nil, nil, err
	}
	for started := 1; started <= crowdProcesses; started++ {
		spec.Group = fmt.Sprint(groupName, started)
		crowd, err := c.startApp(clientapp.Go, clientapp.Crowd, spec)
		if err != nil {
			return nil, nil, err
		}
		crowds = append(crowds, crowd)
		if _, err := stream.Await(ctx, crowd, time.Now()); err != nil {
			return nil, nil, err
		}
		if started%(crowdProcesses/2) != 0 {
			continue
		}
		if err := sleepFor(ctx, settleTime); err != nil {
			return nil, nil, err
		}
	}
	return stream, crowds, nil
}

// measureCost returns the CPU time of all nodes during a period, and their resident memory at its end.
func (c *appCluster) measureCost(ctx context.Context, period time.Duration) (map[string]float64, error) {
	pids := host.NodePIDs(c.nodes)
	used, err := machine.CPUDuring(pids, func() error { return sleepFor(ctx, period) })
	if err != nil {
		return nil, err
	}
	usage, err := machine.SumUsage(pids)
	return map[string]float64{
		IdleCPUKey: Milliseconds(used.Total) / period.Seconds(), IdleMemoryKey: float64(usage.RSS) / 1e6,
	}, err
}
