package kafka

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func liveHeapBytes() int64 {
	runtime.GC()
	runtime.GC() // the second one empties the pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// The test measures the heap, so it is not parallel.
func TestFetch_MemoryOfAWaitingConsumer(t *testing.T) {
	const partitions = 3000
	b := &testBroker{t: t, dir: t.TempDir()}
	b.start()
	t.Cleanup(b.stop)
	admin := b.dial()
	admin.create("t", partitions)
	admin.fetch(fetchRequest("t", make([]int64, partitions)...))
	admin.offset("t", latestOffsetQuery) // it is served once the Fetch has released its memory
	waiting := 0
	for _, c := range []struct {
		name                string
		epoch               int32
		isolation           int8 // each level has its own watches
		consumers, maxBytes int64
	}{
		{"the first, without a session", sessionlessEpoch, 0, 1, 735},
		{"the first, with a session", openingEpoch, readCommitted, 1, 735},
		{"others, without a session", sessionlessEpoch, 0, 7, 200},
		{"others, with a session", openingEpoch, readCommitted, 7, 250},
	} {
		heapBefore, chargedBefore := liveHeapBytes(), b.usage(forWaiting).Used
		for range c.consumers {
			req := fetchRequest("t", make([]int64, partitions)...)
			req.SessionEpoch, req.IsolationLevel = c.epoch, c.isolation
			req.MaxWaitMillis = int32(maxFetchWait.Milliseconds())
			b.dial().send(req)
			waiting++
		}
		await.Until(t, c.name, func() error {
			b.awaitParked(waiting, partitions)
			heap := (liveHeapBytes() - heapBefore) / (c.consumers * partitions)
			charged := (b.usage(forWaiting).Used - chargedBefore) / (c.consumers * partitions)
			if max(heap, charged) > c.maxBytes || heap > charged*5/4 {
				return fmt.Errorf("%d bytes per partition, %d charged; want at most %d", heap, charged, c.maxBytes)
			}
			t.Logf("%s: a partition takes %d bytes and is charged %d", c.name, heap, charged)
			return nil
		})
	}
}

// armedWatch returns any watch that is armed, or nil.
func (b *testBroker) armedWatch() *partitionWatch {
	b.kafka.watches.mu.Lock()
	defer b.kafka.watches.mu.Unlock()
	for _, w := range b.kafka.watches.latest {
		return w
	}
	return nil
}

func TestFetch_ASharedWatchOutlivesItsFirstConsumerAndIsRenewed(t *testing.T) {
	b := startBroker(t, Options{})
	producer, first, brief := b.dial(), b.dial(), fetchRequest("t", 0)
	producer.create("t", 1)
	brief.MaxWaitMillis = 1
	first.fetch(brief)
	original := b.armedWatch()
	crowd, req := b.startWaiting(3, 1)
	_ = first.Close()
	await.True(t, "the watch expires", func() bool { return !original.isArmed() })
	b.awaitParked(len(crowd), 1)
	producer.store("t", encode("none", values("news")))
	for _, consumer := range crowd {
		p := consumer.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if len(decode(t, p.RecordBatches)) != 1 {
			t.Errorf("got %+v", p)
		}
	}
}

func TestFetch_PartitionsThatWakeInAnyOrderKeepTheRequestsOrder(t *testing.T) {
	for _, epoch := range []int32{sessionlessEpoch, openingEpoch} {
		t.Run(fmt.Sprint("epoch ", epoch), func(t *testing.T) {
			b, producer := startWithOrders(t, 3)
			consumer, req := b.dial(), fetchRequest("orders", 0, 0, 0)
			req.SessionEpoch, req.MaxWaitMillis = epoch, 50_000
			req.MinBytes = int32(2 * len(encode("none", values("a"))))
			consumer.send(req)
			for _, partition := range []int32{2, 0} {
				b.awaitParked(1, 3)
				producer.storeVisibly(partition, fmt.Sprint(partition))
			}
			got := ""
			for _, p := range consumer.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions {
				got += fmt.Sprintf(" %d/%d:", p.Partition, p.HighWatermark)
				for _, m := range decode(t, p.RecordBatches) {
					got += string(m.value)
				}
			}
			if want := " 0/1:0 1/0: 2/1:2"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestFetch_IdlePartitionsNeedNoMemoryForRecords(t *testing.T) {
	const partitions = 2 * minProbedPartitions
	b := startBroker(t, Options{})
	producer := b.dial()
	producer.create("t", partitions)
	release := b.exhaust(forFetch)
	defer release()
	for range fetchReserve / maxLightConnBytes {
		light := reservation{account: b.kafka.memory.budgets[forFetch].Open(new(conn))}
		light.settle(maxLightConnBytes)
		defer light.release()
	}
	crowd, req := b.startWaiting(1, partitions)
	b.awaitParked(1, partitions)
	release()
	producer.expect(produceRequest("t", partitions-1, encode("none", values("news"))))
	waited := crowd[0].receive(req).(*kmsg.FetchResponse).Topics[0].Partitions
	req.MaxBytes = 1000 // one partition is read at a time
	for _, got := range [][]kmsg.FetchResponseTopicPartition{waited, producer.fetch(req)} {
		if last := got[partitions-1]; len(decode(t, last.RecordBatches)) != 1 {
			t.Errorf("got %+v", last)
		}
	}
}
