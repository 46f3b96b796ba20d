package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func producerWith(t *testing.T, b *fakeBroker, partitions int, opts ProducerOptions) (*Producer, *fakeTopic) {
	t.Helper()
	topic := b.addTopic("orders", partitions)
	p, err := dialFake(t, b).NewProducer(testContext(t), "orders", opts)
	if err != nil {
		t.Fatal(err)
	}
	return p, topic
}

// silence makes the broker ignore publishes.
func silence(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
	return nil, isPublishOp(op), false
}

func TestSendBatch_StoresOnceInOrderAndReportsEveryPlaceUnderFaults(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		broker func(testing.TB) *fakeBroker
		opts   ProducerOptions
	}{
		"default":   {newFakeBroker, ProducerOptions{}},
		"narrow":    {newFakeBroker, ProducerOptions{MaxInFlight: 7}},
		"zstd":      {newFakeBroker, ProducerOptions{Compression: CompressionZstd, MaxInFlight: 64}},
		"version 1": {newFakeBroker, ProducerOptions{MaxInFlight: 16}},
	} {
		t.Run(name, func(t *testing.T) {
			b, faults := c.broker(t), rand.New(rand.NewPCG(1, 2))
			b.hook(func(c *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
				switch fault := faults.IntN(100); {
				case !isPublishOp(op) || fault > 1:
					return nil, false, false
				case fault == 0:
					return protocol.AppendErr(nil, protocol.CodeBackpressure, op, ""), true, false
				default:
					c.requestBatches(op, payload)
					c.out = nil
					return nil, true, true
				}
			})
			p, topic := producerWith(t, b, 3, c.opts)
			ctx, records := testContext(t), numberedRecords(3000)
			for i := range records {
				records[i].Redriven = i%97 == 0
				if i%5 > 1 && i < 2000 {
					records[i].Key = fmt.Append(nil, i%11)
				}
			}
			results := make([]BatchResult, len(records)/200)
			for n := range results {
				if err := p.SendBatchFunc(ctx, records[200*n:][:200], func(r BatchResult, err error) {
					if results[n] = r; err != nil {
						t.Error(err)
					}
				}); err != nil {
					t.Fatal(err)
				}
			}
			if err := p.Close(ctx); err != nil {
				t.Fatal(err)
			}
			want := make([][]string, 3)
			for i, m := range records {
				r, err := results[i/200].At(i % 200)
				want[r.Partition] = append(want[r.Partition], string(m.Value))
				if err != nil || r.Tag != m.Tag || r.Sequence != uint64(len(want[r.Partition])) ||
					(m.Key != nil && r.Partition != protocol.Route(m.Key, 3)) {
					t.Fatalf("record %d: %+v, %v", i, r, err)
				}
			}
			for i := range want {
				requireStored(t, b, topic, i, want[i])
			}
			if s := p.sessions[0]; s.backlogBytes != 0 || s.ownPartitions[0].pendingBytes != 0 || s.ownPartitions[0].inflightPubCount != 0 {
				t.Errorf("%d bytes are still counted", s.backlogBytes)
			}
		})
	}
}

func TestSendBatch_ReportsWhichRecordsFailed(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.hook(func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		var m protocol.PubBatch
		refused := op == protocol.OpPubBatch && m.Decode(payload) == nil && m.Partition == 1
		return protocol.AppendErr(nil, protocol.CodeBatchTooLarge, op, ""), refused, false
	})
	p, topic := producerWith(t, b, 2, ProducerOptions{})
	records := numberedRecords(4)
	for i := range records {
		records[i].Key = keyOf(uint16(i%2), 2)
	}
	result, err := p.SendBatch(testContext(t), records)
	if !errors.Is(err, protocol.CodeBatchTooLarge) ||
		!strings.Contains(err.Error(), "2 of 4 records failed, beginning with record 1") {
		t.Fatal(err)
	}
	for i := range result.Len() {
		if r, err := result.At(i); (err != nil) != (i%2 == 1) || int(r.Partition) != i%2 {
			t.Errorf("record %d: %+v, %v", i, r, err)
		}
	}
	requireStored(t, b, topic, 0, []string{"0", "2"})
}

func TestSendBatch_AcceptsAllOrNothing(t *testing.T) {
	t.Parallel()
	b, ctx := newFakeBroker(t), testContext(t)
	p, topic := producerWith(t, b, 1, ProducerOptions{})
	if _, err := p.SendBatch(ctx, numberedRecords(1)); err != nil {
		t.Fatal(err)
	}
	for want, bad := range map[error]Record{
		ErrKeyTooLarge:       {Key: make([]byte, 256)},
		ErrDelay:             {Delay: -time.Hour},
		ErrInvalidProperties: {Properties: Properties{ID: "\xff"}},
	} {
		if r, err := p.SendBatch(ctx, append(numberedRecords(2), bad)); !errors.Is(err, want) || r.Len() != 0 {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	if _, err := p.SendBatch(ctx, nil); err != nil || p.Close(ctx) != nil {
		t.Errorf("an empty batch: %v", err)
	}
	if _, err := p.SendBatch(ctx, numberedRecords(2)); !errors.Is(err, ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
	requireStored(t, b, topic, 0, numbers(1))
}

func TestSendBatch_KeylessRecordsStayOnAPartitionForAMebibyte(t *testing.T) {
	t.Parallel()
	p, _ := producerWith(t, newFakeBroker(t), 3, ProducerOptions{})
	records := slices.Repeat([]Record{{Value: make([]byte, 16<<10)}}, 16)
	var first uint16
	for n := range uint16(12) {
		result, err := p.SendBatch(testContext(t), records)
		if err != nil {
			t.Fatal(err)
		}
		for i := range records {
			r, _ := result.At(i)
			if n == 0 && i == 0 {
				first = r.Partition
			}
			if want := (first + n/4) % 3; r.Partition != want {
				t.Fatalf("batch %d, record %d went to partition %d, want %d", n, i, r.Partition, want)
			}
		}
	}
}

func TestSendBatch_OnASpreadTopicKeysWaitForTheirGroupAndOthersAvoidIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		groups, ctx := newFakeGroups(t, 2, 1, 1), testContext(t)
		p := spreadProducerOn(t, groups, ProducerOptions{DeliveryTimeout: time.Millisecond})
		groups[1].down()
		awaitBreaker(t, p, 1, false)
		records := numberedRecords(4)
		records[1].Key, records[2].Key = keyOf(1, 2), keyOf(0, 2)
		result, err := p.SendBatch(ctx, records)
		requireShareError(t, err, groups[1].share.Group, ErrDeliveryTimeout)
		if _, err := result.At(3); err != nil {
			t.Error(err)
		}
		requireStored(t, groups[0].fakeBroker, groups[0].log, 0, []string{"0", "2", "3"})
	})
}

func TestSendBatch_SendsNoMoreFramesThanAConnectionMayHaveInFlight(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.hook(silence)
	next := uint16(0)
	b.addTopic("orders", 64)
	p, err := dialFake(t, b, oneByOne).NewProducer(testContext(t), "orders", ProducerOptions{Route: func(_ []byte, n uint16) uint16 { next++; return next % n }})
	if err != nil {
		t.Fatal(err)
	}
	if err := p.SendBatchFunc(testContext(t), make([]Record, 64*protocol.ProducerWindow), nil); err != nil {
		t.Fatal(err)
	}
	s, inflight := p.sessions[0], 0
	await.True(t, "the writer has stopped", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		inflight = s.inflight.Len()
		return inflight > 0 && s.outbox.Stats().Idle
	})
	if inflight < maxPublishesInFlight || inflight >= maxPublishesInFlight+maxDraftMessages {
		t.Errorf("%d frames are in flight", inflight)
	}
}

func TestSendBatch_AllocatesNothingPerMessage(t *testing.T) {
	p, ctx := newGatedProducer(t, newFakeBroker(t), ProducerOptions{}), testContext(t)
	records := slices.Repeat([]Record{{Key: []byte("k"), Value: make([]byte, 10)}}, 1000)
	p.gate.during(t, p.broker, &p.mu, &p.sessions[0].outbox, func() {
		if n := testing.AllocsPerRun(10, func() { _ = p.SendBatchFunc(ctx, records, nil) }); n > 100 {
			t.Errorf("%v allocations for %d messages", n, len(records))
		}
	})
}

func TestWindow_IsBoundedByBytesUnlessAnOptionCountsMessages(t *testing.T) {
	t.Parallel()
	frame := protocol.PubFrameLen(0, 200)
	for _, c := range []struct {
		opts       ProducerOptions
		size, want int
	}{
		{ProducerOptions{}, 200, (defaultWindowBytes + frame - 1) / frame},
		{ProducerOptions{}, 4096, protocol.ProducerWindow},
		{ProducerOptions{}, 1, maxPublishesInFlight},
		{ProducerOptions{MaxInFlight: protocol.ProducerWindow}, 200, protocol.ProducerWindow},
		{ProducerOptions{BatchWindow: 20_000}, 200, 20_000},
	} {
		b := newFakeBroker(t)
		p, _ := producerWith(t, b, 1, c.opts)
		if _, err := p.Send(testContext(t), Record{}); err != nil {
			t.Fatal(err)
		}
		b.hook(silence)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		m, n := Record{Value: make([]byte, c.size)}, 0
		for ; !strings.Contains(p.SendFunc(ended, m, nil).Error(), "too many messages in flight"); n++ {
			if err := p.SendFunc(t.Context(), m, nil); err != nil {
				t.Fatal(err)
			}
		}
		if n != c.want {
			t.Errorf("%+v: %d messages of %d bytes were accepted, want %d", c.opts, n, c.size, c.want)
		}
	}
}

func TestWindow_NarrowsWhileASingleMessageCouldLeaveTheDeduplicationWindow(t *testing.T) {
	t.Parallel()
	b, ctx := newFakeBroker(t), testContext(t)
	b.hook(silence)
	p, _ := producerWith(t, b, 1, ProducerOptions{})
	p.SendAsync(ctx, Record{})
	eventually(t, b, "the PUB has arrived", func() bool { return b.seen[protocol.OpPub] == 1 })
	if err := p.SendBatchFunc(ctx, make([]Record, 3000), nil); err != nil {
		t.Fatal(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := p.sessions[0]; s.batcher.sendableDraft(s.ownPartitions[0]) != nil || s.ownPartitions[0].inflightMessageCount != 1 {
		t.Errorf("%d messages are in flight, and more may follow", s.ownPartitions[0].inflightMessageCount)
	}
}
