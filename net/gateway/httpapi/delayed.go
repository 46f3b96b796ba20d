package httpapi

import (
	"context"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

type listDelayedInput struct {
	GroupPath
	Partition     int    `query:"partition" minimum:"-1" maximum:"65534" default:"-1" doc:"Only this one; -1 is all"`
	FromPartition uint16 `query:"from_partition" maximum:"65534" doc:"The partition to start in"`
	From          uint64 `query:"from" doc:"The sequence to start at"`
	Limit         int    `query:"limit" minimum:"1" maximum:"1000" default:"100"`

	Match      string `query:"match" maxLength:"255" doc:"Only the messages with exactly this id or key"`
	ValueBytes int    `query:"value_bytes" minimum:"1" maximum:"65536" default:"4096" doc:"Longer values are cut"`
}

type delayedPage struct {
	Delayed []msgjson.Delayed `json:"delayed" doc:"Ordered by partition and sequence"`

	NextPartition *uint16 `json:"next_partition,omitempty" doc:"The value of from_partition for the next page"`
	Next          uint64  `json:"next,omitempty" doc:"The value of from for the next page; absent after the last"`
}

func listDelayed(ctx context.Context, c *client.Client, in *listDelayedInput) (delayedPage, error) {
	opts := admin.DelayedOptions{
		FromPartition: in.FromPartition, From: in.From, Limit: in.Limit, Match: in.Match, ValueBytes: in.ValueBytes,
	}
	if in.Partition >= 0 {
		opts.OnePartition, opts.FromPartition = true, uint16(in.Partition)
	}
	page, err := admin.New(c).Delayed(ctx, in.Topic, in.Group, opts)
	out := delayedPage{Delayed: []msgjson.Delayed{}}
	for _, m := range page.Delayed {
		out.Delayed = append(out.Delayed, msgjson.DelayedOf(m))
	}
	if page.Next != nil {
		out.NextPartition, out.Next = &page.Next.FromPartition, page.Next.From
	}
	return out, err
}
