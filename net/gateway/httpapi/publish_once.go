package httpapi

import (
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// publishOnce serves a publish with dedup_ms. It leaves retries to the caller, for whom they are safe.
func publishOnce(ctx context.Context, c *client.Client, topic string, in storeOptions, records []client.Record,
) ([]position, error) {
	opts := client.OnceOptions{
		Window: time.Duration(in.DedupMs) * time.Millisecond, Route: in.route(), Murmur2: in.Murmur2, FailFast: true,
	}
	for i, r := range records {
		if err := opts.Validate(r); err != nil {
			return nil, fmt.Errorf("message %d: %w", i+1, err)
		}
	}
	results, err := c.PublishOnceBatch(ctx, topic, records, opts)
	var stored []position
	for _, r := range results {
		if r.Err == nil {
			stored = append(stored, position{r.Partition, r.Sequence, new(r.Duplicate)})
		}
	}
	if err != nil && len(stored) > 0 {
		err = fmt.Errorf("%d of %d messages are stored; repeat the request within dedup_ms for the rest: %w",
			len(stored), len(records), err)
	}
	return stored, err
}
