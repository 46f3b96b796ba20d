package memory

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// rocketConn has wide HTTP/2 windows, so only its socket holds the broker back. It stops reading after 100 kB.
type rocketConn struct {
	pb.MessagingServiceClient
	ctx       context.Context
	conn      *grpc.ClientConn
	publishes chan error
}

func connectRocketMQ(ctx context.Context, addr string) (rawConn, error) {
	dial := func(context.Context, string) (net.Conn, error) {
		c, err := rawDial(ctx, "tcp", addr)
		return &freezingConn{Conn: c, ctx: ctx}, err
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dial), grpc.WithConnectParams(grpc.ConnectParams{MinConnectTimeout: await.Limit}),
		grpc.WithInitialWindowSize(16*mib), grpc.WithInitialConnWindowSize(16*mib), grpc.WithReadBufferSize(1024))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	c := rocketConn{
		MessagingServiceClient: pb.NewMessagingServiceClient(conn),
		ctx:                    metadata.AppendToOutgoingContext(ctx, "x-mq-client-id", rand.Text()),
		conn:                   conn,
		publishes:              make(chan error, pipelineDepth),
	}
	return c, rocketError(c.Heartbeat(c.ctx, &pb.HeartbeatRequest{ClientType: pb.ClientType_PRODUCER}))
}

func rocketError(response interface{ GetStatus() *pb.Status }, err error) error {
	if err != nil {
		return err
	}
	switch status := response.GetStatus(); status.GetCode() {
	case pb.Code_OK, pb.Code_MESSAGE_NOT_FOUND:
		return nil
	case pb.Code_TOO_MANY_REQUESTS, pb.Code_PROXY_TIMEOUT:
		return fmt.Errorf("%w: %v", errRefused, status)
	default:
		return fmt.Errorf("got the status %v", status)
	}
}

// receive reads the first part of a response, and reports whether the broker has found no message.
func (c rocketConn) receive(topic, group string, wait time.Duration) (empty bool, err error) {
	stream, err := c.ReceiveMessage(c.ctx, &pb.ReceiveMessageRequest{
		Group: &pb.Resource{Name: group}, MessageQueue: &pb.MessageQueue{Topic: &pb.Resource{Name: topic}},
		BatchSize: 32, FilterExpression: &pb.FilterExpression{Type: pb.FilterType_TAG, Expression: "*"},
		InvisibleDuration: durationpb.New(time.Hour), LongPollingTimeout: durationpb.New(wait),
	})
	if err != nil {
		return false, err
	}
	first, err := stream.Recv()
	if first.GetStatus() == nil {
		return false, err
	}
	return first.GetStatus().Code == pb.Code_MESSAGE_NOT_FOUND, rocketError(first, nil)
}

func (c rocketConn) beginBacklog(topic, group string, _ int) error {
	for {
		if empty, err := c.receive(topic, group, 20*time.Second); !empty {
			return err
		}
	}
}

func (c rocketConn) createGroup(topic, group string) error {
	_, err := c.receive(topic, group, time.Millisecond)
	return err
}

func (rocketConn) encodePublish(topic string, value []byte) ([]byte, error) {
	return encodeSendMessage(topic, pb.Encoding_IDENTITY, value)
}

func encodeSendMessage(topic string, encoding pb.Encoding, body []byte) ([]byte, error) {
	properties := &pb.SystemProperties{MessageId: rand.Text(), MessageType: pb.MessageType_NORMAL, BodyEncoding: encoding}
	message := &pb.Message{Topic: &pb.Resource{Name: topic}, Body: body, SystemProperties: properties}
	return proto.Marshal(&pb.SendMessageRequest{Messages: []*pb.Message{message}})
}

// encodedRequests is a gRPC codec for requests that are already encoded.
type encodedRequests struct{}

func (encodedRequests) Name() string                  { return "proto" }
func (encodedRequests) Marshal(v any) ([]byte, error) { return v.([]byte), nil }
func (encodedRequests) Unmarshal(data []byte, v any) error {
	return proto.Unmarshal(data, v.(proto.Message))
}

func (c rocketConn) send(publish []byte) error {
	const method = "/apache.rocketmq.v2.MessagingService/SendMessage"
	go func() {
		response := new(pb.SendMessageResponse)
		err := c.conn.Invoke(c.ctx, method, publish, response, grpc.ForceCodec(encodedRequests{}))
		c.publishes <- rocketError(response, err)
	}()
	return nil
}

func (c rocketConn) awaitStored() error {
	select {
	case err := <-c.publishes:
		return err
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}
