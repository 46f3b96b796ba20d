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

var errCutOff = errors.New("this node cannot reach a leader: try another node")

type receiveInput struct {
	GroupPath
	Max     int `query:"max" minimum:"1" maximum:"100" default:"1" doc:"The most messages to return"`
	WaitMs  int `query:"wait_ms" minimum:"100" maximum:"30000" default:"2000" doc:"How long to wait for the first message"`
	LeaseMs int `query:"lease_ms" minimum:"100" maximum:"3600000" default:"30000" doc:"Time to acknowledge; after it the attempt has failed"`
	Body    *receiveRequest
}

type receiveRequest struct {
	Ack []string `json:"ack,omitempty" maxItems:"100" nullable:"false"`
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
	Messages    []receivedMessage `json:"messages" doc:"Empty if none came within wait_ms"`
	Unconfirmed []string          `json:"unconfirmed,omitempty"`
}

// receive sends the acknowledgements of the request, and polls while they are being committed.
func (a *API) receive(ctx context.Context, in *receiveInput) (out receiveResult, err error) {
	if err := protocol.ValidateGroup([]byte(in.Group)); err != nil {
		return out, invalid("%v", err)
	}
	var acks gateway.Settling
	acknowledges := in.Body != nil && len(in.Body.Ack) > 0
	if acknowledges {
		acks = a.startSettling(ctx, &in.GroupPath, in.Body.Ack, gateway.Settlement{Action: protocol.SettleAck})
		if acks.Err != nil {
			return out, acks.Err
		}
	}
	s, err := a.receivers.get(ctx, &in.GroupPath)
	if err != nil {
		return out, err
	}
	defer s.Release(nil)
	batch, err := poll(ctx, s, in)
	if err != nil {
		return out, err
	}
	messages, timer := batch.Messages, a.opts.SendWaits.NewResponse()
	batch.StartTimer(timer)
	if ctx.Err() != nil { // the caller left before it could see them
		gateway.Release(messages)
		return out, ctx.Err()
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
	lease := time.Duration(in.LeaseMs) * time.Millisecond
	firstLease := lease
	if acknowledges {
		firstLease += requestTimeout // until restartLeases
	}
	out.Messages = []receivedMessage{}
	for _, m := range messages {
		content := msgjson.ContentOf(m.Key, m.Value, m.Properties()) // before Issue drops it
		handle := s.Value.Receipts.Issue(m, firstLease, "")
		if handle == "" { // the receiver has ended meanwhile
			break
		}
		out.Messages = append(out.Messages, receivedMessage{
			handle, m.Partition, m.Sequence, m.Attempt, msgjson.Time(m.StoredAt()), m.Redriven, content,
		})
	}
	if acknowledges {
		// Not before Issue has freed the messages: the confirmation may be behind a delivery that waits for their memory.
		out.Unconfirmed = awaitUnconfirmed(ctx, acks, in.Body.Ack)
		timer.Blame(sendwait.Acknowledgements)
		if err := restartLeases(ctx, s.Value, out.Messages, lease); err != nil {
			return out, err
		}
	}
	a.recordSendWait(ctx, timer, in.Max)
	return out, nil
}

// restartLeases gives messages their whole lease after a wait. If the caller has left meanwhile, it releases them.
func restartLeases(ctx context.Context, w *gateway.Worker, messages []receivedMessage, lease time.Duration) error {
	err := ctx.Err()
	for _, m := range messages {
		if err == nil {
			w.Receipts.Extend(m.Receipt, lease)
		} else {
			gateway.Release([]*client.Message{w.Receipts.Take(m.Receipt)})
		}
	}
	return err
}

// poll waits for messages for up to wait_ms.
func poll(ctx context.Context, s *gateway.Session[*gateway.Worker], in *receiveInput) (gateway.Batch, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(in.WaitMs)*time.Millisecond)
	defer cancel()
	if err := s.Account.Ready(ctx); err != nil {
		return gateway.Batch{}, err
	}
	batch, err := gateway.Gather(ctx, s.Value.Consumer, make([]*client.Message, in.Max), maxPageBytes)
	if errors.Is(err, client.ErrClosed) {
		err = gateway.ErrStopping
	}
	return batch, err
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
	chargesOf(ctx).onWritten = func() {
		timer.Blame(sendwait.Connection)
		timer.Record(a.opts.SendWaits, consumer)
	}
}

// isolateLastAttempt reduces messages to one, if it has failed before and is on its last attempt. A script that dies of
// one message fails its whole response, and must not take the others to the dead letters.
func (a *API) isolateLastAttempt(ctx context.Context, p *GroupPath, messages []*client.Message) []*client.Message {
	last := slices.MaxFunc(messages, func(a, b *client.Message) int { return cmp.Compare(a.Attempt, b.Attempt) })
	if last.Attempt == 1 || int(last.Attempt) != a.maxAttempts(ctx, p) {
		return messages
	}
	gateway.Release(slices.DeleteFunc(messages, func(m *client.Message) bool { return m == last }))
	return []*client.Message{last}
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
