//go:build interop

package alerts

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	mathrand "math/rand/v2"
	"net/http"
	"strings"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// pollWait is how long a consumer waits for a message before it returns without one.
const pollWait = minute

// consumer is one life of a consuming program.
type consumer struct {
	// poll returns the next message, or nil.
	poll func() (*message, error)
	// exit ends the program without finishing what it holds.
	exit func()
}

type message struct {
	value  string
	finish func() error
}

// connectFunc starts a consumer. Its topic and its group have the same name.
type connectFunc func(ctx context.Context, nodes harness.Nodes, name string) (*consumer, error)

func connectNative(ctx context.Context, nodes harness.Nodes, name string) (*consumer, error) {
	c, err := client.Dial(ctx, nodes.Addrs(), client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, err
	}
	k, err := c.NewConsumer(ctx, name, name, client.ConsumerOptions{})
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	poll := func() (*message, error) {
		waiting, cancel := context.WithTimeout(ctx, pollWait)
		defer cancel()
		var got [1]*client.Message
		if n, _ := k.Receive(waiting, got[:]); n == 0 {
			return nil, k.Err()
		}
		return &message{string(got[0].Value), func() error { return got[0].AckSync(ctx) }}, nil
	}
	exit := func() {
		ended, cancel := context.WithCancel(ctx)
		cancel() // it does not wait for the message that it holds
		_, _ = k.Close(ended), c.Close()
	}
	return &consumer{poll, exit}, nil
}

func connectHTTP(ctx context.Context, nodes harness.Nodes, name string) (*consumer, error) {
	web := &http.Client{Transport: new(http.Transport)}
	group := fmt.Sprintf("http://%s/api/v1/topics/%s/groups/%[2]s/", anyNode(nodes).AdminAddr, name)
	post := func(path string, in, out any) error {
		body, _ := json.Marshal(in)
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, group+path, bytes.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("Content-Type", "application/json")
		resp, err := web.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", path, resp.Status)
		}
		return json.NewDecoder(resp.Body).Decode(out)
	}
	poll := func() (*message, error) {
		var got struct {
			Messages []struct{ Value, Receipt string }
		}
		err := post(fmt.Sprintf("receive?wait_ms=%d&lease_ms=3600000", pollWait.Milliseconds()), struct{}{}, &got)
		if err != nil || len(got.Messages) == 0 {
			return nil, err
		}
		receipts := map[string][]string{"receipts": {got.Messages[0].Receipt}}
		return &message{got.Messages[0].Value, func() error { return post("ack", receipts, new(any)) }}, nil
	}
	return &consumer{poll, web.CloseIdleConnections}, nil
}

// anyNode stands for a load balancer.
func anyNode(nodes harness.Nodes) *harness.Node { return nodes[mathrand.IntN(len(nodes))] }

// connectRocketMQ makes the calls of a simple consumer.
func connectRocketMQ(ctx context.Context, nodes harness.Nodes, name string) (*consumer, error) {
	conn, err := grpc.NewClient("passthrough:///"+anyNode(nodes).RocketMQAddr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, "x-mq-client-id", rand.Text())
	service, resource := pb.NewMessagingServiceClient(conn), &pb.Resource{Name: name}
	ack := func(m *pb.Message) error {
		resp, err := service.AckMessage(ctx, &pb.AckMessageRequest{
			Topic: resource, Group: resource,
			Entries: []*pb.AckMessageEntry{{ReceiptHandle: m.GetSystemProperties().GetReceiptHandle()}},
		})
		if err == nil && resp.GetStatus().GetCode() != pb.Code_OK {
			err = fmt.Errorf("ack: %v", resp.GetStatus())
		}
		return err
	}
	poll := func() (got *message, err error) {
		stream, err := service.ReceiveMessage(ctx, &pb.ReceiveMessageRequest{
			Group: resource, MessageQueue: &pb.MessageQueue{Topic: resource}, BatchSize: 1,
			FilterExpression:  &pb.FilterExpression{Type: pb.FilterType_TAG, Expression: "*"},
			InvisibleDuration: durationpb.New(time.Hour), LongPollingTimeout: durationpb.New(pollWait),
		})
		for err == nil {
			var resp *pb.ReceiveMessageResponse
			resp, err = stream.Recv()
			if m := resp.GetMessage(); m != nil {
				got = &message{string(m.Body), func() error { return ack(m) }}
			}
			if s := resp.GetStatus(); s != nil && s.Code != pb.Code_OK && s.Code != pb.Code_MESSAGE_NOT_FOUND {
				err = fmt.Errorf("receive: %v", s)
			}
		}
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return got, err
	}
	exit := func() {
		_, _ = service.NotifyClientTermination(ctx, &pb.NotifyClientTerminationRequest{Group: resource})
		_ = conn.Close()
	}
	return &consumer{poll, exit}, nil
}

func newKafkaClient(nodes harness.Nodes, opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(opts, kgo.SeedBrokers(strings.Split(nodes.KafkaAddrs(), ",")...),
		kgo.FetchMaxWait(pollWait), kgo.MetadataMinAge(100*time.Millisecond))...)
}

func kafkaConsumer(ctx context.Context, c *kgo.Client, finish func(*kgo.Record) error) *consumer {
	poll := func() (*message, error) {
		waiting, cancel := context.WithTimeout(ctx, pollWait)
		defer cancel()
		records := c.PollRecords(waiting, 1).Records() // the client recovers from errors by itself
		if len(records) == 0 {
			return nil, nil
		}
		return &message{string(records[0].Value), func() error { return finish(records[0]) }}, nil
	}
	return &consumer{poll, c.Close}
}

func connectKafkaGroup(opts ...kgo.Opt) connectFunc {
	return func(ctx context.Context, nodes harness.Nodes, name string) (*consumer, error) {
		member := []kgo.Opt{kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.DisableAutoCommit()}
		c, err := newKafkaClient(nodes, append(member, opts...)...)
		if err != nil {
			return nil, err
		}
		return kafkaConsumer(ctx, c, func(r *kgo.Record) error { return c.CommitRecords(ctx, r) }), nil
	}
}

func connectShareGroup(ctx context.Context, nodes harness.Nodes, name string) (*consumer, error) {
	c, err := newKafkaClient(nodes, kgo.ShareGroup(name), kgo.ConsumeTopics(name),
		kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict())
	if err != nil {
		return nil, err
	}
	return kafkaConsumer(ctx, c, func(r *kgo.Record) error {
		r.Ack(kgo.AckAccept)
		return c.FlushAcks(ctx)
	}), nil
}

// connectSelfAssigned does what Java's and librdkafka's assign do: it keeps its offset in a group that it never joins.
func connectSelfAssigned(ctx context.Context, nodes harness.Nodes, name string) (*consumer, error) {
	c, err := newKafkaClient(nodes)
	if err != nil {
		return nil, err
	}
	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Group, fetch.Topics = name, []kmsg.OffsetFetchRequestTopic{{Topic: name, Partitions: []int32{0}}}
	stored, err := fetch.RequestWith(ctx, c)
	if err == nil {
		err = kerr.ErrorForCode(stored.ErrorCode)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	from := kgo.NewOffset().AtStart()
	if offset := stored.Topics[0].Partitions[0].Offset; offset >= 0 {
		from = kgo.NewOffset().At(offset)
	}
	c.AddConsumePartitions(map[string]map[int32]kgo.Offset{name: {0: from}})
	return kafkaConsumer(ctx, c, func(r *kgo.Record) error {
		commit := kmsg.NewPtrOffsetCommitRequest()
		commit.Group, commit.Topics = name, []kmsg.OffsetCommitRequestTopic{{
			Topic: name, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: r.Offset + 1, LeaderEpoch: -1}},
		}}
		resp, err := commit.RequestWith(ctx, c)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	}), nil
}
