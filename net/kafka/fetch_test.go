package kafka

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func TestFetch_ReadsABacklogFromDiskWithinItsLimits(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 3)
	const perPartition = 40
	for i := range 3 * perPartition {
		value := bytes.Repeat([]byte{byte(i)}, 1000+i%5*9000)
		c.receiveAfter(produceRequest("t", int32(i%3), encode("none", []message{{time: 1, value: value}})))
	}
	b.restart()
	c = b.dial()
	for _, limits := range [][2]int32{{1, 1}, {30_000, 1 << 20}, {1 << 20, 50_000}, {1 << 30, 1 << 30}} {
		for next := []int64{0, 0, 0}; slices.Min(next) < perPartition; {
			req := fetchRequest("t", next...)
			req.MaxBytes = limits[1]
			for i := range next {
				req.Topics[0].Partitions[i].PartitionMaxBytes = limits[0]
			}
			total, count := 0, 0
			for i, p := range c.fetch(req) {
				messages := decode(t, p.RecordBatches)
				if p.ErrorCode != 0 || p.HighWatermark != perPartition || (len(p.RecordBatches) > int(limits[0]) && count+len(messages) > 1) {
					t.Fatalf("limits %v: partition %d has error %d and %d bytes", limits, i, p.ErrorCode, len(p.RecordBatches))
				}
				for _, m := range messages {
					if m.offset != next[i] || m.value[0] != byte(3*m.offset)+byte(i) {
						t.Fatalf("limits %v: partition %d has offset %d in place of %d", limits, i, m.offset, next[i])
					}
					next[i]++
				}
				total, count = total+len(p.RecordBatches), count+len(messages)
			}
			if count == 0 || (count > 1 && total > int(limits[1])) {
				t.Fatalf("limits %v: %d messages in %d bytes", limits, count, total)
			}
		}
	}
}

func (c *testConn) receiveAfter(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	c.send(req)
	return c.receive(req)
}

func TestFetch_WaitsForMinBytesOnAnyPartition(t *testing.T) {
	b := startBroker(t, Options{})
	producer, consumer := b.dial(), b.dial()
	producer.create("t", 2)
	batch := encode("none", values("a"))
	for round := range int64(20) { // later rounds reuse the watch on the idle partition
		req := fetchRequest("t", 0, 2*round)
		req.MaxWaitMillis, req.MinBytes = 50_000, int32(2*len(batch))
		consumer.send(req)
		producer.receiveAfter(produceRequest("t", 1, batch))
		producer.receiveAfter(produceRequest("t", 1, batch))
		got := consumer.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions
		if len(decode(t, got[1].RecordBatches)) != 2 || got[1].HighWatermark != 2*round+2 || got[0].HighWatermark != 0 || got[0].RecordBatches == nil {
			t.Fatalf("round %d: %+v", round, got)
		}
	}
	req := fetchRequest("t", 0, 39)
	req.MaxWaitMillis, req.MinBytes = 20, 1<<20
	if got := consumer.fetch(req); len(decode(t, got[1].RecordBatches)) != 1 {
		t.Errorf("after max_wait, the response lacks what there was: %+v", got)
	}
	req.MaxWaitMillis = 50_000
	consumer.send(req) // shutdown must end it
}

func TestFetch_ABacklogNeverWaitsForMinBytes(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	c.create("t", 2)
	c.storeBacklog(35, 'a')
	for _, size := range []struct{ least, partition, response int32 }{
		{1 << 20, 1 << 20, 50 << 20},
		{1 << 20, 8 << 20, 1 << 20},
		{4 << 20, 1 << 20, 50 << 20},
		{1 << 20, 1000, 50 << 20},
	} {
		for next := int64(0); next < 20; {
			req := fetchRequest("t", next, 0)
			req.MinBytes, req.MaxBytes = size.least, size.response
			req.MaxWaitMillis = int32(maxFetchWait.Milliseconds())
			req.Topics[0].Partitions[0].PartitionMaxBytes = size.partition
			began := time.Now()
			got := len(decode(t, c.fetch(req)[0].RecordBatches))
			if got == 0 || time.Since(began) >= maxFetchWait {
				t.Fatalf("%+v: %d messages from offset %d after %v", size, got, next, time.Since(began))
			}
			next += int64(got)
		}
	}
}

func TestFetch_APartitionThatIsHalfFullWaitsForMinBytes(t *testing.T) {
	b := startBroker(t, Options{})
	producer, consumer := b.dial(), b.dial()
	producer.create("t", 2)
	producer.storeBacklog(1, 'a')
	req := fetchRequest("t", 0, 0)
	req.MinBytes, req.MaxWaitMillis = backlogValueLen+1000, 50_000
	req.Topics[0].Partitions[0].PartitionMaxBytes = backlogValueLen + 5000
	consumer.send(req)
	producer.offset("t", latestOffsetQuery) // gives the Fetch time to start waiting
	producer.store("t", encode("none", []message{{time: 1, value: make([]byte, 1000)}}))
	p := consumer.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	if len(p.RecordBatches) < int(req.MinBytes) {
		t.Errorf("error %d and %d bytes", p.ErrorCode, len(p.RecordBatches))
	}
}

func TestFetch_Refusals(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	c.store("t", encode("none", values("a", "b")))
	b.restart()
	c = b.dial()
	epoch := int32(b.View().Epoch)
	for _, tc := range []struct {
		topic  string
		offset int64
		epoch  int32
		code   int16
	}{
		{"t", 2, epoch, 0},
		{"t", 3, -1, api.ErrOffsetOutOfRange},
		{"t", -1, -1, api.ErrOffsetOutOfRange},
		{"t", 1<<63 - 1, -1, api.ErrOffsetOutOfRange},
		{"t", 0, epoch - 1, api.ErrFencedLeaderEpoch},
		{"t", 0, epoch + 1, api.ErrUnknownLeaderEpoch},
		{"missing", 0, -1, api.ErrUnknownTopicOrPartition},
	} {
		req := fetchRequest(tc.topic, tc.offset)
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = tc.epoch
		if p := c.fetch(req)[0]; p.ErrorCode != tc.code || p.RecordBatches == nil || p.PreferredReadReplica != -1 {
			t.Errorf("%+v: %+v", tc, p)
		}
	}
	req := &kmsg.OffsetForLeaderEpochRequest{Version: 4, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{
		Topic: "t", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: epoch, LeaderEpoch: epoch - 1}},
	}}}
	if p := ask[*kmsg.OffsetForLeaderEpochResponse](c, req).Topics[0].Partitions[0]; p.ErrorCode != 0 || p.EndOffset != 2 || p.LeaderEpoch != epoch-1 {
		t.Errorf("OffsetForLeaderEpoch: %+v", p)
	}
}

func TestRetention_MovesTheLogStartForFetchAndLookupsByTime(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	for i := range int64(30) { // times fall, so the latest is always that of the oldest message
		c.store("t", encode("none", []message{{time: 1000 - i, value: make([]byte, 100_000)}}))
	}
	if p := c.offset("t", maxTimestampQuery); p.Offset != 0 {
		t.Fatalf("before retention: %+v", p)
	}
	c.receiveAfter(editRequest("t", kmsg.IncrementalAlterConfigOpSet, retentionBytesConfig, "1000000"))
	await.True(t, "the topic is trimmed", func() bool { return c.offset("t", earliestOffsetQuery).Offset != 0 })
	c.receiveAfter(editRequest("t", kmsg.IncrementalAlterConfigOpDelete, retentionBytesConfig, ""))
	start := c.offset("t", earliestOffsetQuery).Offset
	if p := c.fetch(fetchRequest("t", start-1))[0]; p.ErrorCode != api.ErrOffsetOutOfRange || p.LogStartOffset < start {
		t.Errorf("a fetch before the start, %d: error %d, log start %d", start, p.ErrorCode, p.LogStartOffset)
	}
	for _, asked := range []int64{maxTimestampQuery, 0} {
		p := c.offset("t", asked)
		if now := c.offset("t", earliestOffsetQuery).Offset; p.ErrorCode != 0 || p.Offset < start || p.Offset > now || p.Timestamp != 1000-p.Offset {
			t.Errorf("time %d with the start at %d: %+v", asked, start, p)
		}
	}
}

// Errors 1 and 3 make consumers reset their position, so only a leader with its lease may give them.
func TestFollower_RedirectsAndNeverCallsAnythingUnknown(t *testing.T) {
	b := startBroker(t, Options{Nodes: threeNodes})
	c := b.dial()
	c.create("t", 1)
	for _, leader := range []int{2, -1} {
		b.distort.Store(new(func(v *engine.View) { v.Engine, v.Writable, v.Leader = nil, false, leader }))
		for _, topic := range []string{"t", "missing"} {
			_, produced := c.produce(topic, encode("none", values("a")))
			got := []int16{produced, c.fetch(fetchRequest(topic, 99))[0].ErrorCode, c.offset(topic, latestOffsetQuery).ErrorCode}
			if slices.Min(got) != api.ErrNotLeaderOrFollower || slices.Max(got) != api.ErrNotLeaderOrFollower {
				t.Errorf("%s: errors %v", topic, got)
			}
		}
		m := ask[*kmsg.MetadataResponse](c, metadataRequest("t"))
		if p := m.Topics[0].Partitions[0]; len(m.Brokers) != 3 || int(m.ControllerID) != leader || int(p.Leader) != leader || (p.ErrorCode != 0) != (leader < 0) {
			t.Errorf("leader %d: %+v", leader, m)
		}
		if code := ask[*kmsg.MetadataResponse](c, metadataRequest("missing")).Topics[0].ErrorCode; code != api.ErrLeaderNotAvailable {
			t.Errorf("Metadata of a missing topic: error %d", code)
		}
		if code := ask[*kmsg.CreateTopicsResponse](c, createRequest("new", 1)).Topics[0].ErrorCode; code != api.ErrNotController {
			t.Errorf("CreateTopics: error %d", code)
		}
		if r := ask[*kmsg.FindCoordinatorResponse](c, &kmsg.FindCoordinatorRequest{CoordinatorKey: "g"}); int(r.NodeID) != leader || (r.ErrorCode != 0) != (leader < 0) {
			t.Errorf("FindCoordinator: %+v", r)
		}
	}
}

func TestListOffsets_FindsTheLowestOffsetAmongUnorderedTimes(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	c.create("t", 1)
	if p := c.offset("t", maxTimestampQuery); p.ErrorCode != 0 || p.Offset != -1 {
		t.Errorf("an empty partition: %+v", p)
	}
	random := rand.New(rand.NewPCG(1, 2))
	var times []int64
	for round := range 60 { // about 3 spans, indexed as the partition grows
		var messages []message
		for range 1 + random.IntN(20) {
			times = append(times, 1+int64(len(times))+random.Int64N(300))
			messages = append(messages, message{time: times[len(times)-1], value: make([]byte, 10_000)})
		}
		c.store("t", encode([]string{"none", "lz4"}[round%2], messages))
		for _, asked := range []int64{0, maxTimestampQuery, random.Int64N(1000), random.Int64N(1000)} {
			least := asked
			if asked == maxTimestampQuery {
				least = slices.Max(times)
			}
			want := slices.IndexFunc(times, func(ms int64) bool { return ms >= least })
			if p := c.offset("t", asked); p.ErrorCode != 0 || p.Offset != int64(want) || (want >= 0 && p.Timestamp != times[want]) {
				t.Fatalf("round %d, time %d: %+v, want offset %d", round, asked, p, want)
			}
		}
	}
	if got, want := fmt.Sprint(c.offset("t", earliestOffsetQuery).Offset, c.offset("t", latestOffsetQuery).Offset), fmt.Sprint(0, len(times)); got != want {
		t.Errorf("the extent is %s, want %s", got, want)
	}
}
