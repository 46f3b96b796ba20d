package rocketmq

import (
	"context"
	"errors"
	"strings"
	"sync"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/net/gateway"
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

// settle ends or extends a receipt of this node, or one that a node has issued before it stopped.
func (r *receiver) settle(
	ctx context.Context, who *caller, sub subscription, handle string, how gateway.Settlement,
) error {
	switch k := r.holder(who, sub, handle); {
	case k == nil:
	case how.Action == protocol.SettleExtend:
		if k.receipts.Extend(handle, how.Lease) {
			return nil
		}
	default:
		if m := k.receipts.Take(handle); m != nil {
			return endDelivery(ctx, m, how)
		}
	}
	receipt, err := gateway.ParseReceipt(gateway.Key{Token: who.LoginKey(), Topic: sub.topic, Group: sub.group}, handle)
	if err == nil {
		err = lookUp(ctx, r.lookups, who, func(c *client.Client) error { return receipt.Settle(ctx, c, how) })
	}
	if errors.Is(err, gateway.ErrUnknownReceipt) {
		return errStaleReceipt
	}
	return err
}

func endDelivery(ctx context.Context, m *client.Message, how gateway.Settlement) (err error) {
	if how.Action == protocol.SettleAck {
		err = m.AckSync(ctx)
	} else {
		err = m.NackSync(ctx, how.Nack)
	}
	switch {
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
		err := r.settle(ctx, c.caller, sub, e.ReceiptHandle, gateway.Settlement{Action: protocol.SettleAck})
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
	pushes := strings.HasPrefix(handle, pushPrefix)
	if pushes {
		limit = client.MaxNackDelay // d comes from the group's retry schedule
	}
	switch {
	case in.GetSuspend():
		err = refuse(pb.Code_UNSUPPORTED, "a message cannot be suspended without using up an attempt")
	case d < 0 || d > limit:
		err = illegalInvisibleTime(d, limit)
	case pushes || d == 0:
		nack := client.NackOptions{Reason: protocol.NackRetryLater, Delay: d}
		// From a push consumer, 0 stands for the group's schedule. The Node.js client sends nothing else.
		if !pushes {
			nack.Reason = protocol.NackRetryNow
		}
		err = r.settle(ctx, c.caller, sub, handle, gateway.Settlement{Action: protocol.SettleNack, Nack: nack})
	default:
		err = r.settle(ctx, c.caller, sub, handle, gateway.Settlement{Action: protocol.SettleExtend, Lease: d})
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
	reject := gateway.Settlement{Action: protocol.SettleNack, Nack: client.NackOptions{Reason: protocol.NackReject}}
	err = r.settle(ctx, c.caller, sub, in.ReceiptHandle, reject)
	if errors.Is(err, errStaleReceipt) {
		err = nil // the Java client would repeat the call forever; the message is delivered again
	}
	return &pb.ForwardMessageToDeadLetterQueueResponse{Status: statusOK}, err
}
