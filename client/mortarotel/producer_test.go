package mortarotel_test

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/mortarotel"
)

// sends has each way to publish. Each returns the outcome of one record.
var sends = map[string]func(context.Context, *mortarotel.Producer, []client.Record) error{
	"Send": func(ctx context.Context, p *mortarotel.Producer, r []client.Record) error {
		_, err := p.Send(ctx, r[0])
		return err
	},
	"SendAsync": func(ctx context.Context, p *mortarotel.Producer, r []client.Record) error {
		p.SendAsync(ctx, r[0])
		return p.Flush(ctx) // it must report a failure that only the span has seen
	},
	"SendFunc": func(ctx context.Context, p *mortarotel.Producer, r []client.Record) error {
		done := make(chan error, 1)
		if err := p.SendFunc(ctx, r[0], func(_ client.Result, err error) { done <- err }); err != nil {
			return err
		}
		return <-done
	},
	"SendBatch": func(ctx context.Context, p *mortarotel.Producer, r []client.Record) error {
		_, err := p.SendBatch(ctx, r)
		return err
	},
	"SendBatchFunc": func(ctx context.Context, p *mortarotel.Producer, r []client.Record) error {
		done := make(chan error, 1)
		if err := p.SendBatchFunc(ctx, r, func(_ client.BatchResult, err error) { done <- err }); err != nil {
			return err
		}
		return <-done
	},
}

// forwarded returns a record that has the context of an earlier trace.
func forwarded() []client.Record {
	return []client.Record{{Properties: client.Properties{ID: "order-7", Headers: []client.Header{
		traceparent(spanContext(9, 0)), {Name: "tracestate", Value: []byte("old=1")}, {Name: "own", Value: []byte("x")},
	}}}}
}

func TestProducer_TracesEveryWayToPublish(t *testing.T) {
	c, stop := connect(t.Context())
	defer stop()
	for name, send := range sends {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			_, err := c.Declare(ctx, name, client.DeclareOptions{Partitions: 1})
			check(t, err)
			plain, err := c.NewProducer(ctx, name, client.ProducerOptions{})
			check(t, err)
			defer plain.Close(ctx)
			consumer, err := c.NewConsumer(ctx, name, "g", client.ConsumerOptions{})
			check(t, err)
			defer consumer.Close(ctx)
			// publish returns the headers that arrive.
			publish := func(tracer *mortarotel.Tracer, parent trace.SpanContext) []client.Header {
				records := forwarded()
				check(t, send(trace.ContextWithSpanContext(ctx, parent), tracer.Producer(plain), records))
				if !reflect.DeepEqual(records, forwarded()) {
					t.Errorf("the caller's record has become %+v", records)
				}
				m := <-consumer.Messages()
				check(t, m.Ack())
				return m.Properties().Headers
			}
			sampled, unsampled := spanContext(1, trace.FlagsSampled), spanContext(2, 0)
			before := forwarded()[0].Properties.Headers

			tracer, spans := recorded(true)
			headers := publish(tracer, sampled)
			span := onlySpan(t, spans)
			if !reflect.DeepEqual(headers, []client.Header{before[2], traceparent(span.SpanContext())}) {
				t.Errorf("the headers are %q", headers)
			}
			if span.Name() != "send "+name || span.SpanKind() != trace.SpanKindProducer ||
				!span.Parent().Equal(sampled) || span.Status().Code != codes.Unset {
				t.Errorf("%q is a %v with the parent %v", span.Name(), span.SpanKind(), span.Parent())
			}
			want := map[string]any{
				"messaging.system": "mortarmq", "messaging.operation.name": "send",
				"messaging.operation.type": "send", "messaging.destination.name": name,
			}
			if strings.Contains(name, "Batch") {
				want["messaging.batch.message_count"] = 1
			} else {
				want["messaging.destination.partition.id"], want["messaging.message.id"] = "0", "order-7"
				want["messaging.mortarmq.message.sequence"] = 1
			}
			wantAttributes(t, span, want)

			headers = publish(tracer, unsampled)
			got := trace.SpanContextFromContext(tracer.Extract(ctx, client.Properties{Headers: headers}))
			if got.TraceID() != unsampled.TraceID() || got.IsSampled() || len(spans.Started()) > 0 {
				t.Errorf("an unsampled trace arrives as %v", got)
			}

			cheap, cheapSpans := recorded(false)
			for _, parent := range []trace.SpanContext{unsampled, {}} {
				if headers := publish(cheap, parent); !reflect.DeepEqual(headers, before) {
					t.Errorf("by default, the headers have become %q", headers)
				}
			}
			publish(cheap, sampled)
			onlySpan(t, cheapSpans)

			// The client refuses the first of these, and the broker the second.
			err = send(ctx, tracer.Producer(plain), []client.Record{{Value: []byte("x"), Properties: client.Properties{
				NullValue: true,
			}}})
			if !errors.Is(err, client.ErrInvalidProperties) || onlySpan(t, spans).Status().Code != codes.Error {
				t.Errorf("an invalid record: %v, or its span has no error", err)
			}
			check(t, c.DeleteTopic(ctx, name))
			err = send(ctx, tracer.Producer(plain), forwarded())
			span = onlySpan(t, spans)
			last := span.Attributes()[len(span.Attributes())-1]
			if !errors.Is(err, client.ErrUnknownTopic) || last.Key != "error.type" ||
				last.Value.AsString() != "UNKNOWN_TOPIC" {
				t.Errorf("a deleted topic: %v, with the attributes %v", err, span.Attributes())
			}
		})
	}
}

func TestInject_KeepsTheRecordsContextIfThereIsNoOther(t *testing.T) {
	tracer, spans := recorded(false)
	if got := tracer.Inject(t.Context(), forwarded()[0]); !reflect.DeepEqual(got, forwarded()[0]) {
		t.Errorf("got %+v", got)
	}
	parent := spanContext(1, trace.FlagsSampled)
	record := tracer.Inject(trace.ContextWithSpanContext(t.Context(), parent), forwarded()[0])
	got := trace.SpanContextFromContext(tracer.Extract(t.Context(), record.Properties))
	if !got.Equal(parent) || len(spans.Started()) > 0 {
		t.Errorf("got %v, want %v", got, parent)
	}
}

func TestProducer_AllocatesNothingForAnUnsampledMessage(t *testing.T) {
	c, stop := connect(t.Context())
	defer stop()
	plain, err := c.NewProducer(t.Context(), "orders", client.ProducerOptions{Durability: client.DurabilityMemory})
	check(t, err)
	defer plain.Close(t.Context())
	tracer, _ := recorded(false)
	p, ctx := tracer.Producer(plain), trace.ContextWithSpanContext(t.Context(), spanContext(1, 0))
	for want, send := range []func(){
		func() { check(t, p.SendFunc(ctx, client.Record{}, nil)) },
		func() { p.SendAsync(ctx, client.Record{}) }, // it allocates the Future
	} {
		if got := testing.AllocsPerRun(5000, send); got > float64(want) {
			t.Errorf("%v allocations, want %d", got, want)
		}
	}
}
