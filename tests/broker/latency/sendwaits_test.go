package latency

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// awaitSendWait measures until the report has a wait of that kind for a client, and accept returns true.
func awaitSendWait(t *testing.T, f *site.Fixture, kind string, args []string, accept func(report, wait) bool) report {
	t.Helper()
	var r report
	await.Until(t, "the report has the wait "+kind, func() error {
		r = measureAs(t, f, "root", args...)
		if !slices.ContainsFunc(r.Waits, func(w wait) bool {
			return w.Kind == kind && strings.Contains(w.Summary, "to be sent") && accept(r, w)
		}) {
			return errors.New(r.text)
		}
		return nil
	})
	t.Logf("%+v\n%s\n%+v", r.Delivery, r.Summary, r.Waits)
	return r
}

func keepPolling(s *scenario, options ...kgo.Opt) {
	c, err := kafkaApp{s.name, s.addr}.connect(append(options, kgo.ConsumeTopics(s.name), kgo.ClientID("reader"))...)
	harness.Check(s.t, err)
	s.running.Go(func() {
		defer c.Close()
		for s.ctx.Err() == nil {
			s.handled.Add(int64(c.PollFetches(s.ctx).NumRecords()))
		}
	})
}

func TestSendWaits_AMinimumFetchSizeIsTimedAndNamed(t *testing.T) {
	t.Parallel()
	f := prepareListeners(t, site.Options{}, nil).Start()
	s := newScenario(t, f, "kafka", "")
	publish(t, s.root, s.name, 100, 50*time.Millisecond)
	keepPolling(s, kgo.FetchMinBytes(100_000), kgo.FetchMaxWait(2*time.Second),
		kgo.ConsumerGroup(s.name), kgo.AutoCommitInterval(100*time.Millisecond))
	await.True(t, "the consumer reads", func() bool { return s.handled.Load() > 0 })
	r := awaitSendWait(t, f, "batching", []string{"--duration", "6s", "--target", "300ms"}, func(r report, _ wait) bool {
		t.Log(r.Delivery, r.Cause, r.Waits)
		// A busy machine can cause a real wait for the consumer, but that passes.
		return r.Delivery.P50Ms > 700 && r.Delivery.P50Ms < 1300 && !r.hasWait("consumers")
	})
	if w := r.Waits[0]; w.Name != "reader" || w.Topic != s.name ||
		(r.Cause == "none" && !strings.Contains(r.Summary, w.Setting)) ||
		!strings.Contains(w.Setting, "fetch.min.bytes=100000 and fetch.max.wait.ms=2000") {
		t.Errorf("got %s", r.text)
	}
	if other := measureAs(t, f, "http", "--duration", "1s"); strings.Contains(other.text, "reader") {
		t.Errorf("another user sees the consumer: %s", other.text)
	}
}

func TestSendWaits_AFetchThatOutlastsTheMeasurementIsNamed(t *testing.T) {
	t.Parallel()
	f := prepareListeners(t, site.Options{}, nil).Start()
	s := newScenario(t, f, "kafka", "")
	s.store(1, job)
	keepPolling(s, kgo.FetchMinBytes(100_000), kgo.FetchMaxWait(time.Minute))
	awaitSendWait(t, f, "batching", nil, func(report, wait) bool { return s.handled.Load() == 0 })
}

func TestSendWaits_AreTimedOnAFollower(t *testing.T) {
	t.Parallel()
	f := prepareListeners(t, site.Options{Nodes: 3}, nil)
	for id, n := range f.Nodes {
		n.Config["rack"] = fmt.Sprint("rack-", id)
	}
	f.Start().AwaitFeatures()
	follower, s := (f.Leader()+1)%3, newScenario(t, f, "kafka", "")
	publish(t, s.root, s.name, 100, 50*time.Millisecond)
	keepPolling(s, kgo.FetchMinBytes(100_000), kgo.Rack(fmt.Sprint("rack-", follower)))
	awaitSendWait(t, f, "batching", nil, func(r report, w wait) bool {
		return r.Delivery.P50Ms > 100 && strings.Contains(w.Summary, fmt.Sprint("on node ", follower))
	})
}

func TestSendWaits_AQuotaIsTimed(t *testing.T) {
	t.Parallel()
	f := prepareListeners(t, site.Options{}, map[string]any{"consume_bytes_per_second": 20_000}).Start()
	s := newScenario(t, f, "kafka", "")
	publish(t, s.root, s.name, 2000, 50*time.Millisecond)
	keepPolling(s, kgo.FetchMaxBytes(10_000), kgo.FetchMaxWait(100*time.Millisecond))
	awaitSendWait(t, f, "consume_quota", nil, func(r report, _ wait) bool { return r.Delivery.P50Ms > 200 })
}

func TestSendWaits_GatewaysDoNotWaitToFillABatch(t *testing.T) {
	t.Parallel()
	for name, consume := range map[string]func(*scenario){
		"http":     receiveBatchesOverHTTP,
		"rocketmq": receiveBatchesOverRocketMQ,
		"share":    func(s *scenario) { keepPolling(s, kgo.ShareGroup(s.name)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := prepareListeners(t, site.Options{}, nil).Start()
			f.AwaitFeatures()
			s := newScenario(t, f, name, "")
			s.createGroup(workQueue)
			// The consumer must be waiting when a message is stored, even on a busy machine. Otherwise it has a backlog,
			// for which a gateway rightly makes a round trip.
			publish(t, s.root, name, 100, 50*time.Millisecond)
			consume(s)
			await.Until(t, "few messages wait for their batch", func() error {
				r := measureAs(t, f, "root", "--target", "0.5ms")
				isCommon := func(w wait) bool { return w.Kind == "batching" && w.Count > r.Delivery.Count/4 }
				if r.Delivery.Count == 0 || slices.ContainsFunc(r.Waits, isCommon) {
					return errors.New(r.text)
				}
				return nil
			})
		})
	}
}

func receiveBatchesOverHTTP(s *scenario) {
	app, group := httpApp{s.name, s.addr}, "/groups/"+s.name
	s.repeat(func() (err error) {
		for err == nil {
			var got struct{ Messages []struct{ Receipt string } }
			err = app.post(s.ctx, group+"/receive?max=100", nil, &got)
			receipts := []string{}
			for _, m := range got.Messages {
				receipts = append(receipts, m.Receipt)
			}
			err = errors.Join(err, app.post(s.ctx, group+"/ack", map[string]any{"receipts": receipts}, nil))
		}
		return err
	})
}

func receiveBatchesOverRocketMQ(s *scenario) {
	name := &pb.Resource{Name: s.name}
	request := &pb.ReceiveMessageRequest{
		Group: name, MessageQueue: &pb.MessageQueue{Topic: name}, BatchSize: 32,
		FilterExpression:  &pb.FilterExpression{Type: pb.FilterType_TAG, Expression: "*"},
		InvisibleDuration: durationpb.New(time.Hour), LongPollingTimeout: durationpb.New(5 * time.Second),
	}
	receive := func(ctx context.Context, c pb.MessagingServiceClient) error {
		for {
			acks := &pb.AckMessageRequest{Group: name, Topic: name}
			stream, err := c.ReceiveMessage(ctx, request)
			for err == nil {
				var resp *pb.ReceiveMessageResponse
				resp, err = stream.Recv()
				if m := resp.GetMessage().GetSystemProperties(); m != nil {
					acks.Entries = append(acks.Entries, &pb.AckMessageEntry{MessageId: m.MessageId, ReceiptHandle: m.GetReceiptHandle()})
				}
			}
			if !errors.Is(err, io.EOF) {
				return err
			}
			if len(acks.Entries) > 0 {
				if _, err := c.AckMessage(ctx, acks); err != nil {
					return err
				}
			}
		}
	}
	s.repeat(func() error { return rocketMQApp{s.name, s.addr}.withClient(s.ctx, receive) })
}

// slowConn reads about 2 MB a second once slow is set.
type slowConn struct {
	net.Conn
	slow *atomic.Bool
}

func (c slowConn) Read(b []byte) (int, error) {
	if c.slow.Load() {
		time.Sleep(15 * time.Millisecond)
		b = b[:min(len(b), 32<<10)]
	}
	return c.Conn.Read(b)
}

func TestSendWaits_AFullConnectionIsTimed(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"native", "kafka"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := prepareListeners(t, site.Options{}, nil).Start()
			s := newScenario(t, f, name, "")
			var slow atomic.Bool
			dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
				c, err := new(net.Dialer).DialContext(ctx, network, addr)
				return slowConn{c, &slow}, err
			}
			if name == "kafka" {
				keepPolling(s, kgo.Dialer(dial), kgo.FetchMaxPartitionBytes(16<<20))
			} else {
				s.repeat(func() error { return nativeApp{name, s.addr, dial}.consume(s.ctx, func() { s.handled.Add(1) }) })
			}
			s.store(1, job)
			await.True(t, "the consumer reads", func() bool { return s.handled.Load() > 0 })
			slow.Store(true)
			defer slow.Store(false)
			producer, err := s.root.NewProducer(s.ctx, name, client.ProducerOptions{DeliveryTimeout: await.Limit})
			harness.Check(t, err)
			large, sent := client.Record{Value: make([]byte, 8<<20)}, int64(1) // more than the kernel's buffers take
			s.repeat(func() (err error) {
				if s.handled.Load() >= sent {
					sent++
					_, err = producer.Send(s.ctx, large)
				}
				return err
			})
			awaitSendWait(t, f, "connection", []string{"--duration", "2s", "--target", "500ms"},
				func(_ report, w wait) bool { return w.User == name })
		})
	}
}
