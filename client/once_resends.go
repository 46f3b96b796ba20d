package client

import (
	"context"
	"errors"
	"time"
)

// resendWindow is how long a resend is recognized. RocketMQ's clients give up after three attempts of 3 s each.
const resendWindow = time.Minute

// errResendsOfSpreadTopic avoids routing by id, which would fail where a Producer goes around a replica group that is
// down.
var errResendsOfSpreadTopic = errors.New("resends to a spread topic are not recognized")

func publishUnlessResent(ctx context.Context, c *Client, topic string, records []Record) ([]OnceResult, error) {
	call := onceCall{
		opts: OnceOptions{Window: resendWindow, FailFast: true}, dropsResends: true,
		records: records, results: make([]OnceResult, len(records)),
	}
	return call.results, call.run(ctx, c, topic)
}
