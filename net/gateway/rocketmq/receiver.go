package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
	"github.com/mortarmq/mortarmq/net/gateway"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	maxBatchSize      = 1024
	maxAttemptIDBytes = 256
	maxInvisibleTime  = 12 * time.Hour
	// maxPushTime is how long a push consumer may keep a message, as in RocketMQ.
	maxPushTime = 3 * time.Hour
	// minPollTime allows for the round trip to the leader, since nothing is fetched ahead of a receive.
	minPollTime = 100 * time.Millisecond
	maxPollTime = time.Minute
	// usualRequestTimeout is what Apache's clients add to their polling time to get a receive's deadline.
	usualRequestTimeout = 3 * time.Second
	// deadLetterPollTime is how often a missing dead-letter topic is looked for.
	deadLetterPollTime = time.Second
)

var statusEmpty = &pb.Status{Code: pb.Code_MESSAGE_NOT_FOUND, Message: "no new message"}

// receiver serves the calls of consumers: ReceiveMessage here, and those with a receipt in settle.go.
type receiver struct {
	stopping  context.Context
	consumers *gateway.Pool[*consumer]
	lookups   *gateway.Pool[struct{}]
	byID      sync.Map // of the open consumers
	counters  *counters
	sendWaits *sendwait.Table // may be nil
}

func newReceiver(stopping context.Context, g *gateway.Gateway, lookups *gateway.Pool[struct{}], n *counters) *receiver {
	r := &receiver{stopping: stopping, consumers: gateway.NewPool[*consumer](g), lookups: lookups, counters: n}
	r.consumers.InUse = (*consumer).HasReceipts
	r.consumers.Finish = func(k *consumer, cause error) {
		r.byID.Delete(k.id)
		k.leave(cause)
	}
	return r
}

// detachReceipts lets the receipts outlast this node if their queue saves leases, and ends the others.
func (r *receiver) detachReceipts() {
	var detaching sync.WaitGroup
	for _, found := range r.byID.Range {
		detaching.Go(found.(*consumer).Detach)
	}
	detaching.Wait()
}

// poll is a checked ReceiveMessageRequest.
type poll struct {
	key       gateway.Key
	topic     *pb.Resource // as the client names it
	tags      []string
	batchSize int
	invisible time.Duration
	until     time.Time
	attemptID string
}

func readPoll(c *call) (*poll, error) {
	var in pb.ReceiveMessageRequest
	defer c.requests.release()
	if err := c.requests.read(&in); err != nil {
		return nil, err
	}
	topic := in.GetMessageQueue().GetTopic()
	sub, err := permitted(c.caller, "RocketMQ ReceiveMessage", topic, in.Group)
	if err != nil {
		return nil, err
	}
	if in.BatchSize < 1 || len(in.GetAttemptId()) > maxAttemptIDBytes {
		return nil, refuse(pb.Code_BAD_REQUEST, "the batch size must be positive, and the attempt id at most %d bytes",
			maxAttemptIDBytes)
	}
	p := &poll{
		key:   gateway.Key{Token: c.LoginKey(), ClientID: c.clientID, Topic: sub.topic, Group: sub.group},
		topic: topic, batchSize: min(int(in.BatchSize), maxBatchSize),
		until: time.Now().Add(pollTime(c.stream.Context(), in.LongPollingTimeout)),
	}
	p.tags, err = tagsOf(in.FilterExpression)
	if err != nil {
		return nil, err
	}
	if in.AutoRenew {
		p.key.Conn, p.invisible, p.attemptID = c.conn.alive, maxPushTime, in.GetAttemptId()
		return p, nil
	}
	p.invisible = in.InvisibleDuration.AsDuration()
	if p.invisible <= 0 || p.invisible > maxInvisibleTime {
		return nil, illegalInvisibleTime(p.invisible, maxInvisibleTime)
	}
	return p, nil
}

func illegalInvisibleTime(d, limit time.Duration) error {
	return refuse(pb.Code_ILLEGAL_INVISIBLE_TIME, "the invisible duration is %v: use a positive one of at most %v",
		d, limit)
}

// pollTime returns how long to wait for messages. The Go client does not say, so its deadline must tell.
func pollTime(ctx context.Context, asked *durationpb.Duration) time.Duration {
	if asked == nil {
		return timeLeft(ctx, defaultPollTime, usualRequestTimeout)
	}
	return timeLeft(ctx, min(max(asked.AsDuration(), minPollTime), maxPollTime), 2*responseTime)
}

func (r *receiver) receive(c *call) error {
	p, err := readPoll(c)
	if err != nil {
		return err
	}
	if r.stopping.Err() != nil {
		return errStopping
	}
	ctx := c.stream.Context()
	ctx, cancel := context.WithTimeout(ctx, timeLeft(ctx, maxPollTime+maxCallTime, responseTime))
	defer cancel()
	defer context.AfterFunc(r.stopping, cancel)()
	open := func(ctx context.Context, s *gateway.Session[*consumer]) (*consumer, error) {
		return r.open(ctx, s, p.tags)
	}
	s, err := r.consumers.Get(ctx, c.identity(), p.key, open)
	if errors.Is(err, client.ErrUnknownTopic) && isDeadLetters(p.key.Topic) {
		_ = ctxtime.Sleep(ctx, min(time.Until(p.until), deadLetterPollTime))
		return respond(c, nil, 0)
	}
	if err != nil {
		return explainTopic(p.key.Topic, err)
	}
	defer s.Release(nil)
	if err := s.Value.checkTags(ctx, s.Client, p.tags); err != nil {
		return err
	}
	return r.deliver(ctx, c, s, p)
}

func (r *receiver) open(ctx context.Context, s *gateway.Session[*consumer], tags []string) (*consumer, error) {
	member, err := subscription{s.Key.Topic, s.Key.Group}.join(ctx, s.Client, tags)
	if err != nil {
		return nil, err
	}
	k := newConsumer(s, member, tags, r.counters)
	r.byID.Store(k.id, k)
	if k.pushes() {
		k.unwatch = context.AfterFunc(s.Key.Conn, func() {
			if r.stopping.Err() == nil { // otherwise this node has closed the connection
				s.End(errDisconnected)
			}
		})
	}
	return k, nil
}

func (r *receiver) deliver(ctx context.Context, c *call, s *gateway.Session[*consumer], p *poll) error {
	k := s.Value
	k.takeBackLost(p.attemptID)
	most := min(p.batchSize, k.capacity())
	if most <= 0 {
		return refuse(pb.Code_TOO_MANY_REQUESTS, "this consumer has %d unacknowledged messages, which is the limit: "+
			"acknowledge some first", maxReceipts)
	}
	ctx, cancel := context.WithTimeout(ctx, max(time.Until(p.until), minPollTime))
	defer cancel()
	if err := s.Account.Ready(ctx); err != nil {
		k.dropUseless()
		return err
	}
	batch, err := gateway.Gather(ctx, k.Consumer, make([]*client.Message, most), gateway.NoByteLimit)
	if err != nil {
		s.End(err)
		return explainTopic(p.key.Topic, err)
	}
	messages, timer := batch.Messages, r.sendWaits.NewResponse()
	batch.StartTimer(timer)
	if c.stream.Context().Err() != nil { // the client left before it could see them
		gateway.Release(messages)
		messages = nil
	}
	messages, reserved, err := s.Account.Admit(k.undelivered.isolate(messages), responseCost)
	if err != nil {
		return err
	}
	defer c.conn.memory.Responses.Add(c.User(), -reserved)
	out, invisible := make([]*pb.Message, len(messages)), durationpb.New(p.invisible)
	for i, m := range messages {
		out[i] = deliveryOf(p.topic, m)
		sys := out[i].SystemProperties
		sys.ReceiptHandle, sys.InvisibleDuration = new(k.issue(m, p.invisible, p.attemptID)), invisible
		if sys.GetReceiptHandle() == "" { // the consumer has ended meanwhile
			out, messages = out[:i], messages[:i]
			break
		}
	}
	if err := respond(c, out, reserved); err != nil { // clients discard an incomplete response
		for i, m := range out {
			messages[i] = k.Receipts.Take(m.SystemProperties.GetReceiptHandle())
		}
		if r.stopping.Err() != nil { // this node has closed the connection
			gateway.Release(messages)
		} else {
			k.undelivered.fail(messages)
		}
		return err
	}
	r.counters.delivered.Add(uint64(len(out)))
	if len(out) > 0 && !timer.IsEmpty() {
		timer.Blame(sendwait.Connection)
		timer.Record(r.sendWaits, sendwait.Consumer{
			User: c.User(), Client: protocol.CleanClientName(c.clientID),
			Setting: fmt.Sprintf("batch_size=%d", p.batchSize),
		})
	}
	return nil
}

// responseCost covers a message and its encoding, whose buffer may be twice as large.
func responseCost(m *client.Message) int { return 3 * sizeOf(m) }

// respond sends the messages of a receive, which have size bytes. The Python client drops them unless the time of
// delivery follows.
func respond(c *call, messages []*pb.Message, size int) error {
	status := &pb.ReceiveMessageResponse_Status{Status: statusOK}
	if len(messages) == 0 {
		status.Status = statusEmpty
	}
	if err := c.stream.SendMsg(&pb.ReceiveMessageResponse{Content: status}); err != nil {
		return err
	}
	for _, m := range messages {
		content := &pb.ReceiveMessageResponse_Message{Message: m}
		if err := c.stream.SendMsg(&pb.ReceiveMessageResponse{Content: content}); err != nil {
			return err
		}
	}
	now := &pb.ReceiveMessageResponse_DeliveryTimestamp{DeliveryTimestamp: timestamppb.Now()}
	// gRPC takes this once at most a stream window of the messages is left, and writes it after them.
	return c.send(&pb.ReceiveMessageResponse{Content: now}, min(size, streamWindow))
}

// terminate ends a client's consumers. A simple consumer's messages stay invisible for the time that it asked for.
func (r *receiver) terminate(_ context.Context, c *call,
	in *pb.NotifyClientTerminationRequest,
) (*pb.NotifyClientTerminationResponse, error) {
	r.consumers.EndMatching(func(key gateway.Key, k *consumer) bool {
		own := key.Token == c.LoginKey() && key.ClientID == c.clientID && key.Group == in.GetGroup().GetName()
		return own && (k.pushes() || !k.HasReceipts())
	})
	return &pb.NotifyClientTerminationResponse{Status: statusOK}, nil
}
