package client

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// refuseRenewal is a hook for a broker at which the lease of one message has expired.
func refuseRenewal(sequence uint64) func(*fakeConn, protocol.Op, []byte) ([]byte, bool, bool) {
	return func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		var m protocol.Ack
		refused := op == protocol.OpAck && m.Decode(payload) == nil && m.Sequence == sequence
		return protocol.AppendErr(nil, protocol.CodeUnknownDelivery, op, ""), refused, false
	}
}

// await waits until cond holds under the member's lock.
func (r *batchRun) await(t *testing.T, what string, cond func(*member) bool) {
	t.Helper()
	await.True(t, what, func() bool {
		mb := r.sole()
		mb.mu.Lock()
		defer mb.mu.Unlock()
		return cond(mb)
	})
}

// awaitArrival waits until the newest unfinished message or run of partition 0 begins at sequence.
func (r *batchRun) awaitArrival(t *testing.T, sequence uint64) {
	t.Helper()
	r.await(t, "the delivery has arrived", func(mb *member) bool {
		m := mb.ensurePartition(0).unfinishedTail
		return m != nil && m.Sequence == sequence
	})
}

func (r *batchRun) renewAndWait(t *testing.T) {
	t.Helper()
	r.sole().onTick()
	r.await(t, "the renewals have their responses", func(mb *member) bool { return mb.acks.inflight.Len() == 0 })
}

func TestRunBatch_ARefusedRenewalKeepsTheOthersOfARunningBatch(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.broker.hook(refuseRenewal(2))
	r.deliver(runFrame(1, 3, 1))
	acked := r.next(t, 1, 3).Acked()
	r.renewAndWait(t)
	r.renewAndWait(t)
	r.broker.inspect(func() {
		if renewed, sent := len(r.broker.renewed), r.broker.seen[protocol.OpAck]; renewed != 4 || sent != 5 {
			t.Fatalf("%d of %d renewals succeeded, want 4 of 5", renewed, sent)
		}
	})
	r.results <- nil
	if err := <-acked; !errors.Is(err, ErrDeliveryEnded) {
		t.Errorf("Acked: %v", err)
	}
	r.requireAcked(t, []uint64{1, 3}, 3)
}

func TestRunBatch_ARefusedRenewalRemovesOneMessageOfAWaitingBatch(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.broker.hook(refuseRenewal(2))
	r.deliver(runFrame(1, 1, 1))
	r.next(t, 1, 1)
	r.deliver(runFrame(2, 3, 1))
	r.awaitArrival(t, 2)
	r.renewAndWait(t)
	r.results <- nil
	r.next(t, 3, 2)
	r.results <- nil
	r.requireAcked(t, []uint64{1, 3, 4}, 4)
}

func TestRunBatch_ARunEndsWithItsLastLease(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.broker.hook(refuseRenewal(1))
	r.deliver(runFrame(1, 2, 1))
	r.next(t, 1, 2)
	r.renewAndWait(t)
	r.deliver(runFrame(2, 1, 2))
	r.requireAcked(t, nil, 2) // while the handler is running
}

func TestRenewals_WaitForResponsesBeyondTheLimit(t *testing.T) {
	t.Parallel()
	const limit, runLen, runs = 32 << 10, 10_000, 5
	r := startBatchRun(t, ConsumerOptions{CreditCount: runs * runLen})
	r.broker.hook(func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		var m protocol.Ack
		if op == protocol.OpAck && m.Decode(payload) == nil {
			r.broker.renewed = append(r.broker.renewed, m)
		}
		return nil, op == protocol.OpAck, false
	})
	for i := range uint64(runs) {
		r.deliver(runFrame(1+i*runLen, runLen, 1))
	}
	r.awaitArrival(t, 1+(runs-1)*runLen)
	mb := r.sole()
	mb.onTick()
	mb.onTick()
	mb.mu.Lock()
	inflight := mb.acks.inflight.Len()
	mb.mu.Unlock()
	if inflight != limit {
		t.Fatalf("%d renewals are in flight, want %d", inflight, limit)
	}
	var responses []byte
	for range limit {
		responses = protocol.AppendOKEmpty(responses, protocol.OpAck)
	}
	eventually(t, r.broker, "the first renewals have arrived", func() bool { return len(r.broker.renewed) == limit })
	r.broker.inspect(func() { r.broker.groups["billing"].conn.push(responses) })
	eventually(t, r.broker, "the rest has followed", func() bool { return len(r.broker.renewed) >= runs*runLen })
	r.broker.inspect(func() {
		for i, m := range r.broker.renewed[:runs*runLen] {
			if m.Sequence != uint64(i+1) || m.DeliveryID != 5000+m.Sequence {
				t.Fatalf("renewal %d is %+v", i+1, m)
			}
		}
	})
}
