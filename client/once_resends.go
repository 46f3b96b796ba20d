package client

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/internal/clienthook"
)

// resendWindow is how long a resend is recognized. RocketMQ's clients give up after three attempts of 3 s each.
const resendWindow = time.Minute

// errResendsOfSpreadTopic avoids routing by id, which would fail where a Producer goes around a replica group that is
// down.
var errResendsOfSpreadTopic = errors.New("resends to a spread topic are not recognized")

func init() {
	clienthook.PublishUnlessResent = func(ctx context.Context, c any, topic string, records any) (any, error) {
		list := records.([]Record)
		call := onceCall{
			opts: OnceOptions{Window: resendWindow, FailFast: true}, dropsResends: true,
			records: list, results: make([]OnceResult, len(list)),
		}
		return call.results, call.run(ctx, c.(*Client), topic)
	}
}
