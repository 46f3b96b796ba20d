package rocketmq

import (
	"context"
	"errors"
	"sync"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

var errStaleReceipt = refuse(pb.Code_INVALID_RECEIPT_HANDLE, "the receipt is used or expired, is from another node, "+
	"or the leader has changed: an unfinished message is delivered again")

// holder returns the consumer that issued a receipt to this token and subscription, or nil.
func (r *receiver) holder(who *caller, sub subscription, handle string) *consumer {
	found, _ := r.byID.Load(consumerID(handle))
	k, _ := found.(*consumer)
	if k == nil || k.key.Token != who.LoginKey() || k.key.Topic != sub.topic || k.key.Group != sub.group {
		return nil
	}
	return k
}

// settle ends a receipt and the delivery of its message. k may be nil.
func settle(k *consumer, handle string, end func(*client.Message) error) error {
	if k == nil {
		return errStaleReceipt
	}
	m := k.receipts.Take(handle)
	if m == nil {
		return errStaleReceipt
	}
	switch err := end(m); {
	case errors.Is(err, client.ErrDeliveryEnded), errors.Is(err, client.ErrUnknownDelivery):
		return errStaleReceipt
	case errors.Is(err, protocol.CodeDLQUnavailable), errors.Is(err, protocol.CodeDLQPathOverflow):
		return nil // the failure is committed, and the dead letter is the broker's concern
	default:
		return err
	}
}

// ack responds once the ACKs are committed. It sends them concurrently, so that they share a commit.
func (r *receiver) ack(ctx context.Context, c *call, in *pb.AckMessageRequest) (*pb.AckMessageResponse, error) {
	sub, err := permitted(c.caller, "RocketMQ AckMessage", in.Topic, in.Group)
	if err != nil {
		return nil, err
	}
	if n := len(in.Entries); n == 0 || n > maxEntries {
		return nil, refuse(pb.Code_BAD_REQUEST, "the request has %d receipts: send 1 to %d", n, maxEntries)
	}
	results := make([]*pb.AckMessageResultEntry, len(in.Entries))
	ackEntry := func(i int) {
		e := in.Entries[i]
		k := r.holder(c.caller, sub, e.ReceiptHandle)
		err := settle(k, e.ReceiptHandle, func(m *client.Message) error { return m.AckSync(ctx) })
		if err == nil {
			r.counters.acked.Add(1)
		}
		results[i] = &pb.AckMessageResultEntry{
			MessageId: e.MessageId, ReceiptHandle: e.ReceiptHandle, Status: statusOf(err),
		}
	}
	var others sync.WaitGroup
	for i := 1; i < len(results); i++ {
		others.Go(func() { ackEntry(i) })
	}
	ackEntry(0)
	others.Wait()
	return &pb.AckMessageResponse{Status: summarize(results), Entries: results}, nil
}

// changeInvisibleDuration is how a push consumer reports a failure, and how a simple consumer gets more or less time.
func (r *receiver) changeInvisibleDuration(ctx context.Context, c *call,
	in *pb.ChangeInvisibleDurationRequest,
) (*pb.ChangeInvisibleDurationResponse, error) {
	sub, err := permitted(c.caller, "RocketMQ ChangeInvisibleDuration", in.Topic, in.Group)
	if err != nil {
		return nil, err
	}
	handle, d, limit := in.ReceiptHandle, in.InvisibleDuration.AsDuration(), maxInvisibleTime
	k := r.holder(c.caller, sub, handle)
	if k != nil && k.pushes() {
		limit = client.MaxNackDelay // d comes from the group's retry schedule
	}
	switch {
	case k == nil:
		err = errStaleReceipt
	case in.GetSuspend():
		err = refuse(pb.Code_UNSUPPORTED, "a message cannot be suspended without using up an attempt")
	case d < 0 || d > limit:
		err = illegalInvisibleTime(d, limit)
	case k.pushes() || d == 0:
		nack := client.NackOptions{Reason: protocol.NackRetryLater, Delay: d}
		// From a push consumer, 0 stands for the group's schedule. The Node.js client sends nothing else.
		if !k.pushes() {
			nack.Reason = protocol.NackRetryNow
		}
		err = settle(k, handle, func(m *client.Message) error { return m.NackSync(ctx, nack) })
	case !k.receipts.Extend(handle, d):
		err = errStaleReceipt
	}
	// Clients replace their handle with this one even after a refusal.
	return &pb.ChangeInvisibleDurationResponse{Status: statusOf(err), ReceiptHandle: handle}, nil
}

func (r *receiver) forwardToDeadLetters(ctx context.Context, c *call,
	in *pb.ForwardMessageToDeadLetterQueueRequest,
) (*pb.ForwardMessageToDeadLetterQueueResponse, error) {
	sub, err := permitted(c.caller, "RocketMQ ForwardMessageToDeadLetterQueue", in.Topic, in.Group)
	if err != nil {
		return nil, err
	}
	err = settle(r.holder(c.caller, sub, in.ReceiptHandle), in.ReceiptHandle, func(m *client.Message) error {
		return m.NackSync(ctx, client.NackOptions{Reason: protocol.NackReject})
	})
	if errors.Is(err, errStaleReceipt) {
		err = nil // the Java client would repeat the call forever; the message is delivered again
	}
	return &pb.ForwardMessageToDeadLetterQueueResponse{Status: statusOK}, err
}
