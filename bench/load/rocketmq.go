package load

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// The times of a receive.
const (
	rocketInvisible = 30 * time.Second
	rocketPoll      = 2 * time.Second
)

// NewRocketMQ returns a Client that makes the gRPC calls of RocketMQ's producer and simple consumer. Apache's own Go
// client has many dependencies, and uses as much CPU time as the broker.
func NewRocketMQ(e Endpoint, topics Topics) Library { return Library{rocketMQ{e, topics}} }

type rocketMQ struct {
	Endpoint
	Topics
}

// rocketConn is one client's connection.
type rocketConn struct {
	pb.MessagingServiceClient
	job          Job
	topic, group *pb.Resource
	headers      metadata.MD
	close        func()
}

func (r rocketMQ) dial(job Job) (*rocketConn, error) {
	transport := insecure.NewCredentials()
	if r.TLS != nil {
		transport = credentials.NewTLS(r.TLS)
	}
	conn, err := grpc.NewClient("passthrough:///"+r.Addr, grpc.WithNoProxy(), grpc.WithTransportCredentials(transport))
	if err != nil {
		return nil, err
	}
	headers := metadata.Pairs("x-mq-client-id", rand.Text())
	if r.Token != "" { // mortard ignores the signature
		headers.Set("authorization", "MQv2-HMAC-SHA1 Credential="+r.Token+", SignedHeaders=x-mq-date-time, Signature=0")
	}
	return &rocketConn{pb.NewMessagingServiceClient(conn), job, &pb.Resource{Name: job.Topic.Name},
		&pb.Resource{Name: job.Group}, headers, func() { _ = conn.Close() }}, nil
}

// rocketError returns the error of a call or of its status.
func rocketError(response interface{ GetStatus() *pb.Status }, err error) error {
	if status := response.GetStatus(); err == nil && status.GetCode() != pb.Code_OK {
		return fmt.Errorf("%v: %s", status.GetCode(), status.GetMessage())
	}
	return err
}

func (r rocketMQ) producer(_ context.Context, job Job, _ int, o *outcomes) (producer, error) {
	c, err := r.dial(job)
	if err != nil {
		return nil, err
	}
	return newCaller(o, c.close, c.publish), nil
}

func (c *rocketConn) publish(ctx context.Context, batch []message) error {
	ctx = metadata.NewOutgoingContext(ctx, c.headers)
	var request pb.SendMessageRequest
	for _, m := range batch {
		properties := &pb.SystemProperties{MessageId: rand.Text(), MessageType: pb.MessageType_NORMAL}
		if c.job.Delay > 0 {
			properties.MessageType = pb.MessageType_DELAY
			properties.DeliveryTimestamp = timestamppb.New(time.Now().Add(c.job.Delay))
		} else if c.job.Transactional {
			properties.MessageType = pb.MessageType_TRANSACTION
		}
		request.Messages = append(request.Messages, &pb.Message{Topic: c.topic, SystemProperties: properties, Body: m.value})
	}
	response, err := c.SendMessage(ctx, &request)
	if err := rocketError(response, err); err != nil || !c.job.Transactional {
		return err
	}
	prepared := response.Entries[0]
	return rocketError(c.EndTransaction(ctx, &pb.EndTransactionRequest{Topic: c.topic, MessageId: prepared.MessageId,
		TransactionId: prepared.TransactionId, Resolution: pb.TransactionResolution_COMMIT}))
}

func (r rocketMQ) consume(ctx context.Context, job Job, s sink) error {
	c, err := r.dial(job)
	if err != nil {
		return err
	}
	defer c.close()
	s.assigned()
	return runPollers(metadata.NewOutgoingContext(ctx, c.headers), job, func(ctx context.Context, most int) error {
		for {
			messages, err := c.receive(ctx, most)
			if ctx.Err() != nil {
				return nil
			}
			if err := errors.Join(err, c.handle(ctx, messages, s)); err != nil {
				return err
			}
		}
	})
}

func (c *rocketConn) receive(ctx context.Context, most int) (messages []*pb.Message, err error) {
	stream, err := c.ReceiveMessage(ctx, &pb.ReceiveMessageRequest{Group: c.group, BatchSize: int32(most),
		MessageQueue:      &pb.MessageQueue{Topic: c.topic},
		InvisibleDuration: durationpb.New(rocketInvisible), LongPollingTimeout: durationpb.New(rocketPoll)})
	for err == nil {
		var response *pb.ReceiveMessageResponse
		response, err = stream.Recv()
		if m := response.GetMessage(); m != nil {
			messages = append(messages, m)
		} else if status := response.GetStatus(); status != nil && status.Code != pb.Code_MESSAGE_NOT_FOUND {
			err = rocketError(response, nil)
		}
	}
	if errors.Is(err, io.EOF) {
		return messages, nil
	}
	return nil, err
}

// handle is not cancelled, so that the last job of a run is acknowledged too.
func (c *rocketConn) handle(ctx context.Context, messages []*pb.Message, s sink) error {
	ctx = context.WithoutCancel(ctx)
	ack := &pb.AckMessageRequest{Topic: c.topic, Group: c.group}
	for _, m := range messages {
		receipt := m.SystemProperties.GetReceiptHandle()
		if !c.job.fails(int(m.SystemProperties.GetDeliveryAttempt())) {
			s.value(m.Body)
			ack.Entries = append(ack.Entries, &pb.AckMessageEntry{ReceiptHandle: receipt})
			continue
		}
		retry := &pb.ChangeInvisibleDurationRequest{Topic: c.topic, Group: c.group, ReceiptHandle: receipt,
			InvisibleDuration: durationpb.New(RetryDelay)}
		if err := rocketError(c.ChangeInvisibleDuration(ctx, retry)); err != nil {
			return err
		}
	}
	if len(ack.Entries) == 0 {
		return nil
	}
	return rocketError(c.AckMessage(ctx, ack))
}
