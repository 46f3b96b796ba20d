package memory

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A user is a program with its own connections. Like stock clients, it retries only the errors that ask for a retry.
type user interface {
	// publish returns once the values are stored.
	publish(ctx context.Context, topic string, values ...[]byte) error
	// consume passes each message of a group to handle, until that returns false.
	consume(ctx context.Context, topic, group string, handle func(value []byte) bool) error
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// A listener is one way to reach a node.
type listener struct {
	name string
	// maxValue is about the largest value that can be published.
	maxValue int
	// usesQueue says that the listener's consumers join a work queue.
	usesQueue bool
	newUser   func(n *site.Node, dial dialFunc) user
}

var listeners = []listener{
	{"native", protocol.MaxValueLen, false, func(n *site.Node, dial dialFunc) user { return nativeUser{n.ClientAddr, dial} }},
	{"kafka", 16_000_000, false, func(n *site.Node, dial dialFunc) user { return kafkaUser{n.KafkaAddr, dial, false} }},
	{"share", 16_000_000, true, func(n *site.Node, dial dialFunc) user { return kafkaUser{n.KafkaAddr, dial, true} }},
	{"http", 4_000_000, false, func(n *site.Node, dial dialFunc) user { return httpUser{n.AdminAddr, dial} }},
	{"rocketmq", 4 << 20, true, func(n *site.Node, dial dialFunc) user { return rocketUser{n.RocketMQAddr, dial} }},
}

const retryPause = 250 * time.Millisecond

type nativeUser struct {
	addr string
	dial dialFunc
}

// connect tries again if this process was too busy to log in on time.
func (u nativeUser) connect(ctx context.Context) (*client.Client, error) {
	for {
		c, err := client.Dial(ctx, u.addr, client.WithDialer(u.dial), client.WithLogger(nil), client.WithDialTimeout(await.Limit))
		if !errors.Is(err, protocol.CodeAuthTimeout) {
			return c, err
		}
	}
}

func (u nativeUser) publish(ctx context.Context, topic string, values ...[]byte) error {
	c, err := u.connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	p, err := c.NewProducer(ctx, topic, client.ProducerOptions{DeliveryTimeout: 3 * await.Limit})
	if err != nil {
		return err
	}
	if len(values) == 1 {
		_, err = p.Send(ctx, client.Record{Value: values[0]})
		return err
	}
	records := make([]client.Record, len(values))
	for i, v := range values {
		records[i].Value = v
	}
	_, err = p.SendBatch(ctx, records)
	return err
}

func (u nativeUser) consume(ctx context.Context, topic, group string, handle func([]byte) bool) error {
	c, err := u.connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	k, err := c.NewConsumer(ctx, topic, group, client.ConsumerOptions{CreditBytes: 32 << 20})
	for m := make([]*client.Message, 1); err == nil; {
		if _, err = k.Receive(ctx, m); err == nil {
			more := handle(m[0].Value)
			_ = m[0].Ack() // after a reconnect the message comes again
			if !more {
				return nil
			}
		}
	}
	return err
}

type kafkaUser struct {
	addr  string
	dial  dialFunc
	share bool
}

func (u kafkaUser) connect(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(opts, kgo.SeedBrokers(u.addr), kgo.Dialer(u.dial), kgo.RequestTimeoutOverhead(await.Limit))...)
}

func (u kafkaUser) publish(ctx context.Context, topic string, values ...[]byte) error {
	c, err := u.connect(kgo.ProducerBatchMaxBytes(16<<20), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return err
	}
	defer c.Close()
	records := make([]*kgo.Record, len(values))
	for i, v := range values {
		records[i] = &kgo.Record{Topic: topic, Value: v}
	}
	return c.ProduceSync(ctx, records...).FirstErr()
}

func (u kafkaUser) consume(ctx context.Context, topic, group string, handle func([]byte) bool) error {
	opts := []kgo.Opt{kgo.ConsumeTopics(topic), kgo.FetchMaxPartitionBytes(10 << 20)}
	if u.share {
		// franz-go drops a ShareFetch 5 s after its longest wait, which costs the records an attempt. A slow link needs
		// more time than the default leaves.
		opts = append(opts, kgo.ShareGroup(group), kgo.FetchMaxWait(await.Limit))
	}
	c, err := u.connect(opts...)
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, r := range fetches.Records() {
			if !handle(r.Value) {
				return nil
			}
		}
	}
}

type httpUser struct {
	addr string
	dial dialFunc
}

// post repeats a request while the response is 503. The broker closes the connection after refusing an unread body.
func (u httpUser) post(ctx context.Context, path string, text []byte, result any) error {
	web := http.Client{Transport: &http.Transport{DialContext: u.dial}}
	defer web.CloseIdleConnections()
	for {
		request, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+u.addr+"/api/v1/topics/"+path, bytes.NewReader(text))
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set("Expect", "100-continue")
		r, err := web.Do(request)
		if err != nil && len(text) < 64<<10 {
			return err
		} else if err == nil {
			response, err := io.ReadAll(r.Body)
			_ = r.Body.Close()
			if err == nil && r.StatusCode == http.StatusOK {
				return json.Unmarshal(response, result)
			} else if r.StatusCode != http.StatusServiceUnavailable {
				return fmt.Errorf("%s: %s: %.300s", path, r.Status, response)
			}
		}
		if err := ctxtime.Sleep(ctx, retryPause); err != nil {
			return err
		}
	}
}

func (u httpUser) publish(ctx context.Context, topic string, values ...[]byte) error {
	// The values need no escapes, and hundreds of encoders would starve the test.
	text := slices.Concat([]byte(`{"messages":[{"value":"`), bytes.Join(values, []byte(`"},{"value":"`)), []byte(`"}]}`))
	return u.post(ctx, topic+"/messages", text, new(any))
}

func (u httpUser) consume(ctx context.Context, topic, group string, handle func([]byte) bool) error {
	for path := topic + "/groups/" + group; ; {
		var page struct {
			Messages []struct{ Value, Receipt string }
		}
		if err := u.post(ctx, path+"/receive?max=100&wait_ms=20000&lease_ms=3600000", []byte("{}"), &page); err != nil {
			return err
		}
		var receipts []string
		for _, m := range page.Messages {
			if !handle([]byte(m.Value)) {
				return nil
			}
			receipts = append(receipts, m.Receipt)
		}
		if len(receipts) > 0 {
			text, _ := json.Marshal(map[string]any{"receipts": receipts})
			if err := u.post(ctx, path+"/ack", text, new(any)); err != nil {
				return err
			}
		}
	}
}

type rocketUser struct {
	addr string
	dial dialFunc
}

func (u rocketUser) connect(ctx context.Context) (context.Context, *grpc.ClientConn, error) {
	conn, err := grpc.NewClient("passthrough:///"+u.addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return u.dial(ctx, "tcp", addr) }),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(32<<20)))
	return metadata.AppendToOutgoingContext(ctx, "x-mq-client-id", rand.Text()), conn, err
}

// afterStatus waits before the retry of a call, or returns why there is none.
func afterStatus(ctx context.Context, s *pb.Status) error {
	switch s.GetCode() {
	case pb.Code_OK, pb.Code_MESSAGE_NOT_FOUND:
		return nil
	case pb.Code_TOO_MANY_REQUESTS, pb.Code_HA_NOT_AVAILABLE, pb.Code_PROXY_TIMEOUT:
		return ctxtime.Sleep(ctx, retryPause)
	default:
		return fmt.Errorf("got the status %v", s)
	}
}

func (u rocketUser) publish(ctx context.Context, topic string, values ...[]byte) error {
	ctx, conn, err := u.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	request := new(pb.SendMessageRequest)
	for _, v := range values {
		request.Messages = append(request.Messages, &pb.Message{
			Topic: &pb.Resource{Name: topic}, Body: v,
			SystemProperties: &pb.SystemProperties{MessageId: rand.Text(), MessageType: pb.MessageType_NORMAL},
		})
	}
	for {
		r, err := pb.NewMessagingServiceClient(conn).SendMessage(ctx, request)
		if err != nil || r.Status.Code == pb.Code_OK {
			return err
		} else if err := afterStatus(ctx, r.Status); err != nil {
			return err
		}
	}
}

func (u rocketUser) consume(ctx context.Context, topic, group string, handle func([]byte) bool) error {
	ctx, conn, err := u.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	service := pb.NewMessagingServiceClient(conn)
	request := &pb.ReceiveMessageRequest{
		Group: &pb.Resource{Name: group}, MessageQueue: &pb.MessageQueue{Topic: &pb.Resource{Name: topic}}, BatchSize: 32,
		FilterExpression:  &pb.FilterExpression{Type: pb.FilterType_TAG, Expression: "*"},
		InvisibleDuration: durationpb.New(time.Hour), LongPollingTimeout: durationpb.New(20 * time.Second),
	}
	for {
		stream, err := service.ReceiveMessage(ctx, request)
		ack := &pb.AckMessageRequest{Group: request.Group, Topic: request.MessageQueue.Topic}
		for err == nil {
			var r *pb.ReceiveMessageResponse
			r, err = stream.Recv()
			if m := r.GetMessage(); m != nil {
				if !handle(m.Body) {
					return nil
				}
				sys := m.SystemProperties
				ack.Entries = append(ack.Entries, &pb.AckMessageEntry{MessageId: sys.MessageId, ReceiptHandle: sys.GetReceiptHandle()})
			} else if s := r.GetStatus(); s != nil {
				err = afterStatus(ctx, s)
			}
		}
		if !errors.Is(err, io.EOF) {
			return err
		}
		if len(ack.Entries) > 0 {
			if _, err := service.AckMessage(ctx, ack); err != nil {
				return err
			}
		}
	}
}
