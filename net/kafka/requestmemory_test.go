package kafka

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestMemory_SmallRequestsForManyPartitionsWaitForTheirMemory(t *testing.T) {
	const partitions = 400
	b := startBroker(t, Options{})
	quiet := b.dial()
	quiet.create("t", partitions)
	quiet.create("quiet", 1)
	offsets, commit := offsetRequest("t", latestOffsetQuery), commitRequest("g", "t")
	commit.Topics[0].Partitions = slices.Repeat(commit.Topics[0].Partitions, partitions)
	offsets.Topics[0].Partitions = slices.Repeat(offsets.Topics[0].Partitions, partitions)
	for i := range int32(partitions) {
		offsets.Topics[0].Partitions[i].Partition = i
	}
	committed := []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: make([]int32, partitions)}}
	for _, req := range []kmsg.Request{
		fetchRequest("t", make([]int64, partitions)...), metadataRequest("t"), &kmsg.MetadataRequest{Version: 12},
		offsets, commit, &kmsg.OffsetFetchRequest{Version: 7, Group: "g", Topics: committed}, &kmsg.ListGroupsRequest{},
	} {
		c, release := b.dial(), b.exhaust(forDecodedRequests)
		c.send(req)
		await.True(t, kmsg.NameForKey(req.Key())+" waits", func() bool {
			return b.usage(forDecodedRequests).Waiting == 1
		})
		quiet.expect(metadataRequest("quiet"))
		quiet.expectQuietService()
		release()
		c.receive(req)
		c.expect(req)
	}
}

func TestMemory_AnUnreadResponseIsChargedButHoldsUpNoRequest(t *testing.T) {
	b := startBroker(t, Options{transferCheckInterval: time.Hour})
	c, req := b.dialNarrow(), fetchRequest("unknown", make([]int64, 25_000)...)
	c.send(req)
	await.True(t, "the charge moves", func() bool {
		return b.usage(forFetch).Used > 1<<20 && b.usage(forDecodedRequests).Used == 0
	})
	c.receive(req)
}

func TestProduce_AHugeUploadReservesLittleMoreThanItsSize(t *testing.T) {
	b := startBroker(t, Options{transferCheckInterval: time.Hour})
	must(b.dial().Write(announced(4_300_000, kmsg.Produce, 8)))
	await.Equal(t, "the reservation", 5<<20, func() int64 { return b.usage(forHugeRequests).Used })
	for n := hugeRequestBytes + 1; n <= maxPooledFrameBytes; n += 100_003 {
		if got := frameCapacity(n); got < n || got > n+n/4 || got%hugeFrameStep != 0 {
			t.Fatalf("%d bytes get a buffer of %d", n, got)
		}
	}
}

func TestMemory_WithoutHeadroomOnlyNewStateIsRefused(t *testing.T) {
	plenty := headroom.Measurement{FreeBytes: 1 << 30}
	gate := headroom.NewGate(plenty, func() {}, slog.New(slog.DiscardHandler))
	b := startBroker(t, Options{Headroom: gate})
	c, subscription := b.dial(), &kmsg.ConsumerMemberMetadata{Topics: []string{"t"}}
	c.create("t", 1)
	commit, rejoin := commitRequest("old", "t"), joinRequest("running", subscription)
	c.expect(commit)
	c.expect(initRequest("old", time.Minute))
	rejoin.MemberID = ask[*kmsg.JoinGroupResponse](c, rejoin).MemberID
	heartbeat := &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: "modern", MemberID: "m", RebalanceTimeoutMillis: 60_000,
		SubscribedTopicNames: []string{"t"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	refusals := map[kmsg.Request]error{
		commitRequest("new", "t"):            kerr.InvalidCommitOffsetSize,
		initRequest("new", time.Minute):      kerr.PolicyViolation,
		joinRequest("classic", subscription): kerr.GroupMaxSizeReached,
		heartbeat:                            kerr.GroupMaxSizeReached,
	}

	gate.Update(headroom.Measurement{FreeBytes: -1 << 20, UnoccupiedBytes: 1 << 20}) // only connections fit
	for req, want := range refusals {
		c.expect(req, want)
	}
	commit.Topics[0].Partitions[0].Offset++
	c.expect(commit)
	c.expect(rejoin)
	c.expect(initRequest("old", time.Minute))
	b.restart()
	c = b.dial()
	c.expect(commit)
	c.expect(&kmsg.DeleteGroupsRequest{Groups: []string{"old"}})

	gate.Update(plenty)
	for req := range refusals {
		c.expect(req)
	}
}
