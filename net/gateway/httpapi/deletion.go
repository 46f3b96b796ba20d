package httpapi

import (
	"context"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/groupcheck"
	"github.com/mortarmq/mortarmq/internal/clientkit/preview"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
)

var deleted = Outcome{Result: "deleted"}

type deleteTopicInput struct {
	TopicPath
	DryRunQuery
}

func (a *API) deleteTopic(ctx context.Context, c *client.Client, in *deleteTopicInput) (Outcome, error) {
	if in.DryRun {
		e, err := c.PreviewDeleteTopic(ctx, in.Topic)
		return dryRunResult(describeRemoval(ctx, c, preview.TopicDeletion, in.Topic, &e, err))
	}
	if _, err := c.Lookup(ctx, in.Topic); err != nil {
		return Outcome{}, err
	}
	return deleted, c.DeleteTopic(ctx, in.Topic)
}

type deleteGroupInput struct {
	GroupPath
	DryRunQuery
	Force bool `query:"force" doc:"Delete the group even if it has members, which ends their subscriptions"`
}

func deleteGroup(ctx context.Context, c *client.Client, in *deleteGroupInput) (Outcome, error) {
	var inUse error
	if !in.Force {
		inUse = checkUnused(ctx, c, &in.GroupPath)
	}
	if in.DryRun {
		e, err := c.PreviewDeleteGroup(ctx, in.Topic, in.Group)
		if inUse != nil {
			e.Refusal = inUse.Error()
		}
		return dryRunResult(preview.GroupDeletion(in.Topic, &e), err)
	}
	if inUse != nil {
		return Outcome{}, inUse
	}
	existed, err := c.DeleteGroup(ctx, in.Topic, in.Group)
	if err == nil && !existed {
		err = noGroup(&in.GroupPath)
	}
	return deleted, err
}

// checkUnused fails if the group has members, apart from those of receive requests. These outlast their requests, and
// the API has no way to stop them.
func checkUnused(ctx context.Context, c *client.Client, p *GroupPath) error {
	g, err := groupcheck.Find(ctx, c, p.Topic, p.Group)
	if g == nil {
		return err
	}
	if err := spread.Incomplete(g.Unreachable); err != nil {
		return fmt.Errorf("cannot check whether group %q has members (force=true skips the check): %w", p.Group, err)
	}
	g.Members = slices.DeleteFunc(g.Members, func(m stat.Member) bool { return m.HTTP })
	return groupcheck.Unused(g, "force=true in the HTTP API")
}
