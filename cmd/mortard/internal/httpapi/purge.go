package httpapi

import (
	"context"

	"github.com/mortarmq/mortarmq/client"
)

type purgeRequest struct {
	Before *uint64 `json:"before,omitempty" doc:"The sequence of the first message to keep. Default: keep none"`
	DryRun bool    `json:"dry_run,omitempty" doc:"Count the messages without removing them"`
}

type purgeInput struct {
	TopicPath
	Partition uint16 `path:"partition" maximum:"65534" doc:"The partition's number, from 0"`
	Body      purgeRequest
}

type purgeResult struct {
	Messages uint64 `json:"messages" doc:"How many messages were removed, or would be in a dry run"`
	Start    uint64 `json:"start" doc:"The sequence at which the partition begins afterwards"`
}

func purgePartition(ctx context.Context, c *client.Client, in *purgeInput) (purgeResult, error) {
	before := map[uint16]uint64{in.Partition: client.PurgeAll}
	if in.Body.Before != nil {
		before[in.Partition] = *in.Body.Before
	}
	r, err := c.PurgeBefore(ctx, in.Topic, before, client.PurgeOptions{DryRun: in.Body.DryRun})
	return purgeResult{r.Messages, r.Starts[in.Partition]}, err
}
