package kafka

import (
	"bytes"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	backlogValueLen = 100_000
	// twoValues is a fetch size with room for two messages of a backlog.
	twoValues = 2*backlogValueLen + 1000
)

// storeBacklog appends count batches of one message, filled with mark.
func (c *testConn) storeBacklog(count int, mark byte) {
	for range count {
		c.store("t", encode("none", []message{{time: 1, value: bytes.Repeat([]byte{mark}, backlogValueLen)}}))
	}
}

func backlogRequest(offset int64, maxBytes int32) *kmsg.FetchRequest {
	req := fetchRequest("t", offset)
	req.Topics[0].Partitions[0].PartitionMaxBytes = maxBytes
	return req
}

func (b *testBroker) holdsReadAhead() bool { return b.usage(forReadAhead).Used > 0 }

// startReadAhead fetches from offset 0 until the broker is seen reading ahead, and returns the next offset.
func (b *testBroker) startReadAhead(c *testConn) int64 {
	for {
		got := decode(b.t, c.fetch(backlogRequest(0, twoValues))[0].RecordBatches)
		time.Sleep(10 * time.Millisecond)
		if b.holdsReadAhead() {
			return int64(len(got))
		}
	}
}

func (c *testConn) expectBacklog(req *kmsg.FetchRequest, mark byte, highWatermark int64) []message {
	c.t.Helper()
	asked, p := req.Topics[0].Partitions[0], c.fetch(req)[0]
	got := decode(c.t, p.RecordBatches)
	if p.ErrorCode != 0 || p.HighWatermark != highWatermark || len(got) == 0 || len(p.RecordBatches) > int(asked.PartitionMaxBytes) {
		c.t.Fatalf("offset %d: error %d, high watermark %d, %d bytes", asked.FetchOffset, p.ErrorCode, p.HighWatermark, len(p.RecordBatches))
	}
	for i, m := range got {
		if m.offset != asked.FetchOffset+int64(i) || bytes.Count(m.value, []byte{mark}) != backlogValueLen {
			c.t.Fatalf("offset %d: message %d has offset %d and begins with %q", asked.FetchOffset, i, m.offset, m.value[0])
		}
	}
	return got
}

func TestReadAhead_DoesNotChangeWhatTheNextFetchGets(t *testing.T) {
	for name, then := range map[string]func(admin, consumer *testConn, next int64){
		"new messages": func(admin, consumer *testConn, next int64) {
			admin.storeBacklog(1, 'a')
			consumer.expectBacklog(backlogRequest(next, twoValues), 'a', 11)
		},
		"another offset": func(_, consumer *testConn, next int64) {
			consumer.expectBacklog(backlogRequest(next+1, twoValues), 'a', 10)
		},
		"a smaller limit": func(_, consumer *testConn, next int64) {
			consumer.expectBacklog(backlogRequest(next, twoValues/2), 'a', 10)
		},
		"a new topic of the same name": func(admin, consumer *testConn, next int64) {
			admin.receiveAfter(&kmsg.DeleteTopicsRequest{TopicNames: []string{"t"}})
			admin.create("t", 1)
			admin.storeBacklog(4, 'b')
			consumer.expectBacklog(backlogRequest(next, twoValues), 'b', 4)
		},
		"retention": func(admin, consumer *testConn, next int64) {
			admin.receiveAfter(editRequest("t", kmsg.IncrementalAlterConfigOpSet, retentionBytesConfig, "1000000"))
			for admin.offset("t", earliestOffsetQuery).Offset <= next {
				admin.storeBacklog(1, 'a')
				time.Sleep(10 * time.Millisecond)
			}
			if p := consumer.fetch(backlogRequest(next, twoValues))[0]; p.ErrorCode != api.ErrOffsetOutOfRange {
				consumer.t.Errorf("error %d and %d bytes", p.ErrorCode, len(p.RecordBatches))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := startBroker(t, Options{})
			admin, consumer := b.dial(), b.dial()
			admin.create("t", 1)
			admin.storeBacklog(10, 'a')
			then(admin, consumer, b.startReadAhead(consumer))
		})
	}
}

func TestReadAhead_KeepsMinBytesAtTheEndOfABacklog(t *testing.T) {
	b := startBroker(t, Options{})
	producer, consumer := b.dial(), b.dial()
	producer.create("t", 1)
	producer.storeBacklog(3, 'a')
	req := backlogRequest(b.startReadAhead(consumer), twoValues)
	req.MinBytes, req.MaxWaitMillis = 2*backlogValueLen, 50_000
	consumer.send(req)
	producer.storeBacklog(1, 'a')
	if p := consumer.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]; len(p.RecordBatches) < int(req.MinBytes) {
		t.Errorf("error %d and %d bytes", p.ErrorCode, len(p.RecordBatches))
	}
}

func TestReadAhead_IsDiscardedWhenTheConsumerPauses(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	c.storeBacklog(10, 'a')
	next := b.startReadAhead(c)
	await.Equal(t, "the read-ahead is discarded", false, b.holdsReadAhead)
	for next < 10 {
		next += int64(len(c.expectBacklog(backlogRequest(next, twoValues), 'a', 10)))
	}
}
