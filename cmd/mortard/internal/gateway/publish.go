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

// Publish stores records in order, through a Producer with FailFast. If a quota or a full disk refuses them all, it
// returns at once. Once some are stored it retries the others until ctx ends, because callers repeat whole requests.
func Publish(ctx context.Context, p *client.Producer, user string, records []client.Record) []Outcome {
	outcomes, todo := make([]Outcome, len(records)), make([]int, len(records))
	for i := range todo {
		todo[i] = i
	}
	for {
		send(ctx, p, user, records, todo, outcomes)
		todo = slices.DeleteFunc(todo, func(i int) bool { return outcomes[i].Err == nil })
		failed := func(i int) bool { return !errors.Is(outcomes[i].Err, client.ErrNotStored) }
		if slices.ContainsFunc(todo, failed) || len(todo) == 0 || len(todo) == len(records) {
			return outcomes
		}
		select {
		case <-ctx.Done():
			return outcomes
		case <-time.After(retryPause):
		}
	}
}

// send makes one attempt at the records with the indexes todo. It sends none after a failure, which keeps their order.
// The Producer's copies are charged for as long as it keeps them, which may be longer than the call.
func send(ctx context.Context, p *client.Producer, user string, records []client.Record, todo []int,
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
		Memory.Requests.Add(user, bytes) // this request is admitted already; it holds back later ones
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
			Memory.Requests.Add(user, -bytes)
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
