package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// startReceiving returns a consumer whose messages the test takes with take.
func startReceiving(t *testing.T, opts ConsumerOptions) *batchRun {
	return &batchRun{gatedConsumer: newGatedConsumer(t, opts)}
}

// take receives count messages, which must be those from first on.
func (r *batchRun) take(t *testing.T, first uint64, count int) []*Message {
	t.Helper()
	messages := make([]*Message, count)
	for rest := messages; len(rest) > 0; {
		n, err := r.Receive(testContext(t), rest)
		if err != nil {
			t.Fatal(err)
		}
		rest = rest[n:]
	}
	requireContent(t, messages, first)
	return messages
}

func requireContent(t *testing.T, messages []*Message, first uint64) {
	t.Helper()
	for i, m := range messages {
		if want := first + uint64(i); m.Sequence != want || string(m.Value) != fmt.Sprint(want) {
			t.Fatalf("got message %d, %q in place of %d", m.Sequence, m.Value, want)
		}
	}
}

func (r *batchRun) locked(f func(*member)) {
	mb := r.sole()
	mb.mu.Lock()
	defer mb.mu.Unlock()
	f(mb)
}

// stopCreditTimer keeps creditReturnDelay from passing.
func (r *batchRun) stopCreditTimer() { r.locked(func(mb *member) { mb.credit.timerArmed = true }) }

func (r *batchRun) requireCreditBytes(t *testing.T, want int) {
	t.Helper()
	r.broker.inspect(func() {
		for _, c := range r.broker.credits {
			if c.Mode == protocol.CreditAdd {
				want -= int(c.Bytes)
			}
		}
	})
	if want != 0 {
		t.Errorf("%d bytes of credit are missing", want)
	}
}

func TestRuns_AreSplitOnDemandAndTheirValuesOutliveTheBuffers(t *testing.T) {
	t.Parallel()
	r := startReceiving(t, ConsumerOptions{CreditCount: maxCreditCount})
	var kept []*Message
	size := 0
	for _, count := range []int{5000, 5000, 5000, claimBatchSize, claimBatchSize + 1, claimBatchSize + 2,
		2*claimBatchSize + 1, 65} {
		first := uint64(len(kept) + 1)
		frame := runFrame(first, count, 1)
		h, _ := batch.ParseHeader(frame.Records[56:])
		size += h.RawLen
		r.deliver(frame)
		kept = append(kept, r.take(t, first, 1)...)
		r.locked(func(mb *member) {
			if n := mb.ensurePartition(0).lanes[0].queue.Len(); n > claimBatchSize {
				t.Errorf("%d messages were made ahead of time", n)
			}
		})
		kept = append(kept, r.take(t, first+1, count-1)...)
		r.ackAll(t, kept[first-1:])
	}
	requireContent(t, kept, 1)
	r.requireAcked(t, sequences(1, len(kept)), len(kept))
	r.requireCreditBytes(t, size)
}

func TestBacklog_ReturnsCreditByTheSizeOfTheWindow(t *testing.T) {
	t.Parallel()
	const large = creditReturnBytes / 40
	for name, c := range map[string]struct{ window, size, want int }{
		"default":        {0, 1, creditReturnMessages},
		"wide":           {400, 1, 100},
		"large messages": {400, large, 40},
	} {
		r, frame := startReceiving(t, ConsumerOptions{CreditCount: c.window, CreditBytes: 32 << 20}), msgBatch(0, 150)
		frame.Records = batchRecord(1, repeatedBatch(batch.Message{Value: make([]byte, c.size)}, 150, batch.None))
		r.stopCreditTimer()
		r.deliver(frame)
		messages := make([]*Message, c.want)
		if n, err := r.Receive(testContext(t), messages); n != c.want {
			t.Fatal(n, err)
		}
		r.locked(func(mb *member) {
			for i, m := range messages {
				if err := mb.finishLocked(ackRequest{msg: m, op: protocol.OpAck}); mb.credit.creditReturnDue != (i+1 == c.want) {
					t.Fatalf("%s: after %d messages, credit is due: %t (%v)", name, i+1, mb.credit.creditReturnDue, err)
				}
			}
		})
		r.requireAcked(t, sequences(1, c.want), c.want)
	}
}

func TestBacklog_GatheredAcksLeaveWithTheTimerTheLastMessageOrClose(t *testing.T) {
	t.Parallel()
	r := startReceiving(t, ConsumerOptions{CreditCount: 4096})
	r.deliver(runFrame(1, 10, 1))
	r.ackAll(t, r.take(t, 1, 2))
	r.requireAcked(t, sequences(1, 2), 2)

	r.stopCreditTimer()
	r.ackAll(t, r.take(t, 3, 3))
	r.ackAll(t, r.take(t, 6, 5))
	r.requireAcked(t, sequences(1, 10), 2)
	r.broker.inspect(func() {
		want := []protocol.AckRun{{Sequence: 3, Count: 8, DeliveryID: 5003}}
		if got := r.broker.ranges; !slices.Equal(got[len(got)-1].Runs, want) {
			t.Errorf("ranges: %+v", got)
		}
	})

	r.deliver(runFrame(11, 10, 1))
	r.ackAll(t, r.take(t, 11, 2))
	if err := r.Close(testContext(t)); err != nil {
		t.Error(err)
	}
	r.requireAcked(t, sequences(1, 12), 2)
}

func TestMergedAcks_SkipUnfinishedMessagesAndAreRepeatedOrReportedWhole(t *testing.T) {
	t.Parallel()
	r := startReceiving(t, ConsumerOptions{CreditCount: 4096})
	b := r.broker
	b.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		first := op == protocol.OpAckRanges && b.seen[op] == 1
		return protocol.AppendErr(nil, protocol.CodeBackpressure, op, ""), first, false
	})
	r.deliver(runFrame(1, 100, 1))
	r.ackAll(t, slices.Delete(r.take(t, 1, 50), 20, 21))
	r.await(t, "two requests are refused", func(mb *member) bool {
		return len(mb.acks.retryQueue) == 2 && mb.acks.retryingMessageCount == 49
	})
	r.renewAndWait(t)
	r.requireAcked(t, slices.Delete(sequences(1, 50), 20, 21), 49)

	b.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		return nil, op == protocol.OpAckRanges, true
	})
	r.ackAll(t, r.take(t, 51, 40))
	r.await(t, "the ACKs are lost", func(mb *member) bool { return len(mb.acks.lostAcks) > 0 })
	if err := r.Close(testContext(t)); !errors.Is(err, ErrConnectionLost) || !strings.Contains(err.Error(), "40 ACKs") {
		t.Errorf("Close: %v", err)
	}
}

func TestRenewals_ARefusalFindsItsMessageAfterTheRunWasSplit(t *testing.T) {
	t.Parallel()
	for _, expired := range []uint64{2, claimBatchSize + 2} {
		r := startReceiving(t, ConsumerOptions{})
		r.broker.hook(refuseRenewal(expired))
		r.deliver(runFrame(1, 100, 1))
		r.awaitArrival(t, 1)
		var messages []*Message
		r.gate.during(t, r.broker, &r.sole().mu, &r.sole().sub.outbox, func() {
			r.sole().onTick()
			messages = r.take(t, 1, claimBatchSize)
		})
		r.await(t, "the renewals have their responses", func(mb *member) bool { return !mb.acks.hasPending() })
		rest := make([]*Message, 100)
		n, _ := r.Receive(testContext(t), rest)
		r.ackAll(t, slices.DeleteFunc(append(messages, rest[:n]...), func(m *Message) bool { return !m.Active() }))
		before, after := int(expired-1), int(100-expired)
		r.requireAcked(t, append(sequences(1, before), sequences(expired+1, after)...), 100)
	}
}

func TestRenewals_CoverMessagesThatLeaveAQueuedRun(t *testing.T) {
	t.Parallel()
	r := startReceiving(t, ConsumerOptions{})
	r.deliver(runFrame(1, 100, 1))
	r.awaitArrival(t, 1)
	r.locked(func(mb *member) { mb.renewals.inflightCount = math.MaxInt32 })
	r.sole().onTick()
	r.take(t, 1, 1)
	r.locked(func(mb *member) {
		mb.renewals.inflightCount = 0
		mb.sendRenewals()
	})
	eventually(t, r.broker, "every lease is renewed once", func() bool {
		var got []uint64
		for _, m := range r.broker.renewed {
			if m.DeliveryID == 5000+m.Sequence {
				got = append(got, m.Sequence)
			}
		}
		slices.Sort(got)
		return slices.Equal(got, sequences(1, 100))
	})
}

func TestRun_AcknowledgesExactlyTheSuccessesOfABacklog(t *testing.T) {
	t.Parallel()
	for _, cumulative := range []bool{false, true} {
		r := startReceiving(t, ConsumerOptions{CreditCount: 4096, CumulativeAcks: cumulative})
		r.deliver(runFrame(1, 2000, 1), runFrame(2011, 90, 1))
		r.awaitArrival(t, 2011)
		ctx, cancel := context.WithCancel(testContext(t))
		err := r.Run(ctx, func(_ context.Context, m *Message) error {
			switch m.Sequence {
			case 40:
				return ErrReject
			case 80:
				return m.Nack(NackRetryNow)
			case 2050:
				cancel()
			}
			return nil
		})
		cancel()
		if err != nil {
			t.Fatal(err)
		}
		acked := slices.Concat(sequences(1, 39), sequences(41, 39), sequences(81, 1920), sequences(2011, 40))
		r.requireOutcome(t, acked, map[uint64]protocol.NackReason{40: NackReject, 80: NackRetryNow})
	}
}
