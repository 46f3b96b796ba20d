package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// TopicIncarnation returns a number that, together with Topic.ID, identifies a topic even after ids have been reused. It is 0 for the first
// topic with an id. A message in a dead-letter topic has its source topic's incarnation as its ProducerSeq.
func (c *Client) TopicIncarnation(ctx context.Context, name string) (uint64, error) {
	if err := protocol.ValidateLookup([]byte(name)); err != nil {
		return 0, fmt.Errorf("look up: %w", err)
	}
	request := protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagIncarnation}
	payload, err := c.call(ctx, protocol.OpDeclare, request.AppendFrame(nil))
	if errors.Is(err, protocol.CodeMalformedPayload) { // the first release does not know the flag, and never reuses an id
		_, err = c.Lookup(ctx, name)
		return 0, err
	}
	var result protocol.IncarnationResult
	if err == nil {
		err = result.Decode(payload)
	}
	if err != nil {
		return 0, fmt.Errorf("look up %q: %w", name, err)
	}
	return result.Incarnation, nil
}
