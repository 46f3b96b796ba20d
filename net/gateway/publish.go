package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// retryPause is the time between attempts to store the rest of a request.
const retryPause = 100 * time.Millisecond

// ErrUnconfirmed is the outcome of a message that was sent, but neither confirmed nor refused in time.
var ErrUnconfirmed = fmt.Errorf("no leader confirmed the message, which may still be stored: %w",
	context.DeadlineExceeded)

// Outcome is what became of one record.
type Outcome struct {
	client.Result
	Err error
}

// Publish stores records in order, through a Producer with FailFast. While a quota or a full disk refuses them all, it
// retries until giveUp, which may be zero. Once some are stored it retries the others until ctx ends, because callers
// repeat whole requests.
func (m *Memory) Publish(ctx context.Context, p *client.Producer, user string, records []client.Record,
	giveUp time.Time,
) []Outcome {
	outcomes, todo := make([]Outcome, len(records)), make([]int, len(records))
	for i := range todo {
		todo[i] = i
	}
	for {
		m.send(ctx, p, user, records, todo, outcomes)
		todo = slices.DeleteFunc(todo, func(i int) bool { return outcomes[i].Err == nil })
		if !errors.Is(Failure(outcomes), client.ErrNotStored) ||
			(len(todo) == len(records) && time.Now().After(giveUp)) {
			return outcomes
		}
		select {
		case <-ctx.Done():
			return outcomes
		case <-time.After(retryPause):
		}
	}
}

// Failure returns an error of the outcomes, or nil. It is a client.ErrNotStored only if all the errors are.
func Failure(outcomes []Outcome) (failure error) {
	for _, o := range outcomes {
		if o.Err != nil && (failure == nil || errors.Is(failure, client.ErrNotStored) ||
			errors.Is(o.Err, ErrUnconfirmed)) {
			failure = o.Err
		}
	}
	return failure
}

// send makes one attempt at the records with the indexes todo. It sends none after a failure, which keeps their order.
// That has no race: the Producer sends nothing between a failure and the return of its callback, which cancels.
//
// The Producer's copies are charged for as long as it keeps them, which may be longer than the call.
func (m *Memory) send(ctx context.Context, p *client.Producer, user string, records []client.Record, todo []int,
	outcomes []Outcome,
) {
	type report struct {
		index int
		Outcome
	}
	reports := make(chan report, len(todo))
	sending, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	for _, i := range todo {
		bytes := Size(records[i].Key, records[i].Value, records[i].Properties)
		m.Requests.Add(user, bytes) // this request is admitted already; it holds back later ones
		done := func(r client.Result, err error) {
			switch {
			case errors.Is(err, context.Canceled) && sending.Err() != nil:
				err = context.Cause(sending)
			case errors.Is(err, client.ErrDeliveryTimeout), errors.Is(err, context.DeadlineExceeded):
				err = ErrUnconfirmed // without the last refusal, which says nothing about earlier attempts
			}
			if err != nil {
				stop(err)
			}
			m.Requests.Add(user, -bytes)
			reports <- report{i, Outcome{r, err}}
		}
		outcomes[i].Err = ErrUnconfirmed
		if err := p.SendFunc(sending, records[i], done); err != nil {
			done(client.Result{}, err)
		}
	}
	for range todo {
		select {
		case r := <-reports:
			outcomes[r.index] = r.Outcome
		case <-ctx.Done():
			return
		}
	}
}
