package kafka

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func (w *wire) deleteRecords(topic string, partition int32, offset int64) (start int64, code int16) {
	w.t.Helper()
	p := w.do(&kmsg.DeleteRecordsRequest{Version: 2, Topics: []kmsg.DeleteRecordsRequestTopic{{
		Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: partition, Offset: offset}},
	}}}).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0]
	return p.LowWatermark, p.ErrorCode
}

func (w *wire) createPartitions(topic string, count int32, validateOnly bool) int16 {
	w.t.Helper()
	return w.do(&kmsg.CreatePartitionsRequest{
		Version: 3, ValidateOnly: validateOnly, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: count}},
	}).(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode
}

// produceBatch stores n records in a partition of orders as one batch. Their values count from 0.
func produceBatch(ctx context.Context, t *testing.T, addr string, partition int32, n int) {
	t.Helper()
	c := newClient(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing())
	for i := range n {
		r := &kgo.Record{Topic: "orders", Partition: partition, Value: []byte(strconv.Itoa(i))}
		c.Produce(ctx, r, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Error(err)
			}
		})
	}
	check(t, c.Flush(ctx))
}

// wantOldest requires the offset of the first record that a new consumer gets from a partition of orders.
func wantOldest(ctx context.Context, t *testing.T, addr string, partition int32, want int64) {
	t.Helper()
	from := map[string]map[int32]kgo.Offset{"orders": {partition: kgo.NewOffset().AtStart()}}
	fetches := newClient(t, addr, kgo.ConsumePartitions(from)).PollRecords(ctx, 1)
	check(t, fetches.Err())
	if r := fetches.Records()[0]; r.Offset != want || string(r.Value) != strconv.FormatInt(want, 10) {
		t.Fatalf("partition %d begins with %q at offset %d, want %d", partition, r.Value, r.Offset, want)
	}
}

func TestDeleteRecords_MovesTheStartIntoABatchPermanently(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 2)
	produceBatch(b.ctx, t, b.addr, 0, 10)
	produceBatch(b.ctx, t, b.addr, 1, 10)
	w := b.dial(t)
	for _, c := range []struct {
		topic         string
		partition     int32
		offset, start int64
		refusal       *kerr.Error
	}{
		{"orders", 0, 4, 4, nil},
		{"orders", 0, 2, 4, nil},
		{"orders", 0, 11, -1, kerr.OffsetOutOfRange},
		{"orders", 0, -2, -1, kerr.OffsetOutOfRange},
		{"orders", 2, 1, -1, kerr.UnknownTopicOrPartition},
		{"missing", 0, 1, -1, kerr.UnknownTopicOrPartition},
	} {
		start, code := w.deleteRecords(c.topic, c.partition, c.offset)
		w.code(code, c.refusal)
		w.equal(start, c.start)
	}
	for range 2 {
		wantOldest(b.ctx, t, b.addr, 0, 4)
		wantOldest(b.ctx, t, b.addr, 1, 0)
		b.Restart()
	}
	b.move()
	wantOldest(b.ctx, t, b.addr, 0, 4)

	below := map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().At(3)}}
	strict := newClient(t, b.addr, kgo.ConsumePartitions(below), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	if err := strict.PollFetches(b.ctx).Err(); !errors.Is(err, kerr.OffsetOutOfRange) {
		t.Errorf("a fetch of a deleted record in a batch that is still stored: %v", err)
	}
	w = b.dial(t)
	start, code := w.deleteRecords("orders", 1, -1)
	w.code(code, nil)
	w.equal(start, int64(10))
}

func TestCreatePartitions_ARunningGroupReadsTheNewOnes(t *testing.T) {
	t.Parallel()
	b, o := startBroker(t, nil), newOwnership(t)
	b.createTopic("orders", 2)
	c := o.join(b, "first", kgo.MetadataMinAge(50*time.Millisecond), kgo.MetadataMaxAge(100*time.Millisecond))
	o.await("first", 2)
	w := b.dial(t)
	w.code(w.createPartitions("orders", 9, true), nil)
	w.code(w.createPartitions("orders", 2, false), kerr.InvalidPartitions)
	w.code(w.createPartitions("orders", 1<<16+3, false), kerr.InvalidPartitions)
	w.code(w.createPartitions("missing", 3, false), kerr.UnknownTopicOrPartition)
	w.code(w.createPartitions("orders", 5, false), nil)
	produceBatch(b.ctx, t, b.addr, 4, 1)
	o.await("first", 5)
	records := c.PollRecords(b.ctx, 1).Records()
	w.equal(records[0].Partition, int32(4))
	check(t, c.CommitRecords(b.ctx, records...))

	for _, restart := range []func(){func() { b.Restart() }, func() { b.move() }} {
		restart()
		wantOldest(b.ctx, t, b.addr, 4, 0)
		w = b.dial(t)
		w.equal(w.fetch(8, "billing", "orders", 4).Offset, int64(1))
	}
}

func TestResize_ThroughAFollowerSurvivesTheLeader(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	cluster := startCluster(t)
	leader := cluster.Leader()
	addrs, follower := cluster.KafkaAddrs(), (leader+1)%harness.ClusterSize
	_, err := kadm.NewClient(newClient(t, addrs)).CreateTopic(ctx, 1, -1, nil, "orders")
	check(t, err)
	w := dial(ctx, t, strings.Split(addrs, ",")[follower])
	w.code(w.createPartitions("orders", 3, false), nil)
	produceBatch(ctx, t, addrs, 2, 10)
	start, code := w.deleteRecords("orders", 2, 7)
	w.code(code, nil)
	w.equal(start, int64(7))

	cluster.Node(leader).Kill()
	cluster.Leader(follower, (leader+2)%harness.ClusterSize)
	wantOldest(ctx, t, strings.Split(addrs, ",")[follower], 2, 7)
}

func TestCreatePartitions_IsRefusedOnlyForNativePromises(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	cli := func(line string) { b.cli(strings.Fields(line)...) }
	cli("topics create orders --partitions 1 --compact")
	cli("pub orders 1 --key a")
	w := dial(b.ctx, t, b.addr)
	w.code(w.createPartitions("orders", 2, false), nil)

	cli("groups create ledger --topic orders --ordered")
	w.code(w.createPartitions("orders", 3, false), kerr.PolicyViolation)
	cli("sub orders --group ledger --count 1")
	w.code(w.createPartitions("orders", 3, false), nil)

	cli("groups delete ledger --topic orders")
	cli("pub orders 2 --key a --id x --dedup 1h")
	w.code(w.createPartitions("orders", 4, true), kerr.PolicyViolation)
}
