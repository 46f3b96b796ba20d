package mortarotel_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"testing"

	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/mortarotel"
	"github.com/mortarmq/mortarmq/tests/harness"
)

var mortard string

func TestMain(m *testing.M) { harness.Main(m, harness.Programs{Mortard: &mortard}) }

var check = harness.Check

// connect starts a broker that has the topic "orders", with one partition, and returns a client of it.
func connect(ctx context.Context) (c *client.Client, stop func()) {
	dir, err := os.MkdirTemp("", "mortarmq-example-")
	if err != nil {
		log.Fatal(err)
	}
	broker, err := harness.Start(ctx, harness.Options{
		Binary: mortard, DataDir: filepath.Join(dir, "data"), Config: map[string]any{"journal_file_bytes": 4 << 20},
	})
	if err != nil {
		log.Fatal(err)
	}
	if c, err = client.Dial(ctx, broker.ClientAddr, client.WithLogger(nil)); err == nil {
		_, err = c.Declare(ctx, "orders", client.DeclareOptions{Partitions: 1})
	}
	if err != nil {
		broker.Kill()
		log.Fatal(err)
	}
	return c, func() {
		c.Close()
		broker.Kill()
		os.RemoveAll(dir)
	}
}

// recorded returns a Tracer with the SDK's default sampler, and the recorder of its spans.
func recorded(everyPublish bool) (*mortarotel.Tracer, *tracetest.SpanRecorder) {
	spans := tracetest.NewSpanRecorder()
	return mortarotel.New(mortarotel.Options{
		TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)),
		Propagator:     propagation.TraceContext{}, EveryPublish: everyPublish,
	}), spans
}

// spanContext returns the context of a span whose ids begin with n.
func spanContext(n byte, flags trace.TraceFlags) trace.SpanContext {
	return trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{n}, SpanID: trace.SpanID{n}, TraceFlags: flags, Remote: true,
	})
}

func traceparent(sc trace.SpanContext) client.Header {
	return client.Header{
		Name: "traceparent", Value: fmt.Appendf(nil, "00-%s-%s-%s", sc.TraceID(), sc.SpanID(), sc.TraceFlags()),
	}
}

// onlySpan returns the one span that has ended, and forgets it.
func onlySpan(t *testing.T, spans *tracetest.SpanRecorder) sdktrace.ReadOnlySpan {
	t.Helper()
	ended := spans.Ended()
	if len(ended) != 1 || len(spans.Started()) != 1 {
		t.Fatalf("%d spans started and %d ended, want 1", len(spans.Started()), len(ended))
	}
	spans.Reset()
	return ended[0]
}

// wantAttributes checks that a span has these attributes and no others.
func wantAttributes(t *testing.T, span sdktrace.ReadOnlySpan, want map[string]any) {
	t.Helper()
	got := map[string]any{}
	for _, a := range span.Attributes() {
		got[string(a.Key)] = a.Value.AsInterface()
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the attributes are\n%v, want\n%v", got, want)
	}
}
