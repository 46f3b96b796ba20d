package client

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// ShareStats returns the statistics of the shares and dead-letter topics in the Client's own replica group, as JSON in the form of the admin
// port's /stats. It is for tools, which call it on each ShareClient. The error is ErrBrokerTooOld if the broker has no spread topics.
func (c *Client) ShareStats(ctx context.Context, q protocol.Stats) ([]byte, error) {
	if max(len(q.Topic), len(q.Group)) > math.MaxUint8 {
		return nil, fmt.Errorf("statistics: a name is longer than %d bytes: %w", math.MaxUint8, ErrInvalidTopic)
	}
	result, err := c.link.Call(ctx, q.AppendFrame(nil))
	if errors.Is(err, protocol.CodeUnknownOp) {
		err = ErrBrokerTooOld
	}
	if err != nil {
		return nil, fmt.Errorf("statistics: %w", err)
	}
	return result, nil
}
