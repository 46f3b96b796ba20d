package mortarotel

import (
	"context"
	"slices"
	"strconv"

	semconv "go.opentelemetry.io/otel/semconv/v1.41.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/mortarmq/mortarmq/client"
)

// Producer is a client.Producer whose publishes are traced. A call within a sampled span has a span of its own, which
// ends with its result; for other calls, see Options.EveryPublish. The caller's records are not changed.
//
// The trace context travels in headers, so it needs feature level 2 and counts toward the limits of client.Properties.
type Producer struct {
	*client.Producer

	tracer      *Tracer
	spanName    string
	spanOptions []trace.SpanStartOption
}

// Producer returns p with tracing.
func (t *Tracer) Producer(p *client.Producer) *Producer {
	topic := p.Topic().Name
	return &Producer{Producer: p, tracer: t, spanName: "send " + topic, spanOptions: []trace.SpanStartOption{
		trace.WithSpanKind(trace.SpanKindProducer),
		trace.WithAttributes(system, semconv.MessagingOperationName("send"), semconv.MessagingOperationTypeSend,
			semconv.MessagingDestinationName(topic)),
	}}
}

// Send is [client.Producer.Send] with a span.
func (p *Producer) Send(ctx context.Context, m client.Record) (client.Result, error) {
	if p.skips(ctx) {
		return p.Producer.Send(ctx, m)
	}
	span := p.start(ctx, &m)
	result, err := p.Producer.Send(ctx, m)
	endSend(span, result, err)
	return result, err
}

// SendAsync is [client.Producer.SendAsync] with a span, which has ended when Flush or Close returns.
func (p *Producer) SendAsync(ctx context.Context, m client.Record) *client.Future {
	if p.skips(ctx) {
		return p.Producer.SendAsync(ctx, m)
	}
	span := p.start(ctx, &m)
	if !span.IsRecording() {
		span.End()
		return p.Producer.SendAsync(ctx, m)
	}
	done := func(result client.Result, err error) { endSend(span, result, err) }
	// Passing &m would move m to the heap for unsampled messages too.
	return client.Internal.SendAsync(ctx, p.Producer, new(m), done)
}

// SendFunc is [client.Producer.SendFunc] with a span, which ends before done is called.
func (p *Producer) SendFunc(ctx context.Context, m client.Record, done func(client.Result, error)) error {
	if p.skips(ctx) {
		return p.Producer.SendFunc(ctx, m, done)
	}
	span := p.start(ctx, &m)
	if !span.IsRecording() {
		span.End()
		return p.Producer.SendFunc(ctx, m, done)
	}
	err := p.Producer.SendFunc(ctx, m, func(result client.Result, err error) {
		endSend(span, result, err)
		if done != nil {
			done(result, err)
		}
	})
	if err != nil {
		endSpan(span, err)
	}
	return err
}

// SendBatch is [client.Producer.SendBatch] with one span, whose context every record carries.
func (p *Producer) SendBatch(ctx context.Context, records []client.Record) (client.BatchResult, error) {
	if p.skips(ctx) {
		return p.Producer.SendBatch(ctx, records)
	}
	span, records := p.startBatch(ctx, records)
	result, err := p.Producer.SendBatch(ctx, records)
	endSpan(span, err)
	return result, err
}

// SendBatchFunc is [client.Producer.SendBatchFunc] with one span, whose context every record carries.
func (p *Producer) SendBatchFunc(
	ctx context.Context, records []client.Record, done func(client.BatchResult, error),
) error {
	if p.skips(ctx) {
		return p.Producer.SendBatchFunc(ctx, records, done)
	}
	span, records := p.startBatch(ctx, records)
	err := p.Producer.SendBatchFunc(ctx, records, func(result client.BatchResult, err error) {
		endSpan(span, err)
		if done != nil {
			done(result, err)
		}
	})
	if err != nil {
		endSpan(span, err)
	}
	return err
}

// skips reports whether a publish stays untraced. Even an unsampled span costs more than the rest of a pipelined
// publish, so this is decided without the sampler.
func (p *Producer) skips(ctx context.Context) bool {
	return !p.tracer.everyPublish && !trace.SpanFromContext(ctx).SpanContext().IsSampled()
}

// start starts the span of a message, and gives m headers with its context.
func (p *Producer) start(ctx context.Context, m *client.Record) trace.Span {
	ctx, span := p.tracer.spans.Start(ctx, p.spanName, p.spanOptions...)
	if m.Properties.ID != "" && span.IsRecording() {
		span.SetAttributes(semconv.MessagingMessageID(m.Properties.ID))
	}
	m.Properties.Headers = p.tracer.headersOf(ctx).addTo(m.Properties.Headers)
	return span
}

// startBatch starts the span of a batch, and returns the records with its context.
func (p *Producer) startBatch(ctx context.Context, records []client.Record) (trace.Span, []client.Record) {
	ctx, span := p.tracer.spans.Start(ctx, p.spanName, p.spanOptions...)
	if span.IsRecording() {
		span.SetAttributes(semconv.MessagingBatchMessageCount(len(records)))
	}
	headers := p.tracer.headersOf(ctx)
	if len(headers) == 0 {
		return span, records
	}
	records = slices.Clone(records)
	for i := range records {
		records[i].Properties.Headers = headers.addTo(records[i].Properties.Headers)
	}
	return span, records
}

// endSend ends the span of one message.
func endSend(span trace.Span, result client.Result, err error) {
	if err == nil && span.IsRecording() {
		span.SetAttributes(semconv.MessagingDestinationPartitionID(strconv.Itoa(int(result.Partition))))
		if result.Sequence != 0 { // that of an old duplicate is unknown
			span.SetAttributes(sequenceKey.Int64(int64(result.Sequence)))
		}
	}
	endSpan(span, err)
}
