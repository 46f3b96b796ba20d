package rocketmq

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

var check = harness.Check

// broker is a standalone mortard with the listener.
type broker struct {
	*site.Fixture
	t    *testing.T
	addr string
}

func start(t *testing.T, config map[string]any) *broker {
	t.Helper()
	t.Parallel()
	return startAnother(t, config)
}

// startAnother is start for a test that is parallel already.
func startAnother(t *testing.T, config map[string]any) *broker {
	t.Helper()
	return startWith(t, site.Options{Config: config})
}

func startWith(t *testing.T, o site.Options) *broker {
	t.Helper()
	o.RocketMQ = true
	f := site.Start(t, o)
	f.CleanStop = true
	return &broker{f, t, f.Nodes[0].RocketMQAddr}
}

// metric returns the value of mortarmq_rocketmq_NAME.
func (b *broker) metric(name string) int {
	b.t.Helper()
	var text strings.Builder
	check(b.t, b.Broker().Fetch("/metrics", &text))
	found := regexp.MustCompile(`(?m)^mortarmq_rocketmq_` + name + ` (\d+)$`).FindStringSubmatch(text.String())
	if found == nil {
		b.t.Fatalf("there is no metric %s", name)
	}
	n, _ := strconv.Atoi(found[1])
	return n
}

// native returns a Go client, after creating topics with two partitions.
func native(t *testing.T, addr, token string, topics ...string) *client.Client {
	t.Helper()
	c := site.Dial(t, addr, client.WithToken(token))
	for _, topic := range topics {
		_, err := c.Declare(t.Context(), topic, client.DeclareOptions{Partitions: 2})
		check(t, err)
	}
	return c
}

func declareGroup(t *testing.T, c *client.Client, topic, group, settings string) {
	t.Helper()
	_, err := c.DeclareGroup(t.Context(), topic, group, client.GroupOptions{Settings: []byte(settings)})
	check(t, err)
}

// peer is a client with one connection. Its helpers use the topic "jobs" and the group "workers" unless they are set.
type peer struct {
	pb.MessagingServiceClient
	t            *testing.T
	conn         *grpc.ClientConn
	ctx          context.Context
	topic, group *pb.Resource
	filter       string
	push         bool
}

func dial(t *testing.T, addr, token string, options ...grpc.DialOption) *peer {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+addr, append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(32 << 20)),
	}, options...)...)
	check(t, err)
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit)
	t.Cleanup(func() { cancel(); _ = conn.Close() })
	p := &peer{MessagingServiceClient: pb.NewMessagingServiceClient(conn), t: t, conn: conn, ctx: ctx}
	p.topic, p.group = named("jobs"), named("workers")
	return p.with("x-mq-client-id", rand.Text(),
		"authorization", "MQv2-HMAC-SHA1 Credential="+token+", SignedHeaders=x-mq-date-time, Signature=00")
}

// with returns a copy that sends further headers.
func (p *peer) with(pairs ...string) *peer {
	q := *p
	q.ctx = metadata.AppendToOutgoingContext(p.ctx, pairs...)
	return &q
}

// on returns a copy for another topic and group.
func (p *peer) on(topic, group string) *peer {
	q := *p
	q.topic, q.group = named(topic), named(group)
	return &q
}

func (p *peer) pushing() *peer {
	q := *p
	q.push = true
	return &q
}

func named(name string) *pb.Resource { return &pb.Resource{Name: name} }

var endpoints = &pb.Endpoints{Scheme: pb.AddressScheme_IPv4, Addresses: []*pb.Address{{Host: "127.0.0.1", Port: 1}}}

type response interface{ GetStatus() *pb.Status }

// status returns the Status of a call that reached the listener.
func (p *peer) status(r response, err error) *pb.Status {
	p.t.Helper()
	check(p.t, err)
	return r.GetStatus()
}

func want(t *testing.T, got *pb.Status, code pb.Code) {
	t.Helper()
	if got.GetCode() != code {
		t.Fatalf("the status is %v, want %v", got, code)
	}
}

func (p *peer) route() *pb.Status {
	p.t.Helper()
	return p.status(p.QueryRoute(p.ctx, &pb.QueryRouteRequest{Topic: p.topic, Endpoints: endpoints}))
}

func (p *peer) assignmentRequest() *pb.QueryAssignmentRequest {
	return &pb.QueryAssignmentRequest{Topic: p.topic, Group: p.group, Endpoints: endpoints}
}

func (p *peer) message(body string, changes ...func(*pb.SystemProperties)) *pb.Message {
	sys := &pb.SystemProperties{MessageId: "id-" + body[:min(len(body), 20)], MessageType: pb.MessageType_NORMAL}
	for _, change := range changes {
		change(sys)
	}
	return &pb.Message{Topic: p.topic, Body: []byte(body), SystemProperties: sys}
}

func inGroup(key string) func(*pb.SystemProperties) {
	return func(s *pb.SystemProperties) { s.MessageGroup, s.MessageType = &key, pb.MessageType_FIFO }
}

func tagged(tag string) func(*pb.SystemProperties) {
	return func(s *pb.SystemProperties) { s.Tag = &tag }
}

func transactional(s *pb.SystemProperties) { s.MessageType = pb.MessageType_TRANSACTION }

func (p *peer) trySend(messages ...*pb.Message) *pb.SendMessageResponse {
	p.t.Helper()
	r, err := p.SendMessage(p.ctx, &pb.SendMessageRequest{Messages: messages})
	check(p.t, err)
	return r
}

func (p *peer) send(body string, changes ...func(*pb.SystemProperties)) *pb.SendResultEntry {
	p.t.Helper()
	r := p.trySend(p.message(body, changes...))
	want(p.t, r.Status, pb.Code_OK)
	return r.Entries[0]
}

func (p *peer) receiveRequest(most int) *pb.ReceiveMessageRequest {
	return &pb.ReceiveMessageRequest{
		Group: p.group, MessageQueue: &pb.MessageQueue{Topic: p.topic}, BatchSize: int32(most), AutoRenew: p.push,
		FilterExpression:  &pb.FilterExpression{Type: pb.FilterType_TAG, Expression: cmp.Or(p.filter, "*")},
		InvisibleDuration: durationpb.New(time.Hour), LongPollingTimeout: durationpb.New(200 * time.Millisecond),
	}
}

// poll makes one receive.
func (p *peer) poll(request *pb.ReceiveMessageRequest) (status *pb.Status, messages []*pb.Message) {
	p.t.Helper()
	stream, err := p.ReceiveMessage(p.ctx, request)
	check(p.t, err)
	for timed := false; ; {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			if len(messages) > 0 && !timed {
				p.t.Fatal("the response has messages but no delivery_timestamp")
			}
			return status, messages
		}
		check(p.t, err)
		status, timed = cmp.Or(r.GetStatus(), status), timed || r.GetDeliveryTimestamp() != nil
		if m := r.GetMessage(); m != nil {
			messages = append(messages, m)
		}
	}
}

func (p *peer) pollStatus() *pb.Status {
	p.t.Helper()
	status, _ := p.poll(p.receiveRequest(1))
	return status
}

// await repeats a receive until it has a message.
func (p *peer) await(request *pb.ReceiveMessageRequest) []*pb.Message {
	p.t.Helper()
	for {
		status, messages := p.poll(request)
		if len(messages) > 0 {
			want(p.t, status, pb.Code_OK)
			return messages
		}
		want(p.t, status, pb.Code_MESSAGE_NOT_FOUND)
	}
}

// expect receives one message, which must have this body and attempt.
func (p *peer) expect(body string, attempt int32) *pb.Message {
	p.t.Helper()
	m := p.await(p.receiveRequest(1))[0]
	if string(m.Body) != body || m.SystemProperties.GetDeliveryAttempt() != attempt {
		p.t.Fatalf("got %.50q on attempt %d, want %.50q on attempt %d", m.Body,
			m.SystemProperties.GetDeliveryAttempt(), body, attempt)
	}
	return m
}

func (p *peer) expectNothing() {
	p.t.Helper()
	want(p.t, p.pollStatus(), pb.Code_MESSAGE_NOT_FOUND)
}

func handleOf(m *pb.Message) string { return m.GetSystemProperties().GetReceiptHandle() }

func (p *peer) ack(messages ...*pb.Message) *pb.Status {
	p.t.Helper()
	request := &pb.AckMessageRequest{Topic: p.topic, Group: p.group}
	for _, m := range messages {
		request.Entries = append(request.Entries, &pb.AckMessageEntry{ReceiptHandle: handleOf(m)})
	}
	return p.status(p.AckMessage(p.ctx, request))
}

func (p *peer) hide(m *pb.Message, d time.Duration) *pb.Status {
	p.t.Helper()
	r, err := p.ChangeInvisibleDuration(p.ctx, &pb.ChangeInvisibleDurationRequest{
		Topic: p.topic, Group: p.group, ReceiptHandle: handleOf(m), InvisibleDuration: durationpb.New(d),
	})
	if err == nil && r.Status.Code == pb.Code_OK && r.ReceiptHandle != handleOf(m) {
		p.t.Errorf("the handle has become %q", r.ReceiptHandle)
	}
	return p.status(r, err)
}

func (p *peer) forward(m *pb.Message) *pb.Status {
	p.t.Helper()
	return p.status(p.ForwardMessageToDeadLetterQueue(p.ctx,
		&pb.ForwardMessageToDeadLetterQueueRequest{Topic: p.topic, Group: p.group, ReceiptHandle: handleOf(m)}))
}

func (p *peer) end(id string, resolution pb.TransactionResolution) *pb.Status {
	p.t.Helper()
	return p.status(p.EndTransaction(p.ctx,
		&pb.EndTransactionRequest{Topic: p.topic, TransactionId: id, Resolution: resolution}))
}

func (p *peer) producerSettings() *pb.Settings {
	return &pb.Settings{
		ClientType: pb.ClientType_PRODUCER.Enum(), BackoffPolicy: &pb.RetryPolicy{MaxAttempts: 7},
		PubSub: &pb.Settings_Publishing{Publishing: &pb.Publishing{Topics: []*pb.Resource{p.topic}}},
	}
}

func (p *peer) consumerSettings(kind pb.ClientType) *pb.Settings {
	return &pb.Settings{ClientType: &kind, PubSub: &pb.Settings_Subscription{Subscription: &pb.Subscription{
		Group: p.group, Subscriptions: []*pb.SubscriptionEntry{{Topic: p.topic}},
	}}}
}

// telemetry opens a stream, and returns it with the response to the settings.
func (p *peer) telemetry(s *pb.Settings) (pb.MessagingService_TelemetryClient, *pb.TelemetryCommand) {
	p.t.Helper()
	stream, err := p.Telemetry(p.ctx)
	check(p.t, err)
	_ = stream.Send(&pb.TelemetryCommand{Command: &pb.TelemetryCommand_Settings{Settings: s}}) // Recv says why not
	command, err := stream.Recv()
	check(p.t, err)
	return stream, command
}
