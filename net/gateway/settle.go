package gateway

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// ErrUnknownReceipt means that a handle stands for no delivery that the caller still holds.
var ErrUnknownReceipt = errors.New("the receipt is unknown, used or expired")

// Settlement is what a worker asks for a receipt. The zero value acknowledges it.
type Settlement struct {
	Action protocol.SettleAction
	Nack   client.NackOptions // for protocol.SettleNack
	NoWait bool               // for protocol.SettleNack: the result does not wait for the commit
	Lease  time.Duration      // for protocol.SettleExtend
}

// Settler settles one caller's receipts: those of this node, and those that a node has issued before it stopped.
type Settler struct {
	// Caller has the login, the topic and the group.
	Caller Key
	// Holder returns the caller's worker that may have issued a handle, or nil.
	Holder func(handle string) *Worker
	// Connect calls use with a deadline and a Client that has the caller's rights. Only detached receipts need it.
	Connect func(use func(context.Context, *client.Client) error) error
}

// Settling is the receipts of one call, on their way to the leader.
type Settling struct {
	// Err is why detached receipts could not be settled. They may still be valid.
	Err error

	results []error
	commits []client.AckBatch // one for each receipt, because a batch has only one result
}

// Start applies how to all valid receipts. Those of this node share a commit, for which it does not wait.
func (s Settler) Start(handles []string, how Settlement) Settling {
	out := Settling{results: make([]error, len(handles)), commits: make([]client.AckBatch, len(handles))}
	var detached []detachedReceipt
	for i, handle := range handles {
		if w := s.Holder(handle); w != nil {
			if found, err := w.settle(handle, how, &out.commits[i]); found {
				out.results[i] = err
				continue
			}
		}
		if request, ok := parseReceipt(s.Caller, handle); ok {
			detached = append(detached, detachedReceipt{request, &out.results[i]})
		} else {
			out.results[i] = ErrUnknownReceipt
		}
	}
	if len(detached) > 0 {
		out.Err = s.settleDetached(detached, how)
	}
	return out
}

// settle sends how for a receipt, unless w does not have it. commit gets what there is to wait for.
func (w *Worker) settle(handle string, how Settlement, commit *client.AckBatch) (found bool, err error) {
	if how.Action == protocol.SettleExtend {
		return w.Receipts.Extend(handle, how.Lease), nil
	}
	m := w.Receipts.Take(handle)
	switch {
	case m == nil:
	case how.Action == protocol.SettleAck:
		commit.Ack(m)
	case how.NoWait:
		err = m.NackWith(how.Nack)
	default:
		commit.Nack(m, how.Nack)
	}
	return m != nil, err
}

// Wait returns the result of each receipt, which is nil once it is committed.
func (s Settling) Wait(ctx context.Context) []error {
	for i, err := range s.results {
		if err == nil {
			err = s.commits[i].Wait(ctx)
		}
		s.results[i] = SettleResult(err)
	}
	return s.results
}

// SettleResult turns the result of an ACK or NACK into what its worker is told.
func SettleResult(err error) error {
	switch {
	case errors.Is(err, client.ErrDeliveryEnded), errors.Is(err, client.ErrUnknownDelivery):
		return ErrUnknownReceipt
	case errors.Is(err, protocol.CodeDLQUnavailable), errors.Is(err, protocol.CodeDLQPathOverflow):
		return nil // the failure is committed, and the dead letter is the broker's concern
	default:
		return err
	}
}
