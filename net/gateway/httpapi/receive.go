package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
	"github.com/mortarmq/mortarmq/net/gateway"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// gatherTime is how long a receive waits for each further message once it has one.
	gatherTime = 10 * time.Millisecond
	// maxGatherTime bounds all those waits. The even flow of a queue with a rate limit would otherwise become bursts.
	maxGatherTime = 100 * time.Millisecond
)

var errCutOff = errors.New("this node cannot reach a leader: try another node")

type receiveInput struct {
	GroupPath
	Max     int `query:"max" minimum:"1" maximum:"100" default:"1" doc:"The most messages to return"`
	WaitMs  int `query:"wait_ms" minimum:"100" maximum:"30000" default:"2000" doc:"How long to wait for the first message"`
	LeaseMs int `query:"lease_ms" minimum:"100" maximum:"3600000" default:"30000" doc:"Time to acknowledge; after it the attempt has failed"`
}

type receivedMessage struct {
	Receipt   string `json:"receipt" doc:"For ack, nack or extend with the same token, on this node. With order per key or max_in_flight, on any node once this one has stopped"`
	Partition uint16 `json:"partition" doc:"Numbered from 0"`
	Sequence  uint64 `json:"sequence" doc:"The position in the partition, from 1"`
	Attempt   uint16 `json:"attempt" doc:"1 for the first delivery, and one more after each failure"`
	StoredAt  string `json:"stored_at" doc:"The broker's time of the publish, in RFC 3339"`
	Redriven  bool   `json:"redriven,omitempty" doc:"It was republished from a dead-letter topic"`
	msgjson.Content
}

type receiveResult struct {
	Messages []receivedMessage `json:"messages" doc:"Empty if none came within wait_ms"`
}

func (a *API) receive(ctx context.Context, in *receiveInput) (out receiveResult, err error) {
	if err := protocol.ValidateGroup([]byte(in.Group)); err != nil {
		return out, invalid("%v", err)
	}
	s, err := a.receivers.get(ctx, &in.GroupPath)
	if err != nil {
		return out, err
	}
	defer s.Release(nil)
	k, lease := s.Value.consumer, time.Duration(in.LeaseMs)*time.Millisecond
	until := time.Now().Add(time.Duration(in.WaitMs) * time.Millisecond)
	waiting, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	if err := s.Account.Ready(waiting); err != nil {
		return out, err
	}
	timer := a.opts.SendWaits.NewResponse()
	messages, err := gather(ctx, k, in.Max, time.Until(until), timer)
	if err != nil {
		gateway.Release(messages)
		return out, err
	}
	// An empty response would keep the caller polling here while its messages wait on the other nodes.
	if len(messages) == 0 && a.opts.CutOff != nil && a.opts.CutOff() {
		return out, errCutOff
	}
	if len(messages) > 1 {
		messages = a.isolateLastAttempt(ctx, &in.GroupPath, messages)
	}
	messages, chargesOf(ctx).response, err = s.Account.Admit(messages, responseCost)
	if err != nil {
		return out, err
	}
	out.Messages = []receivedMessage{}
	for _, m := range messages {
		content := msgjson.ContentOf(m.Key, m.Value, m.Properties()) // before Issue drops it
		handle := s.Value.receipts.Issue(m, lease, "")
		if handle == "" { // the receiver has ended meanwhile
			break
		}
		out.Messages = append(out.Messages, receivedMessage{
			handle, m.Partition, m.Sequence, m.Attempt, msgjson.Time(m.StoredAt()), m.Redriven, content,
		})
	}
	a.recordSendWait(ctx, timer, in.Max)
	return out, nil
}

// recordSendWait arranges for a receive's timer, which may be nil, to be recorded once the response is written.
func (a *API) recordSendWait(ctx context.Context, timer *sendwait.Response, most int) {
	if timer.IsEmpty() {
		return
	}
	who := callerOf(ctx)
	consumer := sendwait.Consumer{User: who.User(), Client: protocol.CleanClientName(who.userAgent)}
	if most > 1 {
		consumer.Setting = fmt.Sprintf("max=%d", most)
	}
	timer.Blame(sendwait.Batching)
	chargesOf(ctx).onWritten = func() {
		timer.Blame(sendwait.Connection)
		timer.Record(a.opts.SendWaits, consumer)
	}
}

// gather takes up to most messages. It waits for the first one, and gatherTime for each further one. With an error the
// messages are still the caller's to end.
func gather(
	ctx context.Context, k *client.Consumer, most int, wait time.Duration, timer *sendwait.Response,
) ([]*client.Message, error) {
	messages, n := make([]*client.Message, most), 0
	var firstAt time.Time
	for size := 0; n < most && size < maxPageBytes; wait = gatherTime {
		bounded, cancel := context.WithTimeout(ctx, wait)
		got, err := k.Receive(bounded, messages[n:])
		cancel()
		gateway.StartTimer(timer, k.Topic().Name, messages[n:n+got])
		for _, m := range messages[n : n+got] {
			size += sizeOf(m.Key, m.Value, m.Properties())
		}
		switch n += got; {
		case err == nil:
		case errors.Is(err, client.ErrClosed):
			return messages[:n], gateway.ErrStopping
		case errors.Is(err, context.DeadlineExceeded):
			return messages[:n], ctx.Err()
		default:
			return messages[:n], err
		}
		if firstAt.IsZero() {
			firstAt = time.Now()
		} else if time.Since(firstAt) >= maxGatherTime {
			break
		}
	}
	return messages[:n], ctx.Err()
}

// isolateLastAttempt reduces messages to one, if it has failed before and is on its last attempt. A script that dies of
// one message fails its whole response, and must not take the others to the dead letters.
func (a *API) isolateLastAttempt(ctx context.Context, p *GroupPath, messages []*client.Message) []*client.Message {
	last := slices.MaxFunc(messages, func(a, b *client.Message) int { return cmp.Compare(a.Attempt, b.Attempt) })
	if last.Attempt == 1 || int(last.Attempt) != a.maxAttempts(ctx, p) {
		return messages
	}
	return slices.DeleteFunc(messages, func(m *client.Message) bool {
		if m != last {
			_ = m.Release() // if the delivery has ended, the broker redelivers it anyway
		}
		return m != last
	})
}

// maxAttempts returns the group's setting, or 0 if it has none or this node does not know it.
func (a *API) maxAttempts(ctx context.Context, p *GroupPath) int {
	snap, err := a.snapshot(ctx, coord.Query{Groups: true, Topic: p.Topic, Group: p.Group})
	if err != nil {
		return 0
	}
	for _, g := range snap.Groups() {
		if g.State != "deleting" {
			return g.Settings.MaxAttempts
		}
	}
	return 0
}

type ackRequest struct {
	Receipts []string `json:"receipts" maxItems:"100" nullable:"false"`
}

type nackRequest struct {
	Receipts []string `json:"receipts" maxItems:"100" nullable:"false"`
	Error    string   `json:"error,omitempty" doc:"Why the messages failed. Its first KiB is shown by trace and stored with a dead letter"`
}

type ackInput struct {
	GroupPath
	Body ackRequest
}

type nackInput struct {
	GroupPath
	Then    string `query:"then" enum:"retry,retry-now,dead-letter" default:"retry" doc:"What happens to the messages next. retry follows the group's schedule"`
	DelayMs int    `query:"delay_ms" minimum:"0" maximum:"86400000" doc:"With retry: the time until the next attempt. 0 follows the group's schedule"`
	Body    nackRequest
}

type settled struct {
	Count int `json:"count" doc:"The receipts that were confirmed"`
}

func (a *API) ack(ctx context.Context, in *ackInput) (settled, error) {
	return a.settle(ctx, &in.GroupPath, in.Body.Receipts, gateway.Settlement{Action: protocol.SettleAck})
}

var nackReasons = map[string]protocol.NackReason{"retry": protocol.NackRetryLater, "retry-now": protocol.NackRetryNow, "dead-letter": protocol.NackReject}

func (a *API) nack(ctx context.Context, in *nackInput) (settled, error) {
	opts := client.NackOptions{
		Reason: nackReasons[in.Then], Delay: time.Duration(in.DelayMs) * time.Millisecond, Error: in.Body.Error,
	}
	if opts.Delay > 0 && opts.Reason != protocol.NackRetryLater {
		return settled{}, invalid("delay_ms goes with then=retry, but then is %s: omit one of them", in.Then)
	}
	return a.settle(ctx, &in.GroupPath, in.Body.Receipts, gateway.Settlement{Action: protocol.SettleNack, Nack: opts})
}
