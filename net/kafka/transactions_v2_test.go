package kafka

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func inVersion[R kmsg.Request](version int16, req R) R {
	req.SetVersion(version)
	return req
}

func (p *transactor) writeV2(value string) {
	p.t.Helper()
	p.expect(inVersion(12, p.batch(value)))
	p.sequence++
}

func (p *transactor) endV2(commit bool) {
	p.t.Helper()
	resp := ask[*kmsg.EndTxnResponse](p.testConn, inVersion(5, p.end(commit)))
	if resp.ErrorCode != 0 || resp.ProducerID != p.producer || resp.ProducerEpoch != p.epoch+1 {
		p.t.Fatalf("EndTxn in epoch %d: %+v", p.epoch, resp)
	}
	p.epoch, p.sequence = resp.ProducerEpoch, 0
}

// expectProtocol requires a finalized transaction.version, or none if want is 0.
func (c *testConn) expectProtocol(want int16) {
	c.t.Helper()
	resp, got := ask[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{Version: 4}), int16(0)
	for _, f := range resp.FinalizedFeatures {
		if f.Name == "transaction.version" && resp.FinalizedFeaturesEpoch >= 0 {
			got = f.MaxVersionLevel
		}
	}
	if got != want {
		c.t.Fatalf("transaction.version is %d, want %d", got, want)
	}
}

func TestTransactionsV2_DelayedRequestsLeaveTheNextTransactionWhole(t *testing.T) {
	b, p := startTransactor(t)
	for _, commit := range []bool{false, true} {
		batch, offset, end := inVersion(12, p.batch("late")), inVersion(5, p.stage(1)), inVersion(5, p.end(commit))
		p.writeV2("first")
		p.endV2(commit)
		p.expect(end)
		p.expect(batch, kerr.InvalidProducerEpoch)
		p.writeV2("debit")
		b.restart()
		p.testConn = b.dial()
		p.expect(end, kerr.ProducerFenced)
		p.expect(batch, kerr.InvalidProducerEpoch)
		p.expect(offset, kerr.InvalidProducerEpoch)
		p.writeV2("credit")
		p.endV2(!commit)
	}
	b.expectVisible("debit", "credit", "first")
	p.expectOffset(true, -1)
}

func TestTransactionsV2_PipelinedBatchesKeepTheirOrder(t *testing.T) {
	b, p := startTransactor(t)
	p.create("wide", 5)
	p.sequence = 1
	p.expect(inVersion(12, p.batch("its predecessor was refused")), kerr.OutOfOrderSequenceNumber)
	p.endV2(false)
	var frames []byte
	for ; p.sequence < 5; p.sequence++ {
		req := inVersion(12, p.batch(fmt.Sprint(p.sequence)))
		other := encode("none", values("other"), from(p.producer, p.epoch, 0), transactional)
		req.Topics = append(produceRequest("wide", p.sequence, other).Topics, req.Topics...)
		frames = append(frames, p.frame(req)...)
	}
	must(p.Write(frames))
	for range 5 {
		for _, topic := range p.receive(&kmsg.ProduceRequest{Version: 12}).(*kmsg.ProduceResponse).Topics {
			if code := topic.Partitions[0].ErrorCode; code != 0 {
				t.Fatalf("%s: %v", topic.Topic, kerr.ErrorForCode(code))
			}
		}
	}
	b.expectVisible()
	p.endV2(true)
	b.expectVisible("0", "1", "2", "3", "4")
}

func TestTransactionsV2_OnlyItsVersionsBeginATransaction(t *testing.T) {
	_, p := startTransactor(t)
	p.expect(inVersion(10, p.batch("a")), kerr.InvalidTxnState)
	p.expect(inVersion(11, p.batch("a")), kerr.TransactionAbortable)
	p.expect(inVersion(4, p.stage(1)), kerr.TransactionAbortable)
	p.expect(inVersion(5, p.end(true)), kerr.InvalidTxnState)
	p.expect(inVersion(5, p.stage(2)))
	p.endV2(true)
	stale := inVersion(5, p.stage(3))
	stale.MemberID, stale.Generation = "former", 1
	p.expect(stale, kerr.UnknownMemberID)
	p.endV2(true)
	p.expectOffset(true, 2)
}

func TestTransactionsV2_AddNothingWithoutAGrant(t *testing.T) {
	b := startBroker(t, withUsers())
	b.dial().logIn("root").create("orders", 1)
	p := b.dial().logIn("stranger").transactor("other", time.Hour)
	p.expect(inVersion(12, p.batch("a")), kerr.TopicAuthorizationFailed)
	p.expect(inVersion(5, p.stage(1)), kerr.TopicAuthorizationFailed)
	b.dial().logIn("producer").expect(inVersion(12, p.batch("a")), kerr.TransactionalIDAuthorizationFailed)
	if state := p.describeTransaction("other").State; state != "Empty" {
		t.Errorf("the transaction is %s", state)
	}
}

func TestTransactionsV2_AProducerAbortsAfterItsTimeout(t *testing.T) {
	_, p := startTransactor(t)
	p = p.transactor("app", time.Millisecond)
	for range 2 {
		p.expect(inVersion(5, p.stage(1)))
		await.Equal(t, "the transaction is aborted", "CompleteAbort", func() string {
			return p.describeTransaction("app").State
		})
		p.expect(inVersion(12, p.batch("late")), kerr.InvalidProducerEpoch)
		p.expect(inVersion(5, p.end(true)), kerr.InvalidTxnState)
		p.endV2(false)
	}
	p.expectOffset(true, -1)
}
