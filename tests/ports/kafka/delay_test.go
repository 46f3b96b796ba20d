package kafka

import (
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const hourMs = 3_600_000

// delayedRecord returns a job for shareTopic whose id is its value.
func delayedRecord(value string, delayMs int64) *kgo.Record {
	return &kgo.Record{Topic: shareTopic, Value: []byte(value), Headers: []kgo.RecordHeader{
		{Key: "mortarmq-delay-ms", Value: fmt.Append(nil, delayMs)}, {Key: "mortarmq-id", Value: []byte(value)},
	}}
}

// mixedBatch returns count records of producer 7, each with another delay.
func mixedBatch(sequence, count int32) []byte {
	b := kmsg.RecordBatch{
		Magic: 2, NumRecords: count, LastOffsetDelta: count - 1, ProducerID: 7, FirstSequence: sequence,
	}
	for i := range count {
		delay := kmsg.Header{Key: "mortarmq-delay-ms", Value: fmt.Append(nil, hourMs+i)}
		r := kmsg.Record{OffsetDelta: i, Headers: []kmsg.Header{delay}}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	encoded := b.AppendTo(nil)
	b.Length, b.CRC = int32(len(encoded)-12), int32(crc32.Checksum(encoded[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

func TestDelay_ARetryIsRecognizedAfterAFailoverAndACrash(t *testing.T) {
	t.Parallel()
	const size = 10
	ctx, cluster := longContext(t), startCluster(t)
	runCLI(ctx, t, cluster.Node(cluster.Leader()), "topics", "create", "orders", "--partitions", "1")
	// Errors that clients retry are retried, in case a busy machine causes an election.
	produce := func(batch int32, want error, nodes ...int) {
		t.Helper()
		req := &kmsg.ProduceRequest{Version: 7, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
			{Topic: "orders", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: mixedBatch(batch*size, size)}}},
		}}
		var got kmsg.ProduceResponseTopicPartition
		await.True(t, "the leader responds", func() bool {
			w := dial(ctx, t, cluster.Node(cluster.Leader(nodes...)).KafkaAddr)
			got = w.do(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
			return !kerr.IsRetriable(kerr.ErrorForCode(got.ErrorCode))
		})
		err := kerr.ErrorForCode(got.ErrorCode)
		if !errors.Is(err, want) || (err == nil && got.BaseOffset != int64(batch*size)) {
			t.Fatalf("batch %d got offset %d and %v, want %v", batch, got.BaseOffset, err, want)
		}
	}
	resendThenSend := func(next int32, nodes ...int) {
		t.Helper()
		produce(next-6, kerr.OutOfOrderSequenceNumber, nodes...)
		for batch := next - 5; batch <= next; batch++ {
			produce(batch, nil, nodes...)
		}
	}
	for batch := range int32(6) {
		produce(batch, nil)
	}
	first := cluster.Leader()
	cluster.Node(first).Kill()
	others := []int{(first + 1) % 3, (first + 2) % 3}
	resendThenSend(6, others...)
	for _, id := range others {
		cluster.Node(id).Kill()
	}
	cluster.Launch(0, 1, 2)
	resendThenSend(7)
}

// awaitDelayed waits until the jobs that shareGroup waits for have exactly the given ids, and returns them.
func (b *broker) awaitDelayed(want ...string) (listed []admin.DelayedMessage) {
	b.t.Helper()
	operator := admin.New(site.Dial(b.t, b.Addrs()))
	await.Until(b.t, "the delayed jobs are listed", func() error {
		page, err := operator.Delayed(b.ctx, shareTopic, shareGroup, admin.DelayedOptions{})
		listed = page.Delayed
		hasID := func(m admin.DelayedMessage, id string) bool { return m.ID == id }
		if err == nil && !slices.EqualFunc(listed, want, hasID) {
			err = fmt.Errorf("the list is %+v, want %v", listed, want)
		}
		return err
	})
	return listed
}

func TestDelay_AKafkaJobIsManagedLikeAnyOther(t *testing.T) {
	t.Parallel()
	b := startBroker(t, site.Config{"segment_max_bytes": 64 << 10})
	b.cli("topics", "create", shareTopic, "--partitions", "1")
	b.cli("groups", "create", shareGroup, "--topic", shareTopic, "--shared")
	shareWork(t, b.addr, func(r *kgo.Record) {
		if string(r.Value) != "now" && len(r.Value) < 1000 {
			t.Errorf("the job %s ran", r.Value)
		}
	}, persistent()...)
	c := newClient(t, b.addr, kgo.TransactionalID("scheduler"), kgo.ProducerLinger(time.Minute),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	transact := func(outcome kgo.TransactionEndTry, records ...*kgo.Record) {
		check(t, c.BeginTransaction())
		for _, r := range records {
			c.Produce(b.ctx, r, nil)
		}
		check(t, c.Flush(b.ctx))
		check(t, c.EndTransaction(b.ctx, outcome))
	}
	transact(kgo.TryCommit, delayedRecord("a", hourMs), delayedRecord("now", 0), delayedRecord("b", 2*hourMs))
	transact(kgo.TryAbort, delayedRecord("aborted", hourMs), delayedRecord("aborted soon", 1))
	transact(kgo.TryCommit, delayedRecord("c", 3*hourMs), delayedRecord("d", 4*hourMs))
	b.awaitDelayed("a", "b", "c", "d")
	await.Equal(t, "the delayed count", 4, func() float64 { return b.Metrics(0).Sum("mortarmq_group_delayed") })

	for range 4 { // retention removes whole segments
		transact(kgo.TryCommit, &kgo.Record{Topic: shareTopic, Value: make([]byte, 70<<10)})
	}
	b.cli("topics", "update", shareTopic, "--retention", "1s", "--yes")
	await.Equal(t, "the jobs in the timer store", 4, func() float64 {
		return b.Metrics(0).Sum("mortarmq_topic_timer_store_messages")
	})
	b.cli("cancel", shareTopic, "--id", "b", "--partition", "0", "--sequence", "3")

	b.cli("topics", "update", shareTopic, "--partitions", "2", "--yes")
	added := []*kgo.Record{delayedRecord("e", hourMs), delayedRecord("f", 2*hourMs)}
	added[0].Partition, added[1].Partition = 1, 1
	manual := newClient(t, b.addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	check(t, manual.ProduceSync(b.ctx, added...).FirstErr())
	before := b.awaitDelayed("a", "c", "d", "e", "f")

	b.move()
	if after := b.awaitDelayed("a", "c", "d", "e", "f"); !reflect.DeepEqual(after, before) {
		t.Errorf("the restored jobs are %+v, want %+v", after, before)
	}
}

// A worker that copies a job with all its headers, as to a retry topic, must not have it wait again.
func TestDelay_ServedDelaysLeaveNoHeaders(t *testing.T) {
	b := startJobs(t)
	b.cli("groups", "create", shareGroup, "--topic", shareTopic, "--shared")
	const delay = 300 * time.Millisecond
	sent, got := time.Now(), make(chan *kgo.Record, 2)
	check(t, newClient(t, b.addr).ProduceSync(b.ctx, delayedRecord("job", delay.Milliseconds())).FirstErr())
	shareWork(t, b.addr, func(r *kgo.Record) {
		if r.Offset == 0 {
			r.Ack(kgo.AckReject)
		}
		got <- r
	})
	receive := func(offset int64) {
		t.Helper()
		select {
		case r := <-got:
			onlyID := len(r.Headers) == 1 && r.Headers[0].Key == "mortarmq-id"
			if r.Offset != offset || time.Since(sent) < delay || !onlyID {
				t.Fatalf("after %v the worker got %+v", time.Since(sent), r)
			}
		case <-b.ctx.Done():
			t.Fatalf("the worker did not get offset %d", offset)
		}
	}
	receive(0)
	b.awaitOutput("rejected", "dlq", "list", shareGroup)
	b.cli("dlq", "redrive", shareGroup, "--all-groups")
	receive(1)
	reader, err := site.Dial(t, b.Addrs()).NewReader(b.ctx, shareTopic, client.ReaderOptions{})
	check(t, err)
	var redriven client.StoredMessage
	for range 2 {
		redriven, err = reader.Next(b.ctx)
		check(t, err)
	}
	if redriven.Delay != 0 || len(redriven.Properties.Headers) != 0 {
		t.Errorf("the redriven job is %+v", redriven)
	}
}
