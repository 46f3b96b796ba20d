package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// batchRun is a RunBatch whose handler the test plays.
type batchRun struct {
	*gatedConsumer
	batches chan *Batch
	results chan error
	cancel  context.CancelFunc
	done    chan struct{}
}

func startBatchRun(t *testing.T, opts ConsumerOptions) *batchRun {
	r := &batchRun{gatedConsumer: newGatedConsumer(t, opts), batches: make(chan *Batch, 1), results: make(chan error),
		done: make(chan struct{})}
	var ctx context.Context
	ctx, r.cancel = context.WithCancel(t.Context())
	go func() {
		defer close(r.done)
		_ = r.RunBatch(ctx, func(_ context.Context, b *Batch) error {
			r.batches <- b
			select {
			case err := <-r.results:
				return err
			case <-t.Context().Done():
				return nil
			}
		})
	}()
	await.True(t, "RunBatch has started", func() bool { return r.inbox.activeRunBatchCalls.Load() == 1 })
	return r
}

// deliver pushes the frames in one write.
func (r *batchRun) deliver(frames ...*protocol.MsgBatch) {
	var data []byte
	for _, m := range frames {
		data = m.AppendFrame(data)
	}
	r.broker.inspect(func() { r.broker.groups["billing"].conn.push(data) })
}

// runFrame has count messages of partition 0 whose values are their sequences.
func runFrame(first uint64, count int, attempt uint16) *protocol.MsgBatch {
	var b batch.Builder
	for i := range uint64(count) {
		b.AddPlain([]byte("key"), fmt.Append(nil, first+i))
	}
	return &protocol.MsgBatch{Sequence: first, Count: uint32(count), DeliveryID: 5000*uint64(attempt) + first,
		Attempt: attempt, OwnershipEpoch: 1, Records: batchRecord(first, b.Finish(nil, batch.None))}
}

// next waits for a batch, which must have count messages from first on.
func (r *batchRun) next(t *testing.T, first uint64, count int) *Batch {
	t.Helper()
	select {
	case b := <-r.batches:
		for i, m := range b.Messages {
			if want := first + uint64(i); len(b.Messages) != count || m.Sequence != want ||
				string(m.Value) != fmt.Sprint(want) || string(m.Key) != "key" {
				t.Fatalf("message %d of %d is %d, %q", i, len(b.Messages), m.Sequence, m.Value)
			}
		}
		return b
	case <-testContext(t).Done():
		t.Fatal("no batch")
		return nil
	}
}

// requireOutcome waits for exactly these ACKs and NACKs, by sequence, and for the credit of that many messages.
func (r *batchRun) requireOutcome(t *testing.T, acked []uint64, nacked map[uint64]protocol.NackReason) {
	t.Helper()
	r.requireResponses(t, acked, nacked, len(acked)+len(nacked))
}

// requireAcked waits for exactly these ACKs, and for the credit of ended messages.
func (r *batchRun) requireAcked(t *testing.T, acked []uint64, ended int) {
	t.Helper()
	r.requireResponses(t, acked, nil, ended)
}

func (r *batchRun) requireResponses(t *testing.T, acked []uint64, nacked map[uint64]protocol.NackReason, ended int) {
	t.Helper()
	b := r.broker
	eventually(t, b, fmt.Sprint("the broker has the ACKs ", acked, " and NACKs ", nacked), func() bool {
		var got []uint64
		for _, a := range b.acks {
			got = append(got, a.Sequence)
		}
		for _, frame := range b.ranges {
			for _, run := range frame.Runs {
				got = append(got, sequences(run.Sequence, int(run.Count))...)
			}
		}
		credit := 0
		for _, c := range b.credits {
			if c.Mode == protocol.CreditAdd {
				credit += int(c.Count)
			}
		}
		slices.Sort(got)
		return slices.Equal(got, acked) && len(b.nacks) == len(nacked) && credit == ended &&
			!slices.ContainsFunc(b.nacks, func(n protocol.Nack) bool {
				reason, ok := nacked[n.Sequence]
				return !ok || reason != n.Reason || n.DeliveryID%5000 != n.Sequence
			})
	})
}

func sequences(first uint64, count int) (list []uint64) {
	for i := range uint64(count) {
		list = append(list, first+i)
	}
	return list
}

func allRetried(count int) map[uint64]protocol.NackReason {
	nacked := map[uint64]protocol.NackReason{}
	for _, sequence := range sequences(1, count) {
		nacked[sequence] = protocol.NackRetryLater
	}
	return nacked
}

func TestRunBatch_SendsOneRangeAndOneCreditAndWidensTheDefaultWindow(t *testing.T) {
	t.Parallel()
	for _, opts := range []ConsumerOptions{{}, {CreditCount: 4096, CumulativeAcks: true}} {
		r := startBatchRun(t, opts)
		r.deliver(runFrame(1, 100, 1), runFrame(101, 100, 1))
		value := r.next(t, 1, 200).Messages[0].Value
		r.results <- nil
		r.requireOutcome(t, sequences(1, 200), nil)
		r.broker.inspect(func() {
			credits := r.broker.credits
			if opts.CreditCount == 0 && credits[0].Count == runBatchCreditCount {
				credits = credits[1:]
			} else if opts.CreditCount == 0 {
				t.Errorf("the window was not widened: %+v", credits)
			}
			want := []protocol.AckRun{{Sequence: 1, Count: 200, DeliveryID: 5001}}
			if got := r.broker.ranges; len(got) != 1 || !slices.Equal(got[0].Runs, want) || len(credits) != 1 {
				t.Errorf("ranges %+v, credits %+v", got, credits)
			}
		})
		r.cancel()
		if <-r.done; poisonBorrowedMemory && !bytes.Equal(value, []byte{poisonByte}) {
			t.Errorf("a borrowed value is still %q", value)
		}
	}
}

func TestRunBatch_FailAffectsOnlyItsMessage(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.deliver(runFrame(1, 5, 1))
	b := r.next(t, 1, 5)
	acked := b.Acked()
	slices.Reverse(b.Messages)
	for _, m := range b.Messages {
		m.Fail(map[uint64]error{2: errors.New("failed"), 5: ErrReject}[m.Sequence])
	}
	r.results <- nil
	r.requireOutcome(t, []uint64{1, 3, 4},
		map[uint64]protocol.NackReason{2: protocol.NackRetryLater, 5: protocol.NackReject})
	if err := <-acked; err != nil {
		t.Error(err)
	}
}

func TestRunBatch_AckedSendsOneRangeForMessagesThatWereStoredSingly(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.deliver(runFrame(1, 1, 1), runFrame(2, 1, 1), runFrame(3, 2, 1), runFrame(5, 1, 1))
	acked := r.next(t, 1, 5).Acked()
	r.results <- nil
	if err := <-acked; err != nil {
		t.Error(err)
	}
	r.broker.inspect(func() {
		want := []protocol.AckRun{{Sequence: 1, Count: 5, DeliveryID: 5001}}
		if got := r.broker.ranges; len(got) != 1 || !slices.Equal(got[0].Runs, want) || len(r.broker.acks) > 0 {
			t.Errorf("ranges %+v and %d single ACKs", got, len(r.broker.acks))
		}
	})
}

func TestRunBatch_WithoutTheAttemptLimitAFailedBatchIsRetriedOneByOne(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.broker.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		return protocol.AppendErr(nil, protocol.CodeUnknownOp, op, ""), op == protocol.OpStats, false
	})
	r.deliver(runFrame(1, 3, 1))
	r.next(t, 1, 3)
	r.results <- ErrReject
	r.requireOutcome(t, nil, allRetried(3))
	r.broker.inspect(func() { r.broker.nacks, r.broker.credits = nil, nil })
	r.deliver(runFrame(4, 2, 1), runFrame(1, 1, 2), runFrame(2, 1, 2), runFrame(3, 1, 2))
	r.next(t, 4, 2)
	r.results <- nil
	for i, err := range []error{nil, ErrReject, nil} {
		r.next(t, uint64(i+1), 1)
		r.results <- err
	}
	r.requireOutcome(t, []uint64{1, 3, 4, 5}, map[uint64]protocol.NackReason{2: protocol.NackReject})
}

func TestRunBatch_WhatItGivesBackOrLeavesReachesMessagesIntact(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.deliver(runFrame(1, maxHandlerBatchMessages, 1), runFrame(maxHandlerBatchMessages+1, 3, 1))
	b := r.next(t, 1, maxHandlerBatchMessages)
	await.True(t, "both runs have arrived", func() bool {
		r.sole().mu.Lock()
		defer r.sole().mu.Unlock()
		return r.sole().ensurePartition(0).unfinishedTail.Sequence > 1
	})
	r.cancel()
	b.Messages[maxHandlerBatchMessages-1].Fail(context.Canceled)
	r.results <- nil
	<-r.done
	for i, m := range receive(t, r.Consumer, 4) {
		if want := maxHandlerBatchMessages + i; string(m.Value) != fmt.Sprint(want) || m.Attempt != 1 || m.Ack() != nil {
			t.Errorf("got %q, want %d", m.Value, want)
		}
	}
	r.requireOutcome(t, sequences(1, maxHandlerBatchMessages+3), nil)
}

func TestRunBatch_RenewsEveryLeaseAndEndsOnlyTheMessageThatIsRedelivered(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.deliver(runFrame(1, 3, 1))
	acked := r.next(t, 1, 3).Acked()
	r.sole().onTick()
	eventually(t, r.broker, "all three are renewed", func() bool {
		got := r.broker.renewed
		return len(got) == 3 && got[2].Sequence == 3 && got[2].DeliveryID == 5003
	})
	r.deliver(runFrame(2, 1, 2))
	r.awaitArrival(t, 2)
	r.results <- nil
	if err := <-acked; !errors.Is(err, ErrDeliveryEnded) {
		t.Errorf("got %v", err)
	}
	r.next(t, 2, 1)
	r.requireAcked(t, []uint64{1, 3}, 3)
}

func TestRunBatch_ADamagedBatchNeverReachesTheHandler(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(record []byte) []byte{
		"record header": func(record []byte) []byte { record[47]++; return record },
		"value":         func(record []byte) []byte { record[len(record)-2]++; return record },
		// Only the producer's checksum shows damage from before the broker made the record.
		"value before it was stored": func(record []byte) []byte {
			record[len(record)-2]++
			return batchRecord(1, record[56:])
		},
	} {
		r, frame := startBatchRun(t, ConsumerOptions{}), runFrame(1, 3, 1)
		frame.Records = damage(frame.Records)
		mb := r.sole()
		mb.mu.Lock()
		err := mb.onFrame(protocol.OpMsgBatch, frame.AppendFrame(nil)[protocol.HeaderSize:], nil)
		if err == nil || !strings.Contains(err.Error(), "checksum") || !mb.ensurePartition(0).hasNoUnfinishedMessages() {
			t.Errorf("%s: error %v, queued: %t", name, err, !mb.ensurePartition(0).hasNoUnfinishedMessages())
		}
		mb.mu.Unlock()
	}
}

func TestRunBatch_ARevocationWaitsForTheBatchAndFollowsItsAck(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.deliver(runFrame(1, 3, 1))
	r.next(t, 1, 3)
	r.deliver(runFrame(4, 3, 1))
	b, ackedFirst := r.broker, false
	b.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		ackedFirst = ackedFirst || (op == protocol.OpControlAck && len(b.ranges) == 1)
		return protocol.AppendErr(nil, protocol.CodeUnknownGroup, op, ""), op == protocol.OpDeclare, false
	})
	b.inspect(func() {
		c := b.groups["billing"].conn
		notice := c.notice(protocol.NoticeRevoke, 0)
		c.push(notice.AppendFrame(nil))
	})
	await.True(t, "the revocation has arrived", func() bool { return len(r.Partitions()) == 1 })
	r.results <- nil
	eventually(t, b, "the revocation is confirmed", func() bool { return len(b.control) == 3 })
	r.cancel()
	<-r.done
	b.inspect(func() {
		if !ackedFirst || len(r.batches) > 0 || b.ranges[0].Runs[0].Count != 3 {
			t.Errorf("acknowledged first: %t, ranges: %+v", ackedFirst, b.ranges)
		}
	})
}

func TestRunBatch_CloseFailsEveryMessageOfAHandlerThatOutlastsIt(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.deliver(runFrame(1, 3, 1), runFrame(4, 1, 1))
	r.next(t, 1, 4)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := r.Close(ended); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	eventually(t, r.broker, "all four have failed", func() bool {
		nacks := r.broker.nacks
		return len(nacks) == 4 && nacks[2].Sequence == 3 && nacks[2].DeliveryID == 5003
	})
}

func TestRunBatch_ARefusedNackAtCloseKeepsTheOtherMessages(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.broker.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		return protocol.AppendErr(nil, protocol.CodeUnknownDelivery, op, ""), op == protocol.OpNack, false
	})
	r.deliver(runFrame(1, 3, 1))
	r.next(t, 1, 3)
	r.deliver(runFrame(4, 3, 1)) // it arrives before the refusals
	mb := r.sole()
	mb.nackRunningMessages()
	await.True(t, "the NACKs are refused", func() bool {
		mb.mu.Lock()
		defer mb.mu.Unlock()
		return mb.acks.inflight.Len() == 0
	})
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if m := mb.ensurePartition(0).unfinishedHead; m == nil || m.Sequence != 4 {
		t.Error("the waiting messages are no longer among the unfinished ones")
	}
}

func TestRunBatch_CloseCountsEveryAckThatWasLost(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	r.broker.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		return nil, op == protocol.OpAckRanges, true
	})
	r.deliver(runFrame(1, 9, 1))
	acked := r.next(t, 1, 9).Acked()
	r.results <- nil
	if err := <-acked; !errors.Is(err, ErrConnectionLost) {
		t.Errorf("Acked: %v", err)
	}
	if err := r.Close(testContext(t)); !errors.Is(err, ErrConnectionLost) || !strings.Contains(err.Error(), "9 ACKs") {
		t.Errorf("Close: %v", err)
	}
}

func TestRunBatch_RepeatsARangeAfterBackpressure(t *testing.T) {
	t.Parallel()
	r := startBatchRun(t, ConsumerOptions{})
	b := r.broker
	b.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		first := op == protocol.OpAckRanges && b.seen[op] == 1
		return protocol.AppendErr(nil, protocol.CodeBackpressure, op, ""), first, false
	})
	r.deliver(runFrame(1, 5, 1))
	r.next(t, 1, 5)
	r.results <- nil
	eventually(t, b, "the range is repeated", func() bool {
		r.sole().onTick()
		return len(b.ranges) > 0
	})
	r.requireOutcome(t, sequences(1, 5), nil)
}

func TestRunBatch_HandlesMessagesThatWereStoredSingly(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.fill(b.addTopic("orders", 2), 300)
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	k, next := newTestConsumer(t, dialFake(t, b), ConsumerOptions{}), [2]int{}
	err := k.RunBatch(ctx, func(_ context.Context, batch *Batch) error {
		for _, m := range batch.Messages {
			if want := fmt.Sprintf("%d-%d", batch.Partition, next[batch.Partition]); string(m.Value) != want {
				t.Errorf("got %q, want %q", m.Value, want)
			}
			next[batch.Partition]++
		}
		if next == [2]int{300, 300} {
			cancel()
		}
		return nil
	})
	if err := errors.Join(err, k.Close(testContext(t))); err != nil {
		t.Fatal(err)
	}
	eventually(t, b, "all are acknowledged", func() bool { return len(b.acked) == 600 })
}

// justCancelled is a context in the moment between its cancellation and the notice to those who wait for it.
type justCancelled struct {
	context.Context
	cancelled atomic.Bool
}

func (c *justCancelled) Err() error {
	if c.cancelled.Load() {
		return context.Canceled
	}
	return nil
}

func TestInbox_ACancelledWaiterPassesItsWakeUpOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, first, got := newInbox(), &justCancelled{Context: t.Context()}, make(chan *messageLane, 2)
		defer in.stop(nil)
		for _, ctx := range []context.Context{first, t.Context()} {
			go func() { got <- in.nextLane(ctx) }()
			synctest.Wait()
		}
		first.cancelled.Store(true)
		in.offerLane(new(messageLane))
		synctest.Wait()
		if len(got) != 2 {
			t.Error("the second waiter still sleeps although a lane is ready")
		}
	})
}

func TestRunBatch_RefusesANilHandler(t *testing.T) {
	t.Parallel()
	k := newGatedConsumer(t, ConsumerOptions{})
	if err := k.RunBatch(testContext(t), nil); err == nil || !strings.Contains(err.Error(), "needs a handler") {
		t.Errorf("RunBatch: %v", err)
	}
}
