// Package mortarotel traces the Go client with OpenTelemetry, by version 1.41.0 of its semantic conventions for
// messaging.
//
// A [Producer] starts a span for each publish in a sampled trace, and puts its context into the message's headers.
// [Tracer.Handler] continues that trace in the consumer. The headers are those that instrumented Kafka clients use, so
// either end can be one of those.
package mortarotel

import (
	"errors"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.41.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/mortarmq/mortarmq/protocol"
)

const scopeName = "github.com/mortarmq/mortarmq/client/mortarotel"

// The attributes for which the conventions have no name.
const (
	sequenceKey = attribute.Key("messaging.mortarmq.message.sequence")
	attemptKey  = attribute.Key("messaging.mortarmq.message.attempt")
)

var system = semconv.MessagingSystemKey.String("mortarmq")

// Options configure a Tracer. The zero value is valid.
type Options struct {
	// TracerProvider defaults to otel.GetTracerProvider().
	TracerProvider trace.TracerProvider
	// Propagator defaults to otel.GetTextMapPropagator(), which carries nothing until the program sets one.
	Propagator propagation.TextMapPropagator
	// EveryPublish makes a Producer start a span and add headers for every publish, whether it is sampled or not. A
	// publish can then start a trace, and consumers get its baggage and learn that a trace is unsampled. That costs
	// CPU time for each message. By default, only a publish whose context has a sampled span is traced.
	EveryPublish bool
}

// Tracer instruments producers and handlers. It is safe for concurrent use.
type Tracer struct {
	spans        trace.Tracer
	propagator   propagation.TextMapPropagator
	everyPublish bool
}

// New returns a Tracer.
func New(opts Options) *Tracer {
	if opts.TracerProvider == nil {
		opts.TracerProvider = otel.GetTracerProvider()
	}
	if opts.Propagator == nil {
		opts.Propagator = otel.GetTextMapPropagator()
	}
	spans := opts.TracerProvider.Tracer(scopeName, trace.WithSchemaURL(semconv.SchemaURL))
	return &Tracer{spans, opts.Propagator, opts.EveryPublish}
}

// endSpan ends the span of an operation whose result is err.
func endSpan(span trace.Span, err error) {
	if err != nil && span.IsRecording() {
		span.SetAttributes(errorType(err))
		span.SetStatus(codes.Error, err.Error())
	}
	span.End()
}

// errorType returns the name of err's error code, or else its Go type.
func errorType(err error) attribute.KeyValue {
	if code, ok := errors.AsType[protocol.ErrorCode](err); ok {
		return semconv.ErrorTypeKey.String(code.Name())
	}
	return semconv.ErrorType(err)
}
