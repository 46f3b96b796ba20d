package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// retryPause is the time between attempts to store the rest of a request.
	retryPause = 100 * time.Millisecond
	// deliveryTimeout is how long a producer keeps trying for calls that have given up.
	deliveryTimeout = 30 * time.Second
)

var errStaleProducer = errors.New("the topic has changed: retry")

// producer is a client.Producer that the calls of one login share.
type producer struct {
	*client.Producer
	client *client.Client
	memory *Memory
	user   string

	openedAt time.Time
	opened   client.Topic // as it was then
	count    *CountCheck
	// abandonedBytes is positive while the Producer keeps records of calls that have ended. It rises when a call stops
	// waiting for a record, and falls when the Producer lets go of one.
	abandonedBytes atomic.Int64
}

func openProducer(ctx context.Context, s *Session[*producer]) (_ *producer, err error) {
	p := &producer{client: s.Client, memory: s.Account.memory, user: s.Account.user, openedAt: time.Now()}
	p.count = NewCountCheck(p.checkTopic)
	opts := client.ProducerOptions{DeliveryTimeout: deliveryTimeout, FailFast: true}
	p.Producer, err = s.Client.NewProducer(ctx, s.Key.Topic, opts)
	if err == nil {
		p.opened = p.Topic()
	}
	return p, err
}

// checkTopic returns errStaleProducer if the topic has grown or was recreated.
func (p *producer) checkTopic(ctx context.Context) error {
	now, err := p.client.Lookup(ctx, p.opened.Name)
	if err == nil && (now.ID != p.opened.ID || now.Partitions > p.opened.Partitions) {
		return errStaleProducer
	}
	return err
}

// checkCurrent returns errStaleProducer if a new producer would treat a call differently.
func (p *producer) checkCurrent(ctx context.Context, records []client.Record, o *PublishOptions, arrived time.Time,
) error {
	needsCount := slices.ContainsFunc(records, func(r client.Record) bool { return len(r.Key) > 0 })
	if o.Partition != nil {
		needsCount = *o.Partition >= p.Topic().Partitions
	} else if isSpread := p.opened.ID == 0; isSpread && o.DedupWindow == 0 {
		needsCount = false // its keys never move
	}
	switch {
	case !p.openedAt.Before(arrived):
		return nil
	case client.Internal.HasEnded(p.Producer):
		return errStaleProducer
	case needsCount:
		return p.count.Run(ctx, o.ClientID, arrived)
	}
	return nil
}

func (p *producer) publish(ctx context.Context, records []client.Record, o *PublishOptions, arrived time.Time,
) ([]Outcome, error) {
	if err := p.checkCurrent(ctx, records, o, arrived); err != nil {
		return nil, err
	}
	if n := p.Topic().Partitions; o.Partition != nil && *o.Partition >= n {
		return nil, fmt.Errorf("partition %d is outside 0..%d: %w", *o.Partition, n-1, protocol.CodeUnknownPartition)
	}
	if p.abandonedBytes.Load() > 0 && sizeOfRecords(records) <= SmallMessageBytes {
		// Small calls are admitted beyond their user's share, and no limit on calls bounds what they leave behind. Large
		// ones hold a part of that share already, so they would wait for each other here.
		if err := p.memory.Requests.wait(ctx, p.user, 0, false); err != nil {
			return nil, err
		}
	}
	switch {
	case o.DedupWindow != 0:
		return p.publishOnce(ctx, records, o)
	case o.DropResends:
		return p.publishUnlessResent(ctx, records, o), nil
	}
	return p.sendAll(ctx, records, o), nil
}

// sendAll retries records that a quota or a full disk refuses. Once some are stored it goes on until ctx ends, because
// callers repeat whole requests.
func (p *producer) sendAll(ctx context.Context, records []client.Record, o *PublishOptions) []Outcome {
	outcomes, todo := make([]Outcome, len(records)), make([]int, len(records))
	for i := range todo {
		todo[i] = i
	}
	for {
		p.send(ctx, records, o, todo, outcomes)
		todo = slices.DeleteFunc(todo, func(i int) bool { return outcomes[i].Err == nil })
		if !errors.Is(Failure(outcomes), client.ErrNotStored) ||
			(len(todo) == len(records) && time.Now().After(o.GiveUp)) || ctxtime.Sleep(ctx, retryPause) != nil {
			return outcomes
		}
	}
}

// route returns what replaces the Producer's choice of a partition for a key, or nil.
func (o *PublishOptions) route(key []byte) func(key []byte, partitions uint16) uint16 {
	if partition := o.Partition; partition != nil {
		return func([]byte, uint16) uint16 { return *partition }
	} else if o.Murmur2 && len(key) > 0 {
		return client.KeyHashMurmur2.Partition
	}
	return nil
}

// send makes one attempt at the records with the indexes todo. It sends none after a failure, which keeps their order.
// That has no race: the Producer sends nothing between a failure and the return of its callback, which cancels.
//
// The Producer's copies are charged for as long as it keeps them, which may be longer than the call.
func (p *producer) send(ctx context.Context, records []client.Record, o *PublishOptions, todo []int,
	outcomes []Outcome,
) {
	type report struct {
		index int
		Outcome
	}
	reports := make(chan report, len(todo))
	sending, stop := ctx, func(error) {}
	if len(todo) > 1 {
		sending, stop = context.WithCancelCause(ctx)
		defer stop(nil)
	}
	sentBytes := 0
	defer func() { p.abandonedBytes.Add(int64(sentBytes)) }()
	for _, i := range todo {
		bytes := sizeOfRecords(records[i : i+1])
		p.memory.Requests.Add(p.user, bytes) // this request is admitted already; it holds back later ones
		sentBytes += bytes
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
			p.memory.Requests.Add(p.user, -bytes)
			p.abandonedBytes.Add(int64(-bytes))
			reports <- report{i, Outcome{r, err}}
		}
		outcomes[i].Err = ErrUnconfirmed
		if err := client.Internal.SendRouted(sending, p.Producer, &records[i], o.route(records[i].Key), done); err != nil {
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

func sizeOfRecords(records []client.Record) (bytes int) {
	for i := range records {
		bytes += Size(records[i].Key, records[i].Value, records[i].Properties)
	}
	return bytes
}
