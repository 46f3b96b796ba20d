package client

import (
	"context"
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// ShareStats returns statistics of the Client's own replica group, as JSON in the form of the admin port's /stats. It
// is for tools, which call it on each ShareClient; applications use package client/admin.
func (c *Client) ShareStats(ctx context.Context, q protocol.Stats) ([]byte, error) {
	if max(len(q.Topic), len(q.Group), len(q.AfterTopic), len(q.AfterGroup)) > math.MaxUint8 {
		return nil, fmt.Errorf("statistics: a name is longer than %d bytes: %w", math.MaxUint8, ErrInvalidTopic)
	}
	result, err := c.link.Call(ctx, q.AppendFrame(nil))
	if err != nil {
		return nil, fmt.Errorf("statistics: %w", err)
	}
	return result, nil
}
