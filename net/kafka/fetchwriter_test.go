package kafka

import (
	"bytes"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func expectMarked(t *testing.T, resp kmsg.Response, mark byte, atLeast int) {
	t.Helper()
	got := decode(t, resp.(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches)
	if len(got) < atLeast {
		t.Fatalf("%d messages, want at least %d", len(got), atLeast)
	}
	for i, m := range got {
		if m.offset != int64(i) || bytes.Count(m.value, []byte{mark}) != backlogValueLen {
			t.Fatalf("message %d has offset %d or a wrong value", i, m.offset)
		}
	}
}

// stalledFetch asks for more than the sockets hold, and reads nothing.
func (b *testBroker) stalledFetch() (*testConn, *kmsg.FetchRequest) {
	c, req := b.dial(), backlogRequest(0, 8<<20)
	req.MaxBytes = 8 << 20
	_ = c.Conn.(*net.TCPConn).SetReadBuffer(128 << 10)
	c.send(req)
	return c, req
}

func TestFetch_AStalledConsumerKeepsNoMemoryOfTheEngine(t *testing.T) {
	b := startBroker(t, Options{})
	admin, loans := b.dial(), &b.kafka.memory.borrowedReadCount
	admin.create("t", 1)
	admin.storeBacklog(100, 'a')
	stalled, req := b.stalledFetch()
	await.Equal(t, "reads are borrowed", b.engine.MaxKeptReads(), func() int { return int(loans.Load()) })
	await.Equal(t, "the reads are returned", 0, loans.Load)
	admin.storeBacklog(50, 'b') // reuses the memory
	admin.expectBacklog(backlogRequest(100, 1<<20), 'b', 150)
	expectMarked(t, stalled.receive(req), 'a', 60)
}

func TestFetch_KeepsNoMemoryOfTheEngineWhileItWaitsForMinBytes(t *testing.T) {
	b := startBroker(t, Options{})
	producer, consumer := b.dial(), b.dial()
	producer.create("t", 1)
	producer.storeBacklog(2, 'a')
	req := backlogRequest(0, 1<<20)
	req.MinBytes, req.MaxWaitMillis = 3*backlogValueLen, 50_000
	consumer.send(req)
	await.True(t, "a response waits without loans", func() bool {
		return b.usage(forFetch).Used > 0 && b.kafka.memory.borrowedReadCount.Load() == 0
	})
	producer.storeBacklog(1, 'a')
	expectMarked(t, consumer.receive(req), 'a', 3)
}
