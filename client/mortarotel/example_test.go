package mortarotel_test

import (
	"context"
	"fmt"
	"log"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/mortarotel"
)

// A worker continues the trace of the program that published its job.
func Example() {
	ctx := context.Background()
	c, stop := connect(ctx)
	defer stop()

	// A real program exports its spans, with sdktrace.WithBatcher.
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	otel.SetTextMapPropagator(propagation.TraceContext{})
	tracer := mortarotel.New(mortarotel.Options{})

	plain, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	producer := tracer.Producer(plain)
	defer producer.Close(ctx)
	request, checkout := otel.Tracer("shop").Start(ctx, "check out")
	if _, err := producer.Send(request, client.Record{Value: []byte("book")}); err != nil {
		log.Fatal(err)
	}
	checkout.End()

	consumer, err := c.NewConsumer(ctx, "orders", "billing", client.ConsumerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close(ctx)
	working, finish := context.WithCancel(ctx)
	defer finish()
	charge := func(ctx context.Context, _ *client.Message) error {
		_, span := otel.Tracer("shop").Start(ctx, "charge the card")
		defer span.End()
		finish()
		return nil
	}
	if err := consumer.Run(working, tracer.Handler("billing", charge)); err != nil {
		log.Fatal(err)
	}

	all := spans.Started()
	for _, span := range all {
		fmt.Println(span.Name(), span.SpanContext().TraceID() == all[0].SpanContext().TraceID())
	}
	// Output:
	// check out true
	// send orders true
	// process orders true
	// charge the card true
}
