package latency

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/coder/websocket"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// application is a client of one listener. Its name is also that of its user, token, topic and group.
type application interface {
	// publish connects, and sends one message.
	publish(ctx context.Context, value []byte) error
	// consume takes one message at a time, and acknowledges it when handle returns, until ctx ends or it fails.
	consume(ctx context.Context, handle func()) error
}

// newApplication returns the application of a name, and the address of its listener.
func newApplication(name string, n *site.Node) (application, string) {
	switch name {
	case "websocket":
		return nativeApp{name, n.WebSocketAddr, dialWebSocket}, n.WebSocketAddr
	case "kafka", "share":
		return kafkaApp{name, n.KafkaAddr}, n.KafkaAddr
	case "http":
		return httpApp{name, n.AdminAddr}, n.AdminAddr
	case "rocketmq":
		return rocketMQApp{name, n.RocketMQAddr}, n.RocketMQAddr
	}
	return nativeApp{name, n.ClientAddr, new(net.Dialer).DialContext}, n.ClientAddr
}

type nativeApp struct {
	name, addr string
	dial       func(ctx context.Context, network, addr string) (net.Conn, error)
}

func dialWebSocket(ctx context.Context, _, addr string) (net.Conn, error) {
	ws, _, err := websocket.Dial(ctx, "ws://"+addr, nil)
	if err != nil {
		return nil, err
	}
	return websocket.NetConn(context.WithoutCancel(ctx), ws, websocket.MessageBinary), nil
}

// stayConnected logs in on a new connection, which stays open until ctx ends.
func (a nativeApp) stayConnected(ctx context.Context) error {
	c, err := client.Dial(ctx, a.addr, client.WithToken(a.name), client.WithDialer(a.dial))
	if err == nil {
		context.AfterFunc(ctx, func() { c.Close() })
	}
	return err
}

func (a nativeApp) publish(ctx context.Context, value []byte) error {
	c, err := client.Dial(ctx, a.addr, client.WithToken(a.name), client.WithDialer(a.dial))
	if err != nil {
		return err
	}
	defer c.Close()
	p, err := c.NewProducer(ctx, a.name, client.ProducerOptions{})
	if err == nil {
		// Give up before the client's backoff grows longer than a measurement.
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = p.Send(ctx, client.Record{Value: value})
	}
	return err
}

// publishOnce sends a message with a new id.
func (a nativeApp) publishOnce(ctx context.Context) error {
	c, err := client.Dial(ctx, a.addr, client.WithToken(a.name), client.WithDialer(a.dial))
	if err != nil {
		return err
	}
	defer c.Close()
	record := client.Record{Properties: client.Properties{ID: rand.Text()}}
	_, err = c.PublishOnce(ctx, a.name, record, client.OnceOptions{Window: time.Hour, FailFast: true})
	return err
}

func (a nativeApp) consume(ctx context.Context, handle func()) error {
	return a.handleEach(ctx, func() error {
		handle()
		return nil
	})
}

func (a nativeApp) handleEach(ctx context.Context, handle func() error) error {
	c, err := client.Dial(ctx, a.addr, client.WithToken(a.name), client.WithDialer(a.dial))
	if err != nil {
		return err
	}
	defer c.Close()
	k, err := c.NewConsumer(ctx, a.name, a.name, client.ConsumerOptions{})
	if err != nil {
		return err
	}
	return k.Run(ctx, func(context.Context, *client.Message) error { return handle() })
}

// kafkaApp consumes in a share group if its name is "share", and otherwise in a classic group.
type kafkaApp struct{ name, addr string }

func (a kafkaApp) connect(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(a.addr), kgo.SASL(plain.Auth{User: a.name, Pass: a.name}.AsMechanism()),
		kgo.DefaultProduceTopic(a.name), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(4 << 20), kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.Balancers(kgo.RangeBalancer()), // Java's default
	}, options...)...)
}

func (a kafkaApp) stayConnected(ctx context.Context) error {
	c, err := a.connect(kgo.ConnIdleTimeout(10 * time.Minute))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, c.Close)
	return c.Ping(ctx)
}

func (a kafkaApp) publish(ctx context.Context, value []byte) error {
	c, err := a.connect(kgo.DisableIdempotentWrite(), kgo.RecordRetries(0))
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, c.Close)() // a request in flight ignores ctx
	return c.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr()
}

func (a kafkaApp) consume(ctx context.Context, handle func()) error {
	options := []kgo.Opt{
		kgo.ConsumerGroup(a.name), kgo.AutoCommitInterval(100 * time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	}
	if a.name == "share" {
		options = []kgo.Opt{kgo.ShareGroup(a.name), kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict()}
	}
	c, err := a.connect(append(options, kgo.ConsumeTopics(a.name))...)
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		fetches := c.PollRecords(ctx, 1)
		if err := cmp.Or(ctx.Err(), fetches.Err()); err != nil {
			return err
		}
		fetches.EachRecord(func(*kgo.Record) { handle() })
	}
}

type httpApp struct{ name, addr string }

func (a httpApp) post(ctx context.Context, path string, in, out any) error {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+a.addr+"/api/v1/topics/"+a.name+path, &body)
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + a.name}, "Content-Type": {"application/json"}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	switch {
	case resp.StatusCode >= http.StatusBadRequest:
		return fmt.Errorf("%s: %s", resp.Status, text)
	case err != nil || out == nil:
		return err
	}
	return json.Unmarshal(text, out)
}

func (a httpApp) publish(ctx context.Context, value []byte) error {
	return a.post(ctx, "/messages", map[string]any{"messages": []any{map[string]any{"value": string(value)}}}, nil)
}

func (a httpApp) publishOnce(ctx context.Context) error {
	message := map[string]any{"id": rand.Text(), "value": "job"}
	return a.post(ctx, "/messages?dedup_ms=3600000", map[string]any{"messages": []any{message}}, nil)
}

func (a httpApp) consume(ctx context.Context, handle func()) error {
	group := "/groups/" + a.name
	for {
		var got struct{ Messages []struct{ Receipt string } }
		if err := a.post(ctx, group+"/receive?wait_ms=5000&lease_ms=600000", nil, &got); err != nil {
			return err
		}
		for _, m := range got.Messages {
			handle()
			if err := a.post(ctx, group+"/ack", map[string]any{"receipts": []string{m.Receipt}}, nil); err != nil {
				return err
			}
		}
	}
}

type rocketMQApp struct{ name, addr string }

func (a rocketMQApp) withClient(ctx context.Context, use func(context.Context, pb.MessagingServiceClient) error) error {
	conn, err := grpc.NewClient("passthrough:///"+a.addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy())
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx = metadata.AppendToOutgoingContext(ctx, "x-mq-client-id", a.name,
		"authorization", "MQv2-HMAC-SHA1 Credential="+a.name+", SignedHeaders=x-mq-date-time, Signature=00")
	return use(ctx, pb.NewMessagingServiceClient(conn))
}

func (a rocketMQApp) stayConnected(ctx context.Context) error {
	result := make(chan error, 2)
	go func() {
		result <- a.withClient(ctx, func(ctx context.Context, c pb.MessagingServiceClient) error {
			_, err := c.Heartbeat(ctx, &pb.HeartbeatRequest{ClientType: pb.ClientType_PRODUCER})
			if err == nil {
				result <- nil
				<-ctx.Done()
			}
			return err
		})
	}()
	return <-result
}

func (a rocketMQApp) publish(ctx context.Context, value []byte) error {
	return a.withClient(ctx, func(ctx context.Context, c pb.MessagingServiceClient) error {
		resp, err := c.SendMessage(ctx, &pb.SendMessageRequest{Messages: []*pb.Message{{
			Topic: &pb.Resource{Name: a.name}, Body: value,
			SystemProperties: &pb.SystemProperties{MessageId: rand.Text(), MessageType: pb.MessageType_NORMAL},
		}}})
		if err == nil && resp.Status.Code != pb.Code_OK {
			return fmt.Errorf("the status is %v", resp.Status)
		}
		return err
	})
}

func (a rocketMQApp) consume(ctx context.Context, handle func()) error {
	return a.withClient(ctx, func(ctx context.Context, c pb.MessagingServiceClient) (err error) {
		for err == nil {
			err = a.receive(ctx, c, handle)
		}
		return err
	})
}

func (a rocketMQApp) receive(ctx context.Context, c pb.MessagingServiceClient, handle func()) error {
	name := &pb.Resource{Name: a.name}
	stream, err := c.ReceiveMessage(ctx, &pb.ReceiveMessageRequest{
		Group: name, MessageQueue: &pb.MessageQueue{Topic: name}, BatchSize: 1,
		FilterExpression:  &pb.FilterExpression{Type: pb.FilterType_TAG, Expression: "*"},
		InvisibleDuration: durationpb.New(time.Hour), LongPollingTimeout: durationpb.New(5 * time.Second),
	})
	for err == nil {
		var resp *pb.ReceiveMessageResponse
		resp, err = stream.Recv()
		if s := resp.GetStatus(); s != nil && s.Code != pb.Code_OK {
			return fmt.Errorf("the status is %v", s)
		}
		if m := resp.GetMessage().GetSystemProperties(); m != nil {
			handle()
			entries := []*pb.AckMessageEntry{{MessageId: m.MessageId, ReceiptHandle: m.GetReceiptHandle()}}
			_, err = c.AckMessage(ctx, &pb.AckMessageRequest{Group: name, Topic: name, Entries: entries})
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
