package tracing

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

var check = harness.Check

const (
	maxAttempts = 2
	delay       = 200 * time.Millisecond
)

var producers = []struct {
	name    string
	publish func(s *scene, ctx context.Context, topic string, delay time.Duration)
	delay   time.Duration
}{
	{"native", (*scene).publishNative, 0},
	{"native, delayed", (*scene).publishNative, delay},
	{"native, once", (*scene).publishOnce, 0},
	{"native, once, delayed", (*scene).publishOnce, delay},
	{"native, in a transaction", (*scene).publishInTransaction, 0},
	{"JavaScript", (*scene).publishJavaScript, 0},
	{"JavaScript, delayed", (*scene).publishJavaScript, delay},
	{"HTTP", (*scene).publishHTTP, 0},
	{"HTTP, delayed", (*scene).publishHTTP, delay},
	{"Kafka", (*scene).publishKafka, 0}, // the protocol has no delays
	{"RocketMQ", (*scene).publishRocketMQ, 0},
	{"RocketMQ, delayed", (*scene).publishRocketMQ, delay},
}

// handler gets the trace context of a delivery, and reports whether the delivery succeeds.
type handler func(trace.SpanContext) bool

var consumers = []struct {
	name string
	// consume calls the handler in the background until the test ends.
	consume func(s *scene, topic, group string, h handler)
	// readDeadLetters is consume, except for Kafka clients, from which dead-letter topics are hidden.
	readDeadLetters func(s *scene, topic, group string, h handler)
	// streams is set for a consumer that cannot fail a message. A native worker does so beside it.
	streams bool
}{
	{"native", (*scene).consumeNative, (*scene).consumeNative, false},
	{"JavaScript", (*scene).consumeJavaScript, (*scene).consumeJavaScript, false},
	{"HTTP", (*scene).consumeHTTP, (*scene).consumeHTTP, false},
	{"Kafka", (*scene).consumeKafka, (*scene).consumeNative, true},
	{"KafkaShare", (*scene).consumeKafkaShare, (*scene).consumeNative, false},
	{"RocketMQ", (*scene).consumeRocketMQ, (*scene).consumeRocketMQ, false},
}

// Each consumer gets a message from each producer. The message fails twice, is read as a dead letter, is redriven and
// succeeds. The native and Kafka clients are instrumented, so their spans must join the trace.
func TestTraceContext_SurvivesEveryPairOfProtocols(t *testing.T) {
	if _, err := exec.LookPath("node"); err != nil {
		t.Skip("Node.js is not installed")
	}
	broker := site.Start(t, site.Options{Kafka: true, WebSocket: true, RocketMQ: true})
	broker.AwaitFeatures()
	for _, c := range consumers {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, broker.Nodes[0])
			topic, group := "jobs-"+c.name, "workers-"+c.name
			_, err := s.client.Declare(s.ctx, topic, client.DeclareOptions{Partitions: 1})
			check(t, err)
			s.declareQueue(topic, group)
			sent := s.publishFromEveryProducer(topic)

			jobs, deliveries := new(inbox), maxAttempts
			if c.streams {
				deliveries = 1
				s.consumeNative(topic, group, new(inbox).failing(maxAttempts))
			}
			c.consume(s, topic, group, jobs.failing(maxAttempts))
			jobs.expect(t, "deliveries and retries", sent, deliveries)

			deadTopic, dead := client.DeadLetterTopic(group), new(inbox)
			harness.Eventually(t, await.Limit, func() error {
				_, err := s.client.Lookup(s.ctx, deadTopic)
				return err
			})
			s.declareQueue(deadTopic, "readers-"+c.name)
			c.readDeadLetters(s, deadTopic, "readers-"+c.name, dead.failing(0))
			dead.expect(t, "dead letters", sent, 1)

			_, err = admin.New(s.client).Redrive(s.ctx, group, admin.RedriveOptions{AllGroups: c.streams})
			check(t, err)
			jobs.expect(t, "redriven messages", sent, deliveries+1)
		})
	}
}

// scene is what the clients of one subtest share.
type scene struct {
	t        *testing.T
	ctx      context.Context
	node     *site.Node
	client   *client.Client
	provider trace.TracerProvider
	spans    *tracetest.SpanRecorder
}

func newScene(t *testing.T, node *site.Node) *scene {
	spans := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	return &scene{t, site.Context(t), node, site.Dial(t, node.ClientAddr), provider, spans}
}

func (s *scene) declareQueue(topic, group string) {
	settings := fmt.Appendf(nil, `{"max_attempts": %d}`, maxAttempts)
	_, err := s.client.DeclareGroup(s.ctx, topic, group, client.GroupOptions{Shared: true, Settings: settings})
	check(s.t, err)
}

// publishFromEveryProducer returns the context that each producer has sent. Each has a trace of its own.
func (s *scene) publishFromEveryProducer(topic string) (sent []trace.SpanContext) {
	for i, p := range producers {
		state, err := trace.ParseTraceState(fmt.Sprintf("shop=p:%d;x,tenant@vendor=a/b+c", i))
		check(s.t, err)
		sender := trace.NewSpanContext(trace.SpanContextConfig{
			TraceID: trace.TraceID{0xab, byte(i)}, SpanID: trace.SpanID{0xcd, byte(i)},
			TraceFlags: trace.FlagsSampled, TraceState: state,
		})
		p.publish(s, trace.ContextWithSpanContext(s.ctx, sender), topic, p.delay)
		for _, span := range s.spans.Started() {
			if span.Parent().Equal(sender) { // an instrumented producer sends the id of its own span
				sender = sender.WithSpanID(span.SpanContext().SpanID())
				break
			}
		}
		sent = append(sent, sender.WithRemote(true))
	}
	return sent
}

// inBackground repeats step until the test ends.
func (s *scene) inBackground(step func() error) {
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	running.Go(func() {
		for s.ctx.Err() == nil {
			if err := step(); err != nil && s.ctx.Err() == nil {
				s.t.Error(err)
				return
			}
		}
	})
}

var w3c propagation.TraceContext

func headersOf(ctx context.Context) propagation.MapCarrier {
	headers := propagation.MapCarrier{}
	w3c.Inject(ctx, headers)
	return headers
}

func contextIn(headers propagation.MapCarrier) trace.SpanContext {
	return trace.SpanContextFromContext(w3c.Extract(context.Background(), headers))
}

// parentOf returns the parent of the span that an instrumented consumer has started.
func parentOf(ctx context.Context) trace.SpanContext {
	if span, ok := trace.SpanFromContext(ctx).(sdktrace.ReadOnlySpan); ok {
		return span.Parent()
	}
	return trace.SpanContext{}
}

// inbox collects the trace contexts of a consumer's deliveries.
type inbox struct {
	mu  sync.Mutex
	got []trace.SpanContext
}

// failing returns a handler that fails the first n deliveries of each message.
func (in *inbox) failing(n int) handler {
	return func(got trace.SpanContext) bool {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.got = append(in.got, got)
		return in.count(got) > n
	}
}

func (in *inbox) count(want trace.SpanContext) (n int) {
	for _, got := range in.got {
		if got.Equal(want) {
			n++
		}
	}
	return n
}

// expect waits until each context has been delivered n times.
func (in *inbox) expect(t *testing.T, what string, sent []trace.SpanContext, n int) {
	t.Helper()
	harness.Eventually(t, await.Limit, func() error {
		in.mu.Lock()
		defer in.mu.Unlock()
		var wrong []string
		for i, want := range sent {
			if got := in.count(want); got != n {
				wrong = append(wrong, fmt.Sprintf("%s: %d", producers[i].name, got))
			}
		}
		if len(wrong) == 0 && len(in.got) == n*len(sent) {
			return nil
		}
		return fmt.Errorf("%s: %d deliveries; want each producer's context %d times, but got %s",
			what, len(in.got), n, strings.Join(wrong, "; "))
	})
}
