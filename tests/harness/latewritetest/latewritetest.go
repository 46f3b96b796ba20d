// Package latewritetest kills a broker while one of its journal writes is held, and checks that the write harms no
// later broker when it lands.
package latewritetest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	topic = "orders"
	// messages is how many are published after the kill.
	messages = 20
	// maxKills bounds the kills that may leave no write behind.
	maxKills = 3
	// waitEvent is logged by a broker that waits for its predecessor's writes.
	waitEvent = "storage.late_write_pending"
)

// Run is a standalone broker or a cluster whose node 0 has its data on Disk.
type Run struct {
	T       *testing.T
	Brokers *site.Fixture
	Disk    *sickdisk.Throttled
	// Mortarmq is the path of the command line.
	Mortarmq string
}

// Kill starts the brokers, and kills node 0 during a journal write.
func (r Run) Kill() {
	r.T.Helper()
	for range maxKills {
		r.Brokers.Start()
		r.Brokers.AwaitFeatures()
		conn, err := harness.Dial(r.Brokers.Node(r.Brokers.Leader()).ClientAddr, "")
		harness.Check(r.T, err)
		r.T.Cleanup(func() { _ = conn.Close() })
		large, err := conn.Declare("large", 1)
		harness.Check(r.T, err)
		pub := protocol.Pub{TopicID: large.TopicID, Value: slices.Repeat([]byte{'x'}, sickdisk.LateWriteBytes)}
		if r.Disk.KillDuringWrite(r.Brokers.Node(0), func() { harness.Check(r.T, conn.Send(pub.AppendFrame(nil))) }) {
			return
		}
	}
	r.T.Fatalf("none of %d kills left a write behind", maxKills)
}

// CheckSuccessor starts node 0 while the write is held, publishes, and lets the write land. The node must have waited
// for it, and must have every message after another restart.
func (r Run) CheckSuccessor() {
	r.T.Helper()
	r.Brokers.Launch(0)
	waited := false
	await.True(r.T, "the broker waits or serves", func() bool {
		waited = strings.Contains(r.Brokers.Node(0).Log(), waitEvent)
		return waited || r.Brokers.Nodes[0].Probe(harness.Healthy) == nil
	})
	if waited {
		r.Disk.Lift()
	} else {
		r.T.Error("the broker started while its predecessor's write was in flight")
	}
	r.Brokers.AwaitHealthy()
	r.publish()
	r.awaitStored()
	r.Disk.Lift()

	r.Brokers.Stop(0)
	harness.Run(r.T, r.Mortarmq, "dump", "--check", r.Brokers.Nodes[0].DataDir)
	r.Brokers.Start()
	r.awaitStored()
}

func (r Run) publish() {
	ctx, c := site.Context(r.T), site.Dial(r.T, r.Brokers.Addrs())
	_, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: 1})
	harness.Check(r.T, err)
	p, err := c.NewProducer(ctx, topic, client.ProducerOptions{DeliveryTimeout: await.Limit})
	harness.Check(r.T, err)
	for i := range messages {
		_, err := p.Send(ctx, client.Record{Value: fmt.Append(nil, i)})
		harness.Check(r.T, err)
	}
}

func (r Run) awaitStored() {
	await.Until(r.T, "node 0 has every message", func() error {
		n, err := r.Brokers.Node(0).Stored(topic)
		if err == nil && n != messages {
			err = fmt.Errorf("it has %d of %d", n, messages)
		}
		return err
	})
}
