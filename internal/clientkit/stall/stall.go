// Package stall asks the client port why consumer groups are not moving, with the rights of the client's user.
package stall

import (
	"context"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// timeout bounds each lookup. The results only add to a result that the caller already has.
const timeout = 3 * time.Second

// In returns the stalls in one partition, by group. An empty group means all. The result is empty if the broker
// cannot tell.
func In(ctx context.Context, c *client.Client, topic, group string, partition int) map[string]*stat.Stall {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	q := protocol.Stats{Topic: topic, Group: group, Routes: true}
	home, err := spread.Ask(ctx, c, q)
	if err != nil {
		return nil
	}
	groups := home.Groups
	if len(home.Routes) > 0 {
		_, groups = spread.Collect(ctx, c, home, q, timeout).Merge()
	}
	stalls := map[string]*stat.Stall{}
	for i := range groups {
		stalls[groups[i].Group] = groups[i].StallIn(partition)
	}
	return stalls
}

// OfTrace returns, for each element of t.Groups, the stall that keeps the message from that group, or nil.
func OfTrace(ctx context.Context, c *client.Client, topic string, partition int, t *client.MessageTrace) []*stat.Stall {
	waits := func(g client.GroupTrace) bool {
		return g.State == protocol.TraceWaiting || (g.State == protocol.TraceRetrying && (g.At.IsZero() || g.Behind))
	}
	list := make([]*stat.Stall, len(t.Groups))
	if !slices.ContainsFunc(t.Groups, waits) {
		return list
	}
	only := ""
	if len(t.Groups) == 1 {
		only = t.Groups[0].Group
	}
	stalls := In(ctx, c, topic, only, partition)
	for i, g := range t.Groups {
		if waits(g) {
			list[i] = stalls[g.Group]
		}
	}
	return list
}

// Key returns a stuck key. It reads the message, so it returns nil to a user who may not consume the topic.
func Key(ctx context.Context, c *client.Client, topic string, s *stat.Stall) []byte {
	if s.Reason != stat.CauseStuckKey.Stall || s.Sequence == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := c.NewReader(ctx, topic, client.ReaderOptions{
		From: client.AtSequence(s.Sequence), Partitions: []uint16{uint16(s.Partition)}, StopAtEnd: true,
		GroupCopies: true,
	})
	if err != nil {
		return nil
	}
	defer r.Close()
	if m, err := r.Next(ctx); err == nil && m.Sequence == s.Sequence {
		return slices.Clone(m.Key)
	}
	return nil
}
