package mortarotel

import (
	"context"
	"errors"
	"strconv"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.41.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/mortarmq/mortarmq/client"
)

// maxLinks limits the links of a batch's span. By default, the SDK keeps no more.
const maxLinks = 128

var errPanicked = errors.New("the handler panicked")

// Handler returns h with a span for each delivery, so a retry has its own. The span is a child of the span that sent
// the message, and links to it. group is the name of the consumer group.
func (t *Tracer) Handler(group string, h client.Handler) client.Handler {
	return func(ctx context.Context, m *client.Message) error {
		properties := m.Properties()
		attrs := append(processAttributes(group, m.Topic, m.Partition),
			sequenceKey.Int64(int64(m.Sequence)), attemptKey.Int(int(m.Attempt)))
		if properties.ID != "" {
			attrs = append(attrs, semconv.MessagingMessageID(properties.ID))
		}

		var links []trace.Link
		ambient := trace.SpanContextFromContext(ctx)
		ctx = t.Extract(ctx, properties)
		if sender := trace.SpanContextFromContext(ctx); !sender.Equal(ambient) {
			links = append(links, trace.Link{SpanContext: sender})
			if ambient.IsValid() { // it is no longer the parent
				links = append(links, trace.Link{SpanContext: ambient})
			}
		}
		return t.process(ctx, m.Topic, attrs, links, func(ctx context.Context) error { return h(ctx, m) })
	}
}

// BatchHandler returns h with a span for each batch. A span has only one parent, so this one links to the spans that
// sent the messages, up to 128 of them. It shows the error that h returns, but not those of BatchMessage.Fail.
func (t *Tracer) BatchHandler(group string, h client.BatchHandler) client.BatchHandler {
	return func(ctx context.Context, b *client.Batch) error {
		attrs := append(processAttributes(group, b.Topic, b.Partition),
			semconv.MessagingBatchMessageCount(len(b.Messages)))
		return t.process(ctx, b.Topic, attrs, t.linksOf(b), func(ctx context.Context) error { return h(ctx, b) })
	}
}

// linksOf returns links to the spans that sent a batch's messages. Neighbors from one span share a link.
func (t *Tracer) linksOf(b *client.Batch) (links []trace.Link) {
	var previous trace.SpanContext
	for i := 0; i < len(b.Messages) && len(links) < maxLinks; i++ {
		sender := trace.SpanContextFromContext(t.Extract(context.Background(), b.Messages[i].Properties()))
		if sender.IsValid() && !sender.Equal(previous) {
			links, previous = append(links, trace.Link{SpanContext: sender}), sender
		}
	}
	return links
}

// process calls handle within a span. A panic ends the span and continues, for the client to report.
func (t *Tracer) process(
	ctx context.Context, topic string, attrs []attribute.KeyValue, links []trace.Link,
	handle func(context.Context) error,
) error {
	ctx, span := t.spans.Start(ctx, "process "+topic,
		trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(attrs...), trace.WithLinks(links...))
	err := errPanicked // until handle returns
	defer func() { endSpan(span, err) }()
	err = handle(ctx)
	return err
}

func processAttributes(group, topic string, partition uint16) []attribute.KeyValue {
	return []attribute.KeyValue{
		system, semconv.MessagingOperationName("process"), semconv.MessagingOperationTypeProcess,
		semconv.MessagingDestinationName(topic), semconv.MessagingConsumerGroupName(group),
		semconv.MessagingDestinationPartitionID(strconv.Itoa(int(partition))),
	}
}
