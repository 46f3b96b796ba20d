package client

import (
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// TopicSettings returns the settings of a topic in the Client's own replica group, as JSON for DeclareOptions or
// SetTopic. For a spread topic, call it on a ShareClient.
func (c *Client) TopicSettings(ctx context.Context, name string) ([]byte, error) {
	var payload []byte
	var result protocol.DescribeResult
	err := protocol.ValidateLookup([]byte(name))
	if err == nil {
		request := protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagLookup | protocol.DeclareFlagDescribe}
		payload, err = c.link.Call(ctx, request.AppendFrame(nil))
	}
	if err == nil {
		err = result.Decode(payload)
	}
	if err != nil {
		return nil, fmt.Errorf("settings of %q: %w", name, err)
	}
	return result.Settings, nil
}
