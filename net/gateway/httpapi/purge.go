package httpapi

import (
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/preview"
)

type purgeRequest struct {
	Before *uint64 `json:"before,omitempty" doc:"The sequence of the first message to keep. Required without all"`
	All    bool    `json:"all,omitempty" doc:"Keep no message, instead of before"`
	DryRun bool    `json:"dry_run,omitempty" doc:"Count the messages without removing them"`
}

type purgeInput struct {
	TopicPath
	Partition uint16 `path:"partition" maximum:"65534"`
	Body      purgeRequest
}

type purgeResult struct {
	Messages uint64 `json:"messages" doc:"How many messages were removed, or would be in a dry run"`
	Start    uint64 `json:"start" doc:"The sequence at which the partition begins afterwards"`
	Previewed
}

func (a *API) purgePartition(ctx context.Context, c *client.Client, in *purgeInput) (purgeResult, error) {
	before := map[uint16]uint64{in.Partition: client.PurgeAll}
	switch bound := in.Body.Before; {
	case in.Body.All == (bound != nil):
		return purgeResult{}, invalid(`give either before, the sequence of the first message to keep, or "all": true`)
	case bound != nil:
		before[in.Partition] = min(*bound, client.PurgeAll-1) // only all means everything
	}
	return a.purge(ctx, c, in.Topic, in.Partition, before, in.Body.DryRun)
}

type topicPurgeRequest struct {
	DryRun bool `json:"dry_run,omitempty" doc:"Count the messages without removing them"`
}

type topicPurgeResult struct {
	Messages uint64 `json:"messages" doc:"How many messages were removed, or would be in a dry run"`
	Previewed
}

func (a *API) purgeTopic(ctx context.Context, c *client.Client, in *topicInput[topicPurgeRequest]) (topicPurgeResult, error) {
	r, err := a.purge(ctx, c, in.Topic, 0, nil, in.Body.DryRun)
	return topicPurgeResult{r.Messages, r.Previewed}, err
}

// purge removes the messages below the bound of one partition, or all messages if before is nil.
func (a *API) purge(
	ctx context.Context, c *client.Client, topic string, partition uint16, before map[uint16]uint64, dryRun bool,
) (purgeResult, error) {
	if dryRun {
		// A leader of release 0.9.0 has only the dry run without an effect.
		if e, err := c.PreviewPurge(ctx, topic, before); !errors.Is(err, client.ErrFeatureNotEnabled) {
			effect, err := describeRemoval(ctx, c, preview.Purge, topic, &e, err)
			return purgeResult{e.Messages, e.Starts[partition], Previewed{effect}}, err
		}
	}
	opts := client.PurgeOptions{DryRun: dryRun}
	if before == nil {
		r, err := c.PurgeTopic(ctx, topic, opts)
		return purgeResult{Messages: r.Messages}, err
	}
	r, err := c.PurgeBefore(ctx, topic, before, opts)
	return purgeResult{Messages: r.Messages, Start: r.Starts[partition]}, err
}
