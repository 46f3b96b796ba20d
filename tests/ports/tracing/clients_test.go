package tracing

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/plugin/kotel"
	"go.opentelemetry.io/otel/propagation"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/mortarotel"
	"github.com/mortarmq/mortarmq/tests/harness"
)

var job = []byte("job")

func (s *scene) tracer() *mortarotel.Tracer {
	return mortarotel.New(mortarotel.Options{TracerProvider: s.provider, Propagator: w3c})
}

func (s *scene) publishNative(ctx context.Context, topic string, delay time.Duration) {
	p, err := s.client.NewProducer(ctx, topic, client.ProducerOptions{})
	check(s.t, err)
	defer p.Close(ctx)
	_, err = s.tracer().Producer(p).Send(ctx, client.Record{Value: job, Delay: delay})
	check(s.t, err)
}

func (s *scene) publishOnce(ctx context.Context, topic string, delay time.Duration) {
	r := client.Record{Value: job, Delay: delay, Properties: client.Properties{ID: rand.Text()}}
	_, err := s.client.PublishOnce(ctx, topic, s.tracer().Inject(ctx, r), client.OnceOptions{Window: time.Minute})
	check(s.t, err)
}

func (s *scene) publishInTransaction(ctx context.Context, topic string, delay time.Duration) {
	p, err := s.client.NewTxProducer(ctx, topic, "senders-"+topic, client.TxProducerOptions{})
	check(s.t, err)
	defer p.Close()
	handle, err := p.Prepare(ctx, s.tracer().Inject(ctx, client.Record{Value: job, Delay: delay}))
	check(s.t, err)
	_, err = p.Commit(ctx, handle)
	check(s.t, err)
}

func (s *scene) consumeNative(topic, group string, h handler) {
	consumer, err := s.client.NewConsumer(s.ctx, topic, group, client.ConsumerOptions{})
	check(s.t, err)
	s.inBackground(func() error {
		return consumer.Run(s.ctx, s.tracer().Handler(group, func(ctx context.Context, _ *client.Message) error {
			if h(parentOf(ctx)) {
				return nil
			}
			return errors.New("failed on purpose")
		}))
	})
}

func (s *scene) script(args ...string) *exec.Cmd {
	args = append([]string{"ws://" + s.node.WebSocketAddr}, args...)
	cmd, err := harness.JavaScript(s.ctx, "testdata/client.mjs", args...)
	check(s.t, err)
	var log bytes.Buffer // the client logs each failed delivery
	cmd.Stderr = &log
	s.t.Cleanup(func() {
		if s.t.Failed() {
			s.t.Log(&log)
		}
	})
	return cmd
}

func (s *scene) publishJavaScript(ctx context.Context, topic string, delay time.Duration) {
	h := headersOf(ctx)
	check(s.t, s.script(topic, "publish", fmt.Sprint(delay.Milliseconds()), h["traceparent"], h["tracestate"]).Run())
}

func (s *scene) consumeJavaScript(topic, group string, h handler) {
	cmd := s.script(topic, "consume", group)
	verdicts, err := cmd.StdinPipe()
	check(s.t, err)
	output, err := cmd.StdoutPipe()
	check(s.t, err)
	check(s.t, cmd.Start())
	s.t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test kills it
	deliveries := json.NewDecoder(output)
	s.inBackground(func() error {
		var headers propagation.MapCarrier
		if err := deliveries.Decode(&headers); err != nil {
			return err
		}
		_, err := fmt.Fprintln(verdicts, h(contextIn(headers)))
		return err
	})
}

type object = map[string]any

// post calls the HTTP API.
func (s *scene) post(path string, body object, result any) error {
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	url := "http://" + s.node.AdminAddr + "/api/v1" + path
	request, err := http.NewRequestWithContext(s.ctx, http.MethodPost, url, bytes.NewReader(text))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		problem, _ := io.ReadAll(response.Body)
		return fmt.Errorf("%s: %s: %s", path, response.Status, problem)
	}
	return json.NewDecoder(response.Body).Decode(result)
}

func (s *scene) publishHTTP(ctx context.Context, topic string, delay time.Duration) {
	message := object{"value": "job", "headers": headersOf(ctx), "delay_ms": delay.Milliseconds()}
	check(s.t, s.post("/topics/"+topic+"/messages", object{"messages": []object{message}}, new(any)))
}

func (s *scene) consumeHTTP(topic, group string, h handler) {
	queue := "/topics/" + topic + "/groups/" + group
	s.inBackground(func() error {
		var received struct {
			Messages []struct {
				Receipt string
				Headers []struct{ Name, Value string }
			}
		}
		err := s.post(queue+"/receive", object{}, &received)
		for _, m := range received.Messages {
			headers := propagation.MapCarrier{}
			for _, header := range m.Headers {
				headers[header.Name] = header.Value
			}
			verdict := "/nack"
			if h(contextIn(headers)) {
				verdict = "/ack"
			}
			err = errors.Join(err, s.post(queue+verdict, object{"receipts": []string{m.Receipt}}, new(any)))
		}
		return err
	})
}

// kafka returns a franz-go client with its stock instrumentation.
func (s *scene) kafka(opts ...kgo.Opt) *kgo.Client {
	tracer := kotel.NewTracer(kotel.TracerProvider(s.provider), kotel.TracerPropagator(w3c))
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(s.node.KafkaAddr), kgo.WithHooks(tracer),
		kgo.FetchMaxWait(200*time.Millisecond))...)
	check(s.t, err)
	s.t.Cleanup(c.Close)
	return c
}

func (s *scene) publishKafka(ctx context.Context, topic string, _ time.Duration) {
	check(s.t, s.kafka().ProduceSync(ctx, &kgo.Record{Topic: topic, Value: job}).FirstErr())
}

func (s *scene) consumeKafka(topic, _ string, h handler) {
	c := s.kafka(kgo.ConsumeTopics(topic))
	s.inBackground(func() error {
		fetches := c.PollFetches(s.ctx)
		fetches.EachRecord(func(r *kgo.Record) { h(parentOf(r.Context)) })
		return fetches.Err()
	})
}

func (s *scene) consumeKafkaShare(topic, group string, h handler) {
	c := s.kafka(kgo.ConsumeTopics(topic), kgo.ShareGroup(group))
	s.inBackground(func() error {
		fetches := c.PollFetches(s.ctx)
		fetches.EachRecord(func(r *kgo.Record) {
			if !h(parentOf(r.Context)) {
				r.Ack(kgo.AckRelease)
			}
		})
		return fetches.Err()
	})
}

// rocketMQ returns a client of the RocketMQ listener, and the context for its calls.
func (s *scene) rocketMQ() (pb.MessagingServiceClient, context.Context) {
	conn, err := grpc.NewClient("passthrough:///"+s.node.RocketMQAddr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	check(s.t, err)
	s.t.Cleanup(func() { _ = conn.Close() })
	return pb.NewMessagingServiceClient(conn), metadata.AppendToOutgoingContext(s.ctx, "x-mq-client-id", rand.Text())
}

// rocketError returns the error of a call, or of its response's status.
func rocketError(response interface{ GetStatus() *pb.Status }, err error) error {
	if err == nil && response.GetStatus().GetCode() != pb.Code_OK {
		return fmt.Errorf("the status is %v", response.GetStatus())
	}
	return err
}

// publishRocketMQ puts the context into user properties, as OpenTelemetry's Java agent does.
func (s *scene) publishRocketMQ(ctx context.Context, topic string, delay time.Duration) {
	sys := &pb.SystemProperties{MessageId: rand.Text(), MessageType: pb.MessageType_NORMAL}
	if delay > 0 {
		sys.MessageType, sys.DeliveryTimestamp = pb.MessageType_DELAY, timestamppb.New(time.Now().Add(delay))
	}
	m := &pb.Message{Topic: &pb.Resource{Name: topic}, Body: job, SystemProperties: sys, UserProperties: headersOf(ctx)}
	c, callCtx := s.rocketMQ()
	check(s.t, rocketError(c.SendMessage(callCtx, &pb.SendMessageRequest{Messages: []*pb.Message{m}})))
}

func (s *scene) consumeRocketMQ(topicName, groupName string, h handler) {
	c, ctx := s.rocketMQ()
	topicName = strings.Replace(topicName, client.DeadLetterTopic(""), "%DLQ%", 1)
	topic, group := &pb.Resource{Name: topicName}, &pb.Resource{Name: groupName}
	finish := func(m *pb.Message) error {
		receipt := m.SystemProperties.GetReceiptHandle()
		if h(contextIn(m.UserProperties)) {
			return rocketError(c.AckMessage(ctx, &pb.AckMessageRequest{
				Topic: topic, Group: group, Entries: []*pb.AckMessageEntry{{ReceiptHandle: receipt}},
			}))
		}
		return rocketError(c.ChangeInvisibleDuration(ctx, &pb.ChangeInvisibleDurationRequest{
			Topic: topic, Group: group, ReceiptHandle: receipt, InvisibleDuration: durationpb.New(delay),
		}))
	}
	s.inBackground(func() error {
		stream, err := c.ReceiveMessage(ctx, &pb.ReceiveMessageRequest{
			Group: group, MessageQueue: &pb.MessageQueue{Topic: topic}, BatchSize: 1,
			FilterExpression:  &pb.FilterExpression{Type: pb.FilterType_TAG, Expression: "*"},
			InvisibleDuration: durationpb.New(time.Hour), LongPollingTimeout: durationpb.New(time.Second),
		})
		for err == nil {
			var response *pb.ReceiveMessageResponse
			response, err = stream.Recv()
			if m := response.GetMessage(); m != nil {
				err = finish(m)
			} else if status := response.GetStatus(); status != nil && status.Code != pb.Code_MESSAGE_NOT_FOUND {
				err = rocketError(response, nil)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
}
