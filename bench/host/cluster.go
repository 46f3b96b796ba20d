package host

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/bench/host/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/host/stalldisk"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// electionTimeout is how long a change of leader may take.
const electionTimeout = time.Minute

// Cluster is three nodes of mortard or Kafka, numbered from 0.
type Cluster interface {
	// Brokers returns the process id of each node.
	Brokers() []int
	// Leader waits until all nodes are in sync, and returns the leader of a topic with one partition.
	Leader(ctx context.Context, topic string) (node, epoch int, err error)
	// End sends SIGTERM or SIGKILL, and waits until the node has exited.
	End(ctx context.Context, node int, sig syscall.Signal) error
	// Restart starts a node again after End.
	Restart(node int) error
}

// kafkaFaultReplicas are the broker ids of a topic's replicas. Faults hit the first, which leads, or the next. They
// spare broker 1, because it is also the controller, which has machines of its own in production.
var kafkaFaultReplicas = []int32{2, 3, 1}

// Cluster returns the nodes of a host for faults.
func (h *Host) Cluster() Cluster {
	if k, ok := h.JVM.(*jvmpeer.Kafka); ok {
		return k
	}
	return mortardCluster{h.Nodes}
}

// mountDisks puts the data directory of each node on a disk that can be stalled.
func (h *Host) mountDisks(ctx context.Context, mib int) error {
	for node := range h.Key.Nodes {
		if err := ctx.Err(); err != nil {
			return err
		}
		dir := nodeDataDir(h.Dir, node)
		if h.Runs(KafkaProgram) {
			dir = jvmpeer.KafkaDataDir(h.Dir, node)
		}
		disk, err := stalldisk.Mount(dir, mib)
		if err != nil {
			return err
		}
		h.Disks = append(h.Disks, disk)
	}
	return nil
}

// mortardCluster implements Cluster.
type mortardCluster struct{ nodes harness.Nodes }

func (c mortardCluster) Brokers() []int { return NodePIDs(c.nodes) }

func (c mortardCluster) Leader(ctx context.Context, _ string) (node, epoch int, err error) {
	ctx, cancel := context.WithTimeout(ctx, electionTimeout)
	defer cancel()
	err = await.Poll(ctx, "one node leads and the others follow", func() (err error) {
		node, err = c.nodes.Leader(ctx)
		if err != nil {
			return err
		}
		for id, n := range c.nodes {
			role := harness.Follows
			if id == node {
				role = LeadsInEpoch(&epoch)
			}
			if err := n.Probe(role); err != nil {
				return err
			}
		}
		return nil
	})
	return node, epoch, err
}

// LeadsInEpoch returns harness.Leads, except that it also stores the leader's epoch.
func LeadsInEpoch(epoch *int) func(ok bool, state string) bool {
	return func(ok bool, state string) bool {
		_, err := fmt.Sscanf(state, "leader of epoch %d", epoch)
		return ok && err == nil
	}
}

func (c mortardCluster) End(_ context.Context, node int, sig syscall.Signal) error {
	d := c.nodes[node].Daemon()
	if sig == syscall.SIGTERM {
		return d.Stop(harness.DefaultStopTimeout)
	}
	d.Kill()
	return d.Crashed()
}

func (c mortardCluster) Restart(node int) error { return c.nodes[node].Launch() }

// CheckDiskStalls returns an error if this machine cannot stall a disk.
var CheckDiskStalls = sync.OnceValue(stalldisk.Supported)
