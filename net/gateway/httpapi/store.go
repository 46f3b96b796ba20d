package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/net/gateway"
	"github.com/mortarmq/mortarmq/protocol"
)

// lastAttemptTime is how long before its deadline a refused publish stops retrying, so that its outcome is known.
const lastAttemptTime = time.Second

// storeOptions are the parameters of a publish.
type storeOptions struct {
	Partition *uint16
	Murmur2   bool
	DedupMs   int
}

// route returns nil unless the request names a partition.
func (in storeOptions) route() func(key []byte, partitions uint16) uint16 {
	if in.Partition == nil {
		return nil
	}
	return func([]byte, uint16) uint16 { return *in.Partition }
}

type position struct {
	Partition uint16 `json:"partition"`
	Sequence  uint64 `json:"sequence"`
	Duplicate *bool  `json:"duplicate,omitempty"`
}

// store publishes the valid records of a request, and returns their positions.
func (a *API) store(ctx context.Context, topic string, records []client.Record, in storeOptions,
) (stored []position, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	c, err := a.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if in.DedupMs != 0 {
		return publishOnce(ctx, c, topic, in, records)
	}
	opts := client.ProducerOptions{FailFast: true, Route: in.route(), Murmur2: in.Murmur2 && in.Partition == nil}
	p, err := c.NewProducer(ctx, topic, opts)
	if err != nil {
		return nil, err
	}
	partition := in.Partition
	if n := p.Topic().Partitions; partition != nil && *partition >= n {
		return nil, fmt.Errorf("partition %d is outside 0..%d: %w", *partition, n-1, protocol.CodeUnknownPartition)
	}
	deadline, _ := ctx.Deadline()
	outcomes := chargesOf(ctx).memory.Publish(ctx, p, callerOf(ctx).User(), records, deadline.Add(-lastAttemptTime))
	if !slices.ContainsFunc(outcomes, func(o gateway.Outcome) bool { return !errors.Is(o.Err, client.ErrNotStored) }) {
		return nil, outcomes[0].Err
	}
	for i, o := range outcomes {
		const partly = "%d of %d messages are stored, and the rest may or may not be"
		if errors.Is(o.Err, client.ErrNotStored) { // its own status would say that nothing is stored
			return nil, problem(http.StatusGatewayTimeout, partly+": %v", i, len(records), o.Err)
		} else if o.Err != nil {
			return nil, fmt.Errorf(partly+": %w", i, len(records), o.Err)
		}
		stored = append(stored, position{Partition: o.Partition, Sequence: o.Sequence})
	}
	return stored, nil
}
