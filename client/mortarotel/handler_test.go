package mortarotel_test

import (
	"context"
	"errors"
	"testing"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/mortartest"
)

func withHeaders(headers ...client.Header) client.Record {
	return client.Record{Properties: client.Properties{ID: "order-7", Headers: headers}}
}

func TestHandler_ContinuesTheSendersTrace(t *testing.T) {
	tracer, spans := recorded(false)
	sender, ambient := spanContext(1, trace.FlagsSampled), spanContext(2, trace.FlagsSampled)
	m, _ := mortartest.NewMessage(t, withHeaders(traceparent(sender)))
	m.Attempt = 3
	var inHandler trace.SpanContext
	err := tracer.Handler("billing", func(ctx context.Context, _ *client.Message) error {
		inHandler = trace.SpanContextFromContext(ctx)
		return client.ErrReject
	})(trace.ContextWithSpanContext(t.Context(), ambient), m)

	span := onlySpan(t, spans)
	if !errors.Is(err, client.ErrReject) || span.Status().Code != codes.Error {
		t.Errorf("the error is %v, and the status %v", err, span.Status())
	}
	if span.Name() != "process test" || span.SpanKind() != trace.SpanKindConsumer || !span.Parent().Equal(sender) ||
		!span.SpanContext().Equal(inHandler) {
		t.Errorf("%q is a %v with the parent %v", span.Name(), span.SpanKind(), span.Parent())
	}
	if l := span.Links(); len(l) != 2 || !l[0].SpanContext.Equal(sender) || !l[1].SpanContext.Equal(ambient) {
		t.Errorf("the links are %v", l)
	}
	wantAttributes(t, span, map[string]any{
		"messaging.system": "mortarmq", "messaging.operation.name": "process", "messaging.operation.type": "process",
		"messaging.destination.name": "test", "messaging.destination.partition.id": "0",
		"messaging.consumer.group.name": "billing", "messaging.message.id": "order-7",
		"messaging.mortarmq.message.sequence": 1, "messaging.mortarmq.message.attempt": 3,
		"error.type": "*errors.errorString",
	})
}

func TestHandler_StartsATraceForAMessageWithoutAValidOne(t *testing.T) {
	tracer, spans := recorded(false)
	handler := tracer.Handler("g", func(context.Context, *client.Message) error { return nil })
	for _, h := range []client.Header{
		{Name: "other"}, {Name: "traceparent"}, {Name: "traceparent", Value: []byte("\xff")},
	} {
		m, _ := mortartest.NewMessage(t, withHeaders(h))
		check(t, handler(t.Context(), m))
		if span := onlySpan(t, spans); span.Parent().IsValid() || len(span.Links()) > 0 {
			t.Errorf("%q: the parent is %v", h, span.Parent())
		}
	}
}

func TestHandler_APanicEndsTheSpanAndContinues(t *testing.T) {
	tracer, spans := recorded(false)
	m, _ := mortartest.NewMessage(t, client.Record{})
	defer func() {
		want := sdktrace.Status{Code: codes.Error, Description: "the handler panicked"}
		if value, status := recover(), onlySpan(t, spans).Status(); value != "oops" || status != want {
			t.Errorf("recovered %v, and the status is %v", value, status)
		}
	}()
	_ = tracer.Handler("g", func(context.Context, *client.Message) error { panic("oops") })(t.Context(), m)
}

func TestBatchHandler_LinksToTheFirstSenders(t *testing.T) {
	tracer, spans := recorded(false)
	var records []client.Record
	for n := range byte(200) {
		r := withHeaders(traceparent(spanContext(n+1, trace.FlagsSampled)))
		records = append(records, r, client.Record{}, r)
	}
	b, _ := mortartest.NewBatch(t, records...)
	check(t, tracer.BatchHandler("g", func(context.Context, *client.Batch) error { return nil })(t.Context(), b))

	span := onlySpan(t, spans)
	if len(span.Links()) != 128 || span.Parent().IsValid() {
		t.Fatalf("%d links, and the parent %v", len(span.Links()), span.Parent())
	}
	for i, link := range span.Links() {
		if !link.SpanContext.Equal(spanContext(byte(i+1), trace.FlagsSampled)) {
			t.Errorf("link %d is %v", i, link)
		}
	}
	wantAttributes(t, span, map[string]any{
		"messaging.system": "mortarmq", "messaging.operation.name": "process", "messaging.operation.type": "process",
		"messaging.destination.name": "test", "messaging.destination.partition.id": "0",
		"messaging.consumer.group.name": "g", "messaging.batch.message_count": 600,
	})
}
