package kafka

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestShareGroup_ARecordHoldsItsKeyThroughRestartsUntilItsLockExpires(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			const lock = 15 * time.Second
			config := site.Config{"delivery_lease_ms": lock.Milliseconds()}
			f := site.Start(t, site.Options{Nodes: nodes, Kafka: true, Config: config})
			f.AwaitFeatures()
			ctx, leader := longContext(t), f.Leader()
			cli := func(args ...string) { runCLI(ctx, t, f.Node(leader), args...) }
			newWorker := func() *wireWorker { return (&broker{f, t, ctx, f.Nodes[f.Leader()].KafkaAddr}).wireWorker() }
			cli("topics", "create", shareTopic, "--partitions", "1")
			cli("groups", "create", shareGroup, "--topic", shareTopic, "--shared", "--ordered")
			cli("pub", shareTopic, "--key", "alice", "first", "second")
			f.AwaitHealthy()
			busy, began := newWorker(), time.Now()
			busy.acquire("0#1")

			for i := range nodes {
				f.Stop((leader + i) % nodes)
				f.Launch((leader + i) % nodes)
				f.AwaitHealthy()
			}
			rival := newWorker()
			rival.acquire("0#1")
			const clockTolerance = 500 * time.Millisecond
			if held := time.Since(began); held < lock-clockTolerance {
				t.Errorf("a record with a lock of %v was delivered again after %v", lock, held)
			}
			rival.acknowledge(nil, 0, kgo.AckAccept)
			rival.acquire("1#1")
		})
	}
}

func TestShareGroup_ARecordKeepsItsSlotThroughARestart(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Kafka: true, Config: site.Config{"delivery_lease_ms": 600_000}})
	f.AwaitFeatures()
	ctx := longContext(t)
	cli := func(args ...string) { runCLI(ctx, t, f.Broker(), args...) }
	cli("topics", "create", shareTopic, "--partitions", "1")
	cli("groups", "create", shareGroup, "--topic", shareTopic, "--shared", "--max-in-flight", "1")
	cli("pub", shareTopic, "first", "second")
	(&broker{f, t, ctx, f.Nodes[0].KafkaAddr}).wireWorker().acquire("0#1")

	f.Stop(0)
	f.Start()
	c := site.Dial(t, f.Addrs())
	page, err := admin.New(c).Running(ctx, shareTopic, shareGroup, admin.RunningOptions{})
	if err != nil || page.Total != 1 {
		t.Errorf("the running jobs are %+v, %v", page, err)
	}
	if _, err := c.Cancel(ctx, shareTopic, client.CancelTarget{Sequence: 1}); !errors.Is(err, client.ErrMessageInFlight) {
		t.Errorf("cancelling the running job: %v", err)
	}
}
