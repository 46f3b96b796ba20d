package client

import (
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// PurgeOptions are the options of PurgeTopic.
type PurgeOptions struct {
	// DryRun counts the messages and removes nothing.
	DryRun bool
}

// PurgeResult is the result of PurgeTopic.
type PurgeResult struct {
	// Messages is how many messages were removed, or would be in a dry run.
	Messages uint64
}

// PurgeTopic permanently removes all committed messages of a topic, including delayed and unacknowledged ones. The
// topic keeps its settings, groups and sequence numbers. It needs the admin grant, and returns once the change is
// durable on a majority.
//
// Messages that consumers have already received are not recalled, but are never redelivered or dead-lettered. Messages
// published during the call may be removed too. If the request is repeated after a lost connection, the result counts
// only the last attempt.
//
// On a spread topic it returns the total of the replica groups that succeeded, and a *ShareError for each of the
// others.
func (c *Client) PurgeTopic(ctx context.Context, topic string, opts PurgeOptions) (PurgeResult, error) {
	var result PurgeResult
	r, err := c.runPlainOrGetRoute(ctx, topic, func(ctx context.Context) (err error) {
		result, err = c.purgeLocal(ctx, topic, opts)
		return err
	})
	if r != nil {
		return c.purgeSpread(ctx, r, opts)
	}
	return result, err
}

func (c *Client) purgeLocal(ctx context.Context, topic string, opts PurgeOptions) (PurgeResult, error) {
	request := protocol.Declare{Topic: []byte(topic), Flags: protocol.DeclareFlagPurge}
	if opts.DryRun {
		request.Flags |= protocol.DeclareFlagDryRun
	}
	var payload []byte
	err := protocol.ValidateDelete(request.Topic)
	if err == nil {
		payload, err = c.link.Call(ctx, request.AppendFrame(nil))
	}
	var result protocol.PurgeResult
	if err == nil {
		err = result.Decode(payload)
	}
	if err != nil {
		return PurgeResult{}, fmt.Errorf("purge topic %q: %w", topic, err)
	}
	return PurgeResult(result), nil
}
