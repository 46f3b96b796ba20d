package client

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// gatedProducer publishes to a topic with one partition.
type gatedProducer struct {
	*Producer
	broker *fakeBroker
	log    *fakeTopic
	gate   writeGate
}

func newGatedProducer(t *testing.T, b *fakeBroker, opts ProducerOptions) *gatedProducer {
	g := &gatedProducer{broker: b, log: b.addTopic("orders", 1)}
	var err error
	g.Producer, err = dialFake(t, b, g.gate.option()).NewProducer(testContext(t), "orders", opts)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// together publishes records while the writer is busy, and waits for the results.
func (g *gatedProducer) together(t *testing.T, records ...Record) (results []Result, errs []error) {
	ctx := testContext(t)
	var futures []*Future
	g.gate.during(t, g.broker, &g.mu, &g.sessions[0].outbox, func() {
		for _, r := range records {
			futures = append(futures, g.SendAsync(ctx, r))
		}
	})
	for _, f := range futures {
		r, err := f.Wait(ctx)
		results, errs = append(results, r), append(errs, err)
	}
	return results, errs
}

func (g *gatedProducer) requireFrames(t *testing.T, singles int, counts ...int) {
	t.Helper()
	g.broker.inspect(func() {
		var got []int
		for _, m := range g.broker.batches {
			got = append(got, batch.Count(m.Batch))
		}
		if n := g.broker.seen[protocol.OpPub]; n != singles || !slices.Equal(got, counts) {
			t.Fatalf("%d PUBs and batches of %v, want %d and %v", n, got, singles, counts)
		}
	})
}

func numberedRecords(n int) (records []Record) {
	for i, v := range numbers(n) {
		records = append(records, Record{Value: []byte(v), Tag: uint64(i)})
	}
	return records
}

func TestBatching_GathersEqualDelaysAndFlags(t *testing.T) {
	t.Parallel()
	p := newGatedProducer(t, newFakeBroker(t), ProducerOptions{})
	records := numberedRecords(10)
	records[3].Delay, records[4].Delay, records[5].Redriven = time.Second, time.Second, true
	results, errs := p.together(t, records...)
	requireNoErrors(t, errs)
	for i, r := range results {
		if r.Sequence != uint64(i+1) || r.Tag != uint64(i) {
			t.Errorf("message %d: %+v", i, r)
		}
	}
	p.requireFrames(t, 1, 3, 2, 4)
	requireStored(t, p.broker, p.log, 0, numbers(10))
}

func TestBatching_AWideWindowSendsOnlyBatches(t *testing.T) {
	t.Parallel()
	p := newGatedProducer(t, newFakeBroker(t), ProducerOptions{BatchWindow: 4096})
	_, errs := p.together(t, numberedRecords(2049)...)
	requireNoErrors(t, errs)
	p.requireFrames(t, 0, 1024, 1024, 1)
}

func TestBatching_ResendsABatchUnchanged(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.hook(func(c *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		lost := op == protocol.OpPubBatch && b.seen[op] == 1 && c.requestBatches(op, payload)
		if lost {
			c.out = nil
		}
		return nil, lost, lost
	})
	p := newGatedProducer(t, b, ProducerOptions{Compression: CompressionZstd})
	results, errs := p.together(t, slices.Repeat([]Record{{Value: make([]byte, 100)}}, 50)...)
	requireNoErrors(t, errs)
	if last := results[49]; !last.Deduplicated || last.Sequence != 50 {
		t.Errorf("last result: %+v", last)
	}
	p.requireFrames(t, 0, 50, 50)
	b.inspect(func() {
		if sent := b.batches; !reflect.DeepEqual(sent[0], sent[1]) || len(sent[0].Batch) > 1000 {
			t.Errorf("want one compressed batch twice, got %+v", sent)
		}
	})
}

func TestBatching_StoresOnceAndInOrderUnderFaults(t *testing.T) {
	t.Parallel()
	for _, opts := range []ProducerOptions{{MaxInFlight: 3}, {MaxInFlight: 64}, {Compression: CompressionSnappy, MaxInFlight: 64}, {BatchWindow: 1500}} {
		b, rng := newFakeBroker(t), rand.New(rand.NewPCG(1, 2))
		b.hook(func(c *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
			switch fault := rng.IntN(40); {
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
		p, ctx, next := newGatedProducer(t, b, opts), testContext(t), uint64(1)
		for i, r := range numberedRecords(2000) {
			r.Redriven = i%23 == 0 // ends a batch
			if err := p.SendFunc(ctx, r, func(r Result, err error) {
				if err != nil || r.Sequence != r.Tag+1 {
					t.Errorf("%+v, %v", r, err)
				}
				next++
			}); err != nil {
				t.Fatal(err)
			}
		}
		if err := p.Close(ctx); err != nil || next != 2001 {
			t.Fatalf("%d results, %v", next-1, err)
		}
		requireStored(t, b, p.log, 0, numbers(2000))
	}
}

// refuseBatches makes the broker refuse every PUB_BATCH.
func refuseBatches(b *fakeBroker, code protocol.ErrorCode, text string) {
	b.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		return protocol.AppendErr(nil, code, op, text), op == protocol.OpPubBatch, false
	})
}

func TestBatching_AnUnknownOutcomeIsNeverPublishedAgain(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	refuseBatches(b, protocol.CodeBatchOverlap, "")
	p := newGatedProducer(t, b, ProducerOptions{})
	_, errs := p.together(t, append(numberedRecords(3), Record{Value: []byte("next"), Redriven: true})...)
	for _, err := range errs[:3] {
		if !errors.Is(err, protocol.CodeBatchOverlap) || !strings.Contains(err.Error(), "may be stored") {
			t.Errorf("got %v", err)
		}
	}
	requireStored(t, b, p.log, 0, []string{"next"})
}

func TestBatching_PassesOnTheRefusalOfABrokerThatIsNotFinalized(t *testing.T) {
	t.Parallel()
	const advice = `run "mortarmq cluster finalize"`
	b := newFakeBroker(t)
	b.inspect(func() { b.ConnectResult = protocol.ConnectResult{Features: protocol.BaseFeatures, FeatureLevel: 1} })
	refuseBatches(b, ErrFeatureNotEnabled, advice)
	p := newGatedProducer(t, b, ProducerOptions{})
	_, errs := p.together(t, numberedRecords(3)...)
	for _, err := range errs {
		if !errors.Is(err, ErrFeatureNotEnabled) || !strings.Contains(err.Error(), advice) {
			t.Errorf("got %v", err)
		}
	}
	b.hook(nil) // as finalizing does
	_, errs = p.together(t, numberedRecords(3)...)
	requireNoErrors(t, errs)
	requireStored(t, b, p.log, 0, numbers(3))
}

func TestProperties_ReachTheConsumer(t *testing.T) {
	t.Parallel()
	p := newGatedProducer(t, newFakeBroker(t), ProducerOptions{})
	records := []Record{
		{Key: []byte("k"), Value: []byte("v"), Properties: Properties{
			Headers: []Header{{"h", []byte("1")}, {"h", nil}, {"", []byte{}}}, Tag: "paid", ID: "order-1", Time: time.UnixMilli(1234)}},
		{Properties: Properties{NullValue: true, EmptyKey: true}},
		{Key: []byte{}},
	}
	_, errs := p.together(t, records...)
	requireNoErrors(t, errs)
	for i, m := range receive(t, newTestConsumer(t, p.sessions[0].client, ConsumerOptions{}), len(records)) {
		if want := records[i]; !reflect.DeepEqual(m.Properties(), want.Properties) || !bytes.Equal(m.Key, want.Key) ||
			!reflect.DeepEqual(m.Value, want.Value) || m.StoredAt().UnixMilli() != fakeStoredAtMs {
			t.Errorf("message %d: %q, %q, %+v, stored at %v", i, m.Key, m.Value, m.Properties(), m.StoredAt())
		}
	}
}

func TestProperties_InvalidOnesAreNotSent(t *testing.T) {
	t.Parallel()
	p := newGatedProducer(t, newFakeBroker(t), ProducerOptions{})
	for want, properties := range map[string]Properties{
		"NullValue":     {NullValue: true},
		"EmptyKey":      {EmptyKey: true},
		"Unix epoch":    {Time: time.UnixMilli(-1)},
		"limit is 255":  {Tag: strings.Repeat("t", 256)},
		"UTF-8":         {ID: "\xff"},
		"reserved":      {Headers: []Header{{Name: batch.TagHeader}}},
		"limit is 1024": {Headers: make([]Header, 1025)},
	} {
		_, err := p.Send(testContext(t), Record{Key: []byte("k"), Value: []byte("v"), Properties: properties})
		if !errors.Is(err, ErrInvalidProperties) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	p.requireFrames(t, 0)
}

func TestBatching_AllocatesNothingPerMessage(t *testing.T) {
	p, ctx := newGatedProducer(t, newFakeBroker(t), ProducerOptions{}), testContext(t)
	r := Record{Key: []byte("k"), Value: make([]byte, 100)}
	p.gate.during(t, p.broker, &p.mu, &p.sessions[0].outbox, func() {
		if n := testing.AllocsPerRun(1000, func() { _ = p.SendFunc(ctx, r, nil) }); n != 0 {
			t.Errorf("%v allocations per message", n)
		}
	})
}
