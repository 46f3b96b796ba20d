package httpapi

import (
	"context"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/internal/stat"
)

type runningMessage struct {
	msgjson.Running
	MemberStr string `json:"member_str,omitempty" doc:"member in decimal; the number may exceed 2^53"`
}

type runningPage struct {
	Running []runningMessage `json:"running" doc:"Ordered by partition and sequence"`
	Total   uint64           `json:"total" doc:"All messages that consumers have, on any page"`

	NextPartition *uint16 `json:"next_partition,omitempty" doc:"The value of from_partition for the next page"`
	Next          uint64  `json:"next,omitempty" doc:"Present while there are more: the value of from for the next page"`
}

func listRunning(ctx context.Context, c *client.Client, in *JobPaging) (runningPage, error) {
	page, err := admin.New(c).Running(ctx, in.Topic, in.Group, in.options())
	out := runningPage{Running: []runningMessage{}, Total: page.Total}
	for _, m := range page.Running {
		out.Running = append(out.Running, runningMessage{msgjson.RunningOf(m), stat.IDString(m.Member)})
	}
	if page.Next != nil {
		out.NextPartition, out.Next = &page.Next.FromPartition, page.Next.From
	}
	return out, err
}
