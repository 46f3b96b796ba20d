package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/net/gateway"
)

// lastAttemptTime is how long before its deadline a refused publish stops retrying, so that its outcome is known.
const lastAttemptTime = time.Second

type position struct {
	Partition uint16 `json:"partition"`
	Sequence  uint64 `json:"sequence"`
	Duplicate *bool  `json:"duplicate,omitempty"`
}

// newProducerGateway returns the gateway of the API's producers. It has room for one for each request in progress.
func newProducerGateway(opts *Options) *gateway.Gateway {
	requests := maxRequests
	if opts.Gate != nil {
		requests, _ = opts.Gate.Slots.limits()
	}
	return newGateway(opts.Dial, opts.Memory, 2*requests, "producers")
}

// store publishes the valid records of a request, which refer to its body, and returns their positions.
func (a *API) store(ctx context.Context, in *PublishTarget, partition *uint16, records []client.Record,
) ([]position, error) {
	if err := needToken(ctx); err != nil {
		return nil, err
	}
	deadline := time.Now().Add(requestTimeout)
	opts := gateway.PublishOptions{
		Partition: partition, Murmur2: in.Murmur2, GiveUp: deadline.Add(-lastAttemptTime),
		DedupWindow: time.Duration(in.DedupMs) * time.Millisecond,
	}
	for i := 0; i < len(records) && in.DedupMs != 0; i++ {
		if err := (client.OnceOptions{Window: opts.DedupWindow}).Validate(records[i]); err != nil {
			return nil, fmt.Errorf("message %d: %w", i+1, err)
		}
	}
	who := callerOf(ctx)
	// Each host has its own producer, because the audit log names the address of a producer's first caller.
	host, _, _ := net.SplitHostPort(who.remote)
	key := gateway.Key{Token: who.LoginKey(), Topic: in.Topic, ClientID: host}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	outcomes, err := a.publisher.Publish(ctx, who.identity(), key, records, opts)
	if err != nil {
		return nil, err
	}
	if gateway.Failure(outcomes) == nil {
		chargesOf(ctx).body.recycle()
	}
	if in.DedupMs != 0 {
		return positionsOnce(outcomes)
	}
	return positions(outcomes)
}

func positions(outcomes []gateway.Outcome) ([]position, error) {
	if !slices.ContainsFunc(outcomes, func(o gateway.Outcome) bool { return !errors.Is(o.Err, client.ErrNotStored) }) {
		return nil, outcomes[0].Err
	}
	stored := make([]position, len(outcomes))
	for i, o := range outcomes {
		const partly = "%d of %d messages are stored, and the rest may or may not be"
		if errors.Is(o.Err, client.ErrNotStored) { // its own status would say that nothing is stored
			return nil, problem(http.StatusGatewayTimeout, partly+": %v", i, len(outcomes), o.Err)
		} else if o.Err != nil {
			return nil, fmt.Errorf(partly+": %w", i, len(outcomes), o.Err)
		}
		stored[i] = position{Partition: o.Partition, Sequence: o.Sequence}
	}
	return stored, nil
}

// positionsOnce is positions for a publish with dedup_ms, which is safe to repeat.
func positionsOnce(outcomes []gateway.Outcome) (stored []position, err error) {
	for _, o := range outcomes {
		if err = cmp.Or(err, o.Err); o.Err == nil {
			stored = append(stored, position{o.Partition, o.Sequence, new(o.Deduplicated)})
		}
	}
	if err != nil && len(stored) > 0 {
		err = fmt.Errorf("%d of %d messages are stored; repeat the request within dedup_ms for the rest: %w",
			len(stored), len(outcomes), err)
	}
	return stored, err
}
