package kafka

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func (b *testBroker) leaderEpoch() int32 { return int32(b.View().Epoch) }

func (c *testConn) wantListedEpoch(what string, req *kmsg.ListOffsetsRequest, want int32) {
	c.t.Helper()
	got := ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0]
	if got.ErrorCode != 0 || got.LeaderEpoch != want {
		c.t.Errorf("%s: got %+v, want epoch %d", what, got, want)
	}
}

func TestListOffsets_StatesNoEpochAboveTheNextRecords(t *testing.T) {
	b, p := startTransactor(t)
	p.create("empty", 1)
	p.write("open")
	earliest, stable := offsetRequest("orders", earliestOffsetQuery), offsetRequest("orders", latestOffsetQuery)
	stable.IsolationLevel = readCommitted
	first := b.leaderEpoch()
	p.wantListedEpoch("the start of a new topic", earliest, first)
	p.wantListedEpoch("the stable end of a new topic", stable, first)

	b.restart()
	c := b.dial()
	c.wantListedEpoch("the start", earliest, api.UnknownEpoch)
	c.wantListedEpoch("the stable end", stable, api.UnknownEpoch)
	c.wantListedEpoch("a time", offsetRequest("orders", 0), first)
	c.wantListedEpoch("the end", offsetRequest("orders", latestOffsetQuery), b.leaderEpoch())
	c.wantListedEpoch("the start of an empty topic", offsetRequest("empty", earliestOffsetQuery), b.leaderEpoch())
}

func TestFetch_AMarkerInALongGapHasTheGapsEpoch(t *testing.T) {
	l := startWithLongGaps(t, tickingClock(maxSkipTime/2))
	imported, markers := l.leaderEpoch()-1, 0
	for position := int64(0); position < l.end; {
		req := fetchRequest("t", position)
		req.Topics[0].Partitions[0].PartitionMaxBytes = 2048
		for _, b := range sparseBatches(t, l.conn.fetch(req)[0].RecordBatches) {
			if b.PartitionLeaderEpoch != imported {
				t.Fatalf("offset %d has epoch %d, want %d", b.FirstOffset, b.PartitionLeaderEpoch, imported)
			}
			position = b.FirstOffset + int64(b.LastOffsetDelta) + 1
			markers += int(b.Attributes >> 5 & 1)
		}
	}
	if markers == 0 {
		t.Error("no request ended in a gap")
	}
}

func TestFetch_AMarkerBeforeAnOpenTransactionHasTheAbortedOnesEpoch(t *testing.T) {
	b, p := startTransactor(t)
	p.write("aborted")
	p.expect(p.end(false))
	p.transactor("other", time.Hour).write("open")
	written := b.leaderEpoch()
	b.restart()
	req := fetchRequest("orders", 0)
	req.IsolationLevel, req.MinBytes, req.MaxWaitMillis = readCommitted, 1, 30_000
	got := sparseBatches(t, b.dial().fetch(req)[0].RecordBatches)
	if len(got) != 1 || got[0].PartitionLeaderEpoch != written {
		t.Errorf("got %+v, want a marker with epoch %d", got, written)
	}
}

func TestImport_AConsumersCommitGetsNoEpochAboveTheRecords(t *testing.T) {
	l := startImport(t)
	l.put(0, "first")
	written := l.leaderEpoch()
	l.reopen()
	l.conn.expect(&kmsg.OffsetCommitRequest{
		Version: 8, Group: "billing", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{LeaderEpoch: -1}}},
		},
	})
	got := ask[*kmsg.OffsetFetchResponse](l.conn, &kmsg.OffsetFetchRequest{Version: 7, Group: "billing"})
	// The importer recognizes a consumer's commit by its having an epoch.
	if epoch := got.Topics[0].Partitions[0].LeaderEpoch; epoch < 0 || epoch > written {
		t.Errorf("the offset has epoch %d, want 0 to %d", epoch, written)
	}
}
