package client

import (
	"context"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// Running lists the messages that a group's consumers have now. It works like Retries, but sets the action to
// protocol.RetriesRunning. Applications use the typed call of package client/admin instead.
func (c *Client) Running(
	ctx context.Context, topic, group string, m protocol.Retries,
) (all protocol.RunningResult, err error) {
	m.Action = protocol.RetriesRunning
	route, results, err := sendRetriesRequest(ctx, c, topic, group, m, listRunningLocally)
	for i, r := range results {
		all.Messages += r.Messages
		all.More = all.More || r.More
		for _, running := range r.List {
			running.Partition += placementPartitionBase(route, i)
			all.List = append(all.List, running)
		}
	}
	if len(all.List) > int(m.Limit) {
		all.List, all.More = all.List[:m.Limit], true
	}
	return all, err
}

func listRunningLocally(
	ctx context.Context, c *Client, t Topic, m protocol.Retries,
) (r protocol.RunningResult, err error) {
	m.TopicID = uint32(t.ID)
	frame := func(*link.Conn) ([]byte, error) { return m.AppendFrame(nil), nil }
	result, err := c.link.CallPooled(ctx, link.Request{BuildFrame: frame})
	if err == nil {
		err = r.Decode(result)
	}
	return r, err
}
