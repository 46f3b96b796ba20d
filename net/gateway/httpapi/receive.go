package httpapi

import (
	"cmp"
	"context"
	"errors"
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
	slots, user := &a.opts.Gate.Slots, callerOf(ctx).User()
	_, limit := slots.limits()
	if held, ok := slots.receives.Acquire(user, limit); !ok {
		return out, shareUsedUp(user, held, limit, "receives")
	}
	defer slots.receives.Release(user)
	var acks *gateway.Settling
	join := a.receivers.join
	if in.Body != nil && len(in.Body.Ack) > 0 {
		join = a.receivers.joinExisting
		acks = a.startSettling(ctx, &in.GroupPath, in.Body.Ack, gateway.Settlement{Action: protocol.SettleAck})
		if acks.Err != nil {
			return out, acks.Err
		}
	}
	s, err := a.receivers.get(ctx, &in.GroupPath, join)
	if err != nil {
		return out, err
	}
	defer s.Release(nil)
	w := s.Value
	r, reserved, err := w.Receive(ctx, gateway.Poll{
		Most: in.Max, MaxBytes: maxPageBytes, Wait: time.Duration(in.WaitMs) * time.Millisecond, Cost: responseCost,
		Isolate: func(all []*client.Message) []*client.Message { return a.isolateLastAttempt(ctx, &in.GroupPath, all) },
	})
	switch {
	case errors.Is(err, client.ErrClosed):
		return out, gateway.ErrStopping
	case err != nil:
		return out, err
	case len(r.Messages) == 0 && a.opts.CutOff != nil && a.opts.CutOff():
		return out, errCutOff // an empty response would keep the caller here while its messages wait on the other nodes
	}
	chargesOf(ctx).response = reserved
	out.Messages = make([]receivedMessage, len(r.Messages))
	for i, m := range r.Messages {
		content := msgjson.ContentOf(m.Key, m.Value, m.Properties())
		out.Messages[i] = receivedMessage{"", m.Partition, m.Sequence, m.Attempt, msgjson.Time(m.StoredAt()), m.Redriven, content}
	}
	// Before the wait, because the confirmation may be behind a delivery that needs this memory.
	client.Internal.RecycleContents(r.Messages)
	if acks != nil {
		out.Unconfirmed = awaitUnconfirmed(ctx, acks, in.Body.Ack)
		r.Timer.Blame(sendwait.Acknowledgements)
	}
	handles := w.Issue(r.Messages, time.Duration(in.LeaseMs)*time.Millisecond, "")
	if ctx.Err() != nil { // the caller left before it could see them
		gateway.Release(w.Take(handles...))
		return out, ctx.Err()
	}
	out.Messages = out.Messages[:len(handles)]
	for i, handle := range handles {
		out.Messages[i].Receipt = handle
	}
	chargesOf(ctx).onWritten = func() { w.RecordSendWait(r.Timer, callerOf(ctx).userAgent, "max", in.Max) }
	return out, nil
}

// isolateLastAttempt reduces messages to one, if it has failed before and is on its last attempt. A script that dies of
// one message fails its whole response, and must not take the others to the dead letters.
func (a *API) isolateLastAttempt(ctx context.Context, p *GroupPath, messages []*client.Message) []*client.Message {
	if len(messages) < 2 {
		return messages
	}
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
