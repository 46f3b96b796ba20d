package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// Features returns what the broker, or the leader of a cluster, offered when the Client connected to it.
func (c *Client) Features(ctx context.Context) (features protocol.Features, err error) {
	_, err = c.link.CallWithFeatures(ctx, func(offered protocol.Features) []byte {
		features = offered
		return link.LeaderCheckFrame
	})
	if err != nil && !errors.Is(err, ErrUnknownTopic) {
		return 0, fmt.Errorf("look up the broker's features: %w", err)
	}
	return features, nil
}

// Finalize raises the broker or cluster to the newest feature level that it supports and returns that level. It cannot
// be undone: older binaries refuse the data afterwards. Calling it again is harmless.
//
// Every node must be running and upgraded; otherwise the error matches ErrFeatureNotEnabled.
func (c *Client) Finalize(ctx context.Context) (level uint16, err error) {
	request := protocol.Declare{Flags: protocol.DeclareFlagFinalize}
	payload, err := c.link.Call(ctx, request.AppendFrame(nil))
	var result protocol.FinalizeResult
	if err == nil {
		err = result.Decode(payload)
	}
	if err != nil {
		return 0, fmt.Errorf("finalize: %w", err)
	}
	return result.Level, nil
}

// CheckFinalize runs the checks of Finalize and changes nothing. It returns the feature level in effect, and the one
// that Finalize would return.
func (c *Client) CheckFinalize(ctx context.Context) (level, target uint16, err error) {
	request := protocol.Declare{Flags: protocol.DeclareFlagFinalize | protocol.DeclareFlagDryRun}
	payload, err := c.link.Call(ctx, request.AppendFrame(nil))
	var result protocol.FinalizePreview
	if err == nil {
		err = result.Decode(payload)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("finalize: %w", err)
	}
	return result.Level, result.Target, nil
}
