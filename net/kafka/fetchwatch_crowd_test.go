package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// startWaiting opens connections that each wait at the start of all partitions of the empty topic "t".
func (b *testBroker) startWaiting(consumers, partitions int) (crowd []*testConn, req *kmsg.FetchRequest) {
	b.kafka.SetMaxConnections(consumers + 10)
	req = fetchRequest("t", make([]int64, partitions)...)
	req.MaxWaitMillis = int32(maxFetchWait.Milliseconds())
	for range consumers {
		c := b.dial()
		c.send(req)
		crowd = append(crowd, c)
	}
	return crowd, req
}

// awaitParked waits until the given number of consumers wait for that many partitions each, and no request is running.
func (b *testBroker) awaitParked(consumers, partitions int) {
	await.Equal(b.t, "the partitions of the waiting consumers", consumers*partitions, func() (n int) {
		if b.usage(forDecodedRequests).Used > 0 || b.usage(forSmallRequests).Used > 0 {
			return 0
		}
		b.kafka.watches.mu.Lock()
		defer b.kafka.watches.mu.Unlock()
		for _, w := range b.kafka.watches.latest {
			n += len(w.waiters)
		}
		return n
	})
}

func TestFetch_WaitingConsumersTakeNothingFromOthers(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ consumers, partitions int }{
		"on one partition": {1100, 1}, "on many partitions": {40, 2000},
	} {
		t.Run(name, func(t *testing.T) {
			b := startBroker(t, Options{})
			quiet := b.dial()
			quiet.create("t", int32(c.partitions))
			quiet.create("quiet", 1)
			crowd, req := b.startWaiting(c.consumers, c.partitions)
			b.awaitParked(c.consumers, c.partitions)
			quiet.expectQuietService()
			if end := quiet.offset("t", -1); end.ErrorCode != 0 {
				t.Errorf("ListOffsets got error %d", end.ErrorCode)
			}
			quiet.store("t", encode("none", values("news")))
			for _, consumer := range crowd {
				parts := consumer.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions
				for i, p := range parts {
					if p.ErrorCode != 0 || (len(p.RecordBatches) > 0) != (i == 0) {
						t.Fatalf("partition %d has error %d and %d bytes", i, p.ErrorCode, len(p.RecordBatches))
					}
				}
			}
		})
	}
}

func TestFetch_AConsumerBeyondTheBudgetForWaitingPolls(t *testing.T) {
	b := startBroker(t, Options{})
	producer, consumer, req := b.dial(), b.dial(), fetchRequest("t", make([]int64, 200)...)
	producer.create("t", 200)
	defer b.exhaust(forWaiting)()
	req.MaxWaitMillis = 10
	consumer.fetch(req) // the reserve has watches for the first partitions only
	produced := produceRequest("t", 199, encode("none", values("news")))
	producer.send(produced)
	producer.expectProduced(produced, 0)
	await.True(t, "the message arrives", func() bool {
		last := consumer.fetch(req)[199]
		if last.ErrorCode != 0 {
			t.Fatalf("got error %d", last.ErrorCode)
		}
		return len(last.RecordBatches) > 0
	})
}

func TestWaitingBudget_HoldsHalfAMillionPartitions(t *testing.T) {
	const consumers, partitions = 250, 2000
	const unsharedBytes = parkedPartitionBytes + watchEntryBytes + watchBytes
	if need := consumers * (waitingFetchBytes + partitions*unsharedBytes); need > waitingBudget {
		t.Errorf("they need %d bytes, and the budget has %d", need, waitingBudget)
	}
}
