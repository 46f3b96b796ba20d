package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const fanOutGap = 10 * time.Millisecond

// batchClient is a version 2 consumer of one partition.
type batchClient struct {
	*fakeClient
	mixed bool
	held  []protocol.MsgBatch
}

func (c *batchClient) Mixed() bool { return c.mixed }

func (c *batchClient) Push(frames []byte) {
	for len(frames) > 0 {
		var m protocol.MsgBatch
		_, payload, n, err := protocol.ParseFrameV2(frames)
		if err != nil || m.Decode(payload) != nil {
			c.rig.t.Fatalf("not a MSG_BATCH: %x", frames)
		}
		c.held, frames = append(c.held, m), frames[n:]
	}
}

func (c *batchClient) receive() {
	c.rig.publishN(0, 1, 10)
	c.rig.turn()
}

// ackOldest acknowledges one frame, and commits whatever that proposes.
func (c *batchClient) ackOldest() (req uint64) {
	m := c.held[0]
	a := protocol.AckRanges{
		SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, OwnershipEpoch: m.OwnershipEpoch,
		Runs: []protocol.AckRun{{Sequence: m.Sequence, DeliveryID: m.DeliveryID, Count: m.Count}},
	}
	c.held, c.req = c.held[1:], c.req+1
	c.rig.d.handleRequest(&Request{Client: c, Req: c.req, Op: protocol.OpAckRanges}, a.AppendFrame(nil)[protocol.HeaderSize:])
	c.rig.turn()
	c.rig.commit()
	return c.req
}

// steadyConsumer returns a consumer of a partition with the given number of groups. It has had frequent messages, and
// still holds the latest.
func steadyConsumer(t *testing.T, groups uint16) *batchClient {
	r, c := newRig(t, 1, nil), new(batchClient)
	for i := range groups - 1 {
		r.addGroup(rigGroup+1+i, protocol.StartEarliest)
	}
	r.subscribe(rigGroup, true, func(s *Subscription) {
		c.fakeClient, s.Client, s.AcceptsBatches = s.Client.(*fakeClient), c, true
	})
	r.advanceTime(time.Second)
	r.commit()
	for range piggybackWarmupTime / fanOutGap {
		c.receive()
		c.wantResponse(c.ackOldest(), nil)
		r.advanceTime(fanOutGap)
	}
	c.receive()
	return c
}

func TestFanOut_AcksShareARecordAndResponsesAWrite(t *testing.T) {
	c := steadyConsumer(t, minReadersForPiggyback)
	r, first := c.rig, c.ackOldest()
	r.advanceTime(fanOutGap)
	c.receive()
	second, flushes := c.ackOldest(), c.flushes
	r.advanceTime(fanOutAckDelay - fanOutGap)
	if len(r.journal.proposals) != 1 {
		t.Fatalf("%d records are proposed, want 1", len(r.journal.proposals))
	}
	c.wantResponse(first, errNoResponse)
	r.commit()
	c.wantResponse(first, nil)
	c.wantResponse(second, nil)
	r.advanceTime(time.Millisecond)
	c.receive()
	r.advanceTime(time.Second)
	if c.flushes != flushes+1 {
		t.Fatalf("%d flushes for two responses and a message", c.flushes-flushes)
	}
}

func TestFanOut_ResponseLeavesWithoutAnotherMessage(t *testing.T) {
	c := steadyConsumer(t, minReadersForPiggyback)
	r, began, flushes := c.rig, c.rig.now, c.flushes
	req := c.ackOldest()
	for range 2 { // only the loop's own deadlines: one for the record, one for the flush
		r.advanceTime(r.step())
		r.commit()
	}
	c.wantResponse(req, nil)
	if c.flushes != flushes+1 || r.now-began != maxPiggybackDelay {
		t.Fatalf("%d flushes after %v", c.flushes-flushes, r.now-began)
	}
	c.receive()
	c.wantResponse(c.ackOldest(), nil) // the wait timed out, so it is not repeated
}

func TestFanOut_AckIsNotDelayed(t *testing.T) {
	t.Run("with few groups", func(t *testing.T) {
		c := steadyConsumer(t, minReadersForPiggyback-1)
		c.wantResponse(c.ackOldest(), nil)
	})
	t.Run("on a connection that publishes", func(t *testing.T) {
		c := steadyConsumer(t, minReadersForPiggyback)
		c.mixed = true
		c.wantResponse(c.ackOldest(), nil)
	})
	t.Run("for a consumer that lags", func(t *testing.T) {
		c := steadyConsumer(t, minReadersForPiggyback)
		for range maxLeasesForPiggyback + 1 {
			c.receive()
		}
		flushes := c.flushes
		c.wantResponse(c.ackOldest(), nil)
		if c.flushes == flushes {
			t.Fatal("the response was not flushed")
		}
	})
	t.Run("in an ordered group", func(t *testing.T) {
		c := steadyConsumer(t, minReadersForPiggyback)
		c.rig.s.groups[rigGroup].cursorOptions.Ordered = true
		c.wantResponse(c.ackOldest(), nil)
	})
	t.Run("before a plain ACK", func(t *testing.T) {
		c := steadyConsumer(t, minReadersForPiggyback)
		delayed := c.ackOldest()
		c.receive()
		m := c.held[0]
		plain := c.ack(&protocol.Msg{
			SubscriptionID: m.SubscriptionID, TopicID: rigTopic, Sequence: m.Sequence, DeliveryID: m.DeliveryID,
			OwnershipEpoch: m.OwnershipEpoch,
		}, 0)
		c.rig.turn()
		c.rig.commit()
		c.wantResponse(delayed, nil)
		c.wantResponse(plain, nil)
	})
}

func TestAckDelay_BacklogDelayFollowsTheSizeOfTheLastRecord(t *testing.T) {
	clock, con := turnTime{leaseNow: time.Second}, new(consumer)
	for acked, want := range map[int]time.Duration{1: 0, 256: 0, 10_000: 4 * time.Millisecond, 1 << 17: maxBacklogAckDelay} {
		var k ackDelay
		k.addAcksAndGetDeadline(con, nil, acked, &clock)
		k.onProposed(clock.leaseNow)
		if got := max(k.addAcksAndGetDeadline(con, nil, 1, &clock)-clock.leaseNow, 0); got != want {
			t.Errorf("a rest of %v after %d messages, want %v", got, acked, want)
		}
	}
}
