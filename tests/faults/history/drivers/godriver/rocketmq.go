package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"strings"
	"sync"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// rocketClient calls the RocketMQ listener as Apache's clients do: on the first address that accepts a connection.
// Its calls have no deadline of their own, so that a frozen node delays them and does not reorder them.
type rocketClient struct {
	pb.MessagingServiceClient
	ctx          context.Context
	topic, group *pb.Resource
}

func dialRocketMQ(s *session) (*rocketClient, error) {
	var state resolver.State
	for addr := range strings.SplitSeq(s.options["server"], ",") {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: addr, ServerName: addr})
	}
	nodes := manual.NewBuilderWithScheme("nodes")
	nodes.InitialState(state)
	transport := insecure.NewCredentials()
	if s.login.tls != nil {
		transport = credentials.NewTLS(s.login.tls)
	}
	headers := metadata.Pairs("x-mq-client-id", rand.Text())
	if s.login.token != "" { // the broker ignores the signature
		headers.Set("authorization",
			"MQv2-HMAC-SHA1 Credential="+s.login.token+", SignedHeaders=x-mq-date-time, Signature=0")
	}
	conn, err := grpc.NewClient("nodes:///", grpc.WithResolvers(nodes), grpc.WithNoProxy(),
		grpc.WithTransportCredentials(transport))
	if err != nil {
		return nil, err
	}
	s.say("ready")
	return &rocketClient{
		pb.NewMessagingServiceClient(conn),
		metadata.NewOutgoingContext(context.Background(), headers),
		&pb.Resource{Name: s.options["topic"]}, &pb.Resource{Name: s.options["group"]},
	}, nil
}

// rocketError returns the error of a call or of its Status.
func rocketError(r interface{ GetStatus() *pb.Status }, err error) error {
	if err == nil && r.GetStatus().GetCode() != pb.Code_OK {
		err = fmt.Errorf("%v", r.GetStatus())
	}
	if err != nil {
		log.Print(err)
		time.Sleep(retryPause)
	}
	return err
}

// produceRocketMQ never repeats a send, since that would be a new publish.
func produceRocketMQ(s *session) error {
	c, err := dialRocketMQ(s)
	if err != nil {
		return err
	}
	for {
		batch, request := s.nextBatch(), new(pb.SendMessageRequest)
		for _, m := range batch {
			request.Messages = append(request.Messages, c.message(&m))
		}
		r, err := c.SendMessage(c.ctx, request)
		if len(r.GetEntries()) != len(batch) {
			if err = rocketError(r, err); err == nil {
				return fmt.Errorf("got %d entries for %d messages", len(r.Entries), len(batch))
			}
		}
		for i, m := range batch {
			if err != nil {
				s.fail(rocketOutcome(r.GetStatus()), m.id, err)
			} else if e := r.Entries[i]; e.Status.Code != pb.Code_OK {
				s.fail(rocketOutcome(e.Status), m.id, errors.New(e.Status.String()))
			} else {
				s.say("ok", m.id, -1, e.Offset+1)
			}
		}
	}
}

func rocketOutcome(failure *pb.Status) string {
	if failure.GetCode() == pb.Code_TOO_MANY_REQUESTS {
		return "declined"
	}
	return "failed"
}

func (c *rocketClient) message(m *message) *pb.Message {
	out := &pb.Message{Topic: c.topic, Body: []byte(m.value), SystemProperties: &pb.SystemProperties{MessageId: m.id}}
	if m.key != "" {
		out.SystemProperties.MessageGroup = &m.key
	}
	if m.header != "" {
		out.UserProperties = map[string]string{headerName: m.header}
	}
	if m.delay > 0 {
		out.SystemProperties.DeliveryTimestamp = timestamppb.New(time.Now().Add(m.delay))
	}
	return out
}

func consumeRocketMQ(s *session, push bool) error {
	c, err := dialRocketMQ(s)
	if err != nil {
		return err
	}
	request := &pb.ReceiveMessageRequest{
		Group: c.group, MessageQueue: &pb.MessageQueue{Topic: c.topic}, BatchSize: 1, AutoRenew: push,
		InvisibleDuration:  durationpb.New(time.Duration(number(s.options["longest_job_ms"])) * time.Millisecond),
		LongPollingTimeout: durationpb.New(500 * time.Millisecond),
	}
	var handlers sync.WaitGroup
	for range cmp.Or(number(s.options["concurrency"]), 1) {
		handlers.Go(func() {
			for s.running.Err() == nil {
				for _, m := range c.receive(request) {
					c.handle(s, m)
				}
			}
		})
	}
	handlers.Wait()
	_ = rocketError(c.NotifyClientTermination(c.ctx, &pb.NotifyClientTerminationRequest{Group: c.group}))
	return nil
}

func (c *rocketClient) receive(request *pb.ReceiveMessageRequest) (messages []*pb.Message) {
	stream, err := c.ReceiveMessage(c.ctx, request)
	for err == nil {
		var r *pb.ReceiveMessageResponse
		if r, err = stream.Recv(); r.GetMessage() != nil {
			messages = append(messages, r.GetMessage())
		} else if status := r.GetStatus(); status != nil && status.Code != pb.Code_MESSAGE_NOT_FOUND {
			_ = rocketError(r, nil)
		}
	}
	if !errors.Is(err, io.EOF) {
		_ = rocketError(nil, err)
		return nil
	}
	return messages
}

// handle leaves a message whose result is lost to the listener, which must have it redelivered.
func (c *rocketClient) handle(s *session, m *pb.Message) {
	sys := m.SystemProperties
	token, verdict := s.handle(job{
		int(sys.QueueId), int(sys.GetQueueOffset()) + 1, int(sys.GetDeliveryAttempt()),
		sys.GetMessageGroup(), m.UserProperties[headerName], string(m.Body),
	})
	switch handle := sys.GetReceiptHandle(); verdict {
	case "ack":
		entries := []*pb.AckMessageEntry{{ReceiptHandle: handle}}
		request := &pb.AckMessageRequest{Topic: c.topic, Group: c.group, Entries: entries}
		if rocketError(c.AckMessage(c.ctx, request)) == nil {
			s.say("acked", token)
		}
	case "nack":
		_ = rocketError(c.ChangeInvisibleDuration(c.ctx, &pb.ChangeInvisibleDurationRequest{
			Topic: c.topic, Group: c.group, ReceiptHandle: handle,
			InvisibleDuration: durationpb.New(50 * time.Millisecond),
		}))
	case "reject":
		_ = rocketError(c.ForwardMessageToDeadLetterQueue(c.ctx,
			&pb.ForwardMessageToDeadLetterQueueRequest{Topic: c.topic, Group: c.group, ReceiptHandle: handle}))
	}
}
