package kafka

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestTransactions_ALaterChangeOfAnOffsetStands(t *testing.T) {
	b, p := startTransactor(t)
	nine := commitRequest("billing", "orders")
	nine.Topics[0].Partitions[0].Offset = 9
	deleteOffset := &kmsg.OffsetDeleteRequest{Group: "billing", Topics: []kmsg.OffsetDeleteRequestTopic{{
		Topic: "orders", Partitions: make([]kmsg.OffsetDeleteRequestTopicPartition, 1),
	}}}
	deleteGroup := &kmsg.DeleteGroupsRequest{Groups: []string{"billing"}}
	// The second request of each pair leaves the stored offset as it is.
	for i, change := range []kmsg.Request{nine, nine, deleteOffset, deleteOffset, nine, deleteGroup, deleteGroup} {
		p.expect(p.addOffsets())
		p.expect(p.stage(5))
		p.expect(change)
		if i%3 == 0 {
			b.restart()
			p.testConn = b.dial()
		}
		want := int64(-1)
		if change == nine {
			want = 9
			p.expect(offsetFetchRequest(true), kerr.UnstableOffsetCommit)
		}
		p.expectOffset(change != nine, want)
		p.expect(p.end(true))
		p.expectOffset(true, want)
	}
	p.expect(deleteGroup, kerr.GroupIDNotFound)
}

func TestTransactions_PlainCommitsWaitForABusyTransaction(t *testing.T) {
	b, p := startTransactor(t)
	other, plain := b.dial(), commitRequest("billing", "orders")
	for range 20 {
		p.expect(inVersion(5, p.stage(5)))
		p.send(p.end(true))
		other.expect(plain)
		if resp := p.receive(p.end(true)).(*kmsg.EndTxnResponse); resp.ErrorCode != 0 {
			t.Fatal(kerr.ErrorForCode(resp.ErrorCode))
		}
		p.expectOffset(true, 0)
	}
}

func TestTransactions_DeletingStagedOffsetsNeedsAGrant(t *testing.T) {
	b := startBroker(t, withUsers())
	p := b.dial().logIn("root").transactor("app", time.Hour)
	p.create("orders", 1)
	p.expect(inVersion(5, p.stage(5)))
	req := &kmsg.DeleteGroupsRequest{Groups: []string{"billing"}}
	b.dial().logIn("consumer").expect(req, kerr.GroupAuthorizationFailed)
	b.dial().logIn("admin").expect(req)
}
