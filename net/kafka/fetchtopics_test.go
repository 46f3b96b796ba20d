package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func TestFetch_ByIDNoticesThatATopicWasCreatedAgain(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	fetch := func(id [16]byte) (int, int16) {
		req := fetchRequest("", 0)
		req.Version, req.Topics[0].TopicID = firstFetchWithTopicIDs, id
		topic := ask[*kmsg.FetchResponse](c, req).Topics[0]
		if topic.TopicID != id {
			t.Errorf("the response is for topic %x", topic.TopicID)
		}
		return len(decode(t, topic.Partitions[0].RecordBatches)), topic.Partitions[0].ErrorCode
	}
	var previous [16]byte
	for round := range 2 {
		c.create("t", 1)
		c.store("t", encode("none", values("a", "b")))
		if _, code := fetch(previous); code != api.ErrUnknownTopicID {
			t.Errorf("round %d: the previous id got error %d", round, code)
		}
		previous = ask[*kmsg.MetadataResponse](c, metadataRequest("t")).Topics[0].TopicID
		if n, code := fetch(previous); n != 2 || code != 0 {
			t.Errorf("round %d: %d messages and error %d", round, n, code)
		}
		ask[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{Version: 4, TopicNames: []string{"t"}})
	}
	b.distort.Store(new(func(v *engine.View) { v.Writable = false }))
	if _, code := fetch(previous); code != api.ErrNotLeaderOrFollower {
		t.Errorf("a node without the lease returned error %d", code)
	}
}

func TestFetch_LastFetchedEpochTellsWhereTheClientDiverges(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	c.store("t", encode("none", values("a", "b")))
	epoch := int32(b.View().Epoch)
	for _, tc := range []struct {
		offset    int64
		epoch     int32
		code      int16
		divergeAt int64
	}{
		{1, epoch, 0, -1},
		{2, epoch, 0, -1},
		{3, epoch, 0, 2},
		{3, -1, api.ErrOffsetOutOfRange, -1},
		{0, epoch + 1, api.ErrOffsetOutOfRange, -1},
	} {
		req := fetchRequest("t", tc.offset)
		req.Topics[0].Partitions[0].LastFetchedEpoch = tc.epoch
		if p := c.fetch(req)[0]; p.ErrorCode != tc.code || p.DivergingEpoch.EndOffset != tc.divergeAt {
			t.Errorf("%+v: error %d, diverging at %+v", tc, p.ErrorCode, p.DivergingEpoch)
		}
	}
}

func TestFetch_FullResponseReportsPositionsOutsideTheLog(t *testing.T) {
	const partitions = 2 * minProbedPartitions
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", partitions)
	const purged, pastEnd, diverged, atEnd = partitions - 4, partitions - 3, partitions - 2, partitions - 1
	ask[*kmsg.ProduceResponse](c, produceRequest("t", purged, encode("none", values("a", "b"))))
	must(b.client().PurgeTopic(b.ctx(), "t", client.PurgeOptions{}))
	c.store("t", encode("none", values("a", "b")))
	ask[*kmsg.ProduceResponse](c, produceRequest("t", 1, encode("none", values("a", "b"))))

	// If the first partition is idle, the others are probed before the second one fills the response.
	for name, firstOffset := range map[string]int64{"filled by the first read": 0, "filled after a probe": 2} {
		offsets := make([]int64, partitions)
		offsets[0], offsets[pastEnd], offsets[diverged] = firstOffset, 1000, 1000
		req := fetchRequest("t", offsets...)
		req.MaxBytes = 1
		req.Topics[0].Partitions[diverged].LastFetchedEpoch = int32(b.View().Epoch)
		got := c.fetch(req)
		for partition, want := range map[int]struct {
			code      int16
			divergeAt int64
		}{
			purged: {api.ErrOffsetOutOfRange, -1}, pastEnd: {api.ErrOffsetOutOfRange, -1},
			diverged: {0, 0}, atEnd: {0, -1},
		} {
			if p := got[partition]; p.ErrorCode != want.code || p.DivergingEpoch.EndOffset != want.divergeAt {
				t.Errorf("%s: partition %d has error %d and diverges at %d, want %+v",
					name, partition, p.ErrorCode, p.DivergingEpoch.EndOffset, want)
			}
		}
	}
}

func TestProduce_ReportsTheLogStartOffset(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	expect := func(when string, want int64) {
		t.Helper()
		if got := c.produced("t", encode("none", values("a", "b"))).LogStartOffset; got != want {
			t.Errorf("%s the log starts at %d, want %d", when, got, want)
		}
	}
	expect("at first", 0)
	must(b.client().PurgeTopic(b.ctx(), "t", client.PurgeOptions{}))
	expect("after a purge", 2)
	b.restart()
	c = b.dial()
	expect("after a restart", 2)
}
