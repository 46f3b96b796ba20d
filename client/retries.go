package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// The refusals of a request to retry or dead-letter one message; see package client/admin.
const (
	// ErrMessageInFlight says that a consumer has the message.
	ErrMessageInFlight = protocol.CodeMessageInFlight
	// ErrMessageNotRetrying says that the message has not failed, is out of attempts or is finished.
	ErrMessageNotRetrying = protocol.CodeMessageNotRetrying
)

// Retries sends a RETRIES request to the leaders of a topic's partitions, and merges their results. It sets the
// request's topic and group. Applications use the typed calls of package client/admin instead.
//
// On a spread topic the result covers the replica groups that succeeded, and the error has a *ShareError for each of
// the others.
func (c *Client) Retries(
	ctx context.Context, topic, group string, m protocol.Retries,
) (r protocol.RetriesResult, err error) {
	if m.Action == protocol.RetriesRunning {
		return r, errors.New("client: use Running to list the messages in flight")
	}
	route, results, err := sendRetriesRequest(ctx, c, topic, group, m, sendRetriesLocally)
	return mergeRetries(route, results, int(m.Limit)), err
}

// retriesRequestFunc sends a RETRIES request to one replica group. The type of the result depends on the action.
type retriesRequestFunc[R any] func(ctx context.Context, c *Client, t Topic, m protocol.Retries) (R, error)

// sendRetriesRequest sends a RETRIES request with the function ask. For a spread topic it returns the route and one
// result for each share. For a plain topic it returns a nil route and one result.
func sendRetriesRequest[R any](
	ctx context.Context, c *Client, topic, group string, m protocol.Retries, ask retriesRequestFunc[R],
) (*Route, []R, error) {
	if err := validateGroup(topic, group); err != nil {
		return nil, nil, err
	}
	m.Group, m.Incarnation = []byte(group), protocol.UnknownIncarnation
	if err := new(protocol.Retries).Decode(m.AppendFrame(nil)[protocol.HeaderSize:]); err != nil {
		return nil, nil, err // the broker would close the connection
	}
	var t Topic
	route, err := c.runPlainOrGetRoute(ctx, topic, func(ctx context.Context) (err error) {
		t, err = c.lookUpLocal(ctx, topic)
		return err
	})
	switch {
	case err != nil:
		return nil, nil, err
	case route != nil:
		results, err := sendRetriesToPlacements(ctx, c, route, m, ask)
		return route, results, err
	}
	r, err := ask(ctx, c, t, m)
	if errors.Is(err, protocol.CodeUnknownPartition) {
		err = noSuchPartitionError(topic, m.Partition, int(t.Partitions))
	}
	return nil, []R{r}, err
}

// placementPartitionBase returns the global number of a share's first partition. route is nil for a plain topic.
func placementPartitionBase(route *Route, share int) uint16 {
	if route == nil {
		return 0
	}
	return uint16(route.FirstPartition(share))
}

func noSuchPartitionError(topic string, partition uint16, partitions int) error {
	return &Error{Code: protocol.CodeUnknownPartition, RequestOp: protocol.OpRetries,
		Message: fmt.Sprintf("topic %q has no partition %d: its partitions are 0 to %d", topic, partition, partitions-1)}
}

func sendRetriesLocally(
	ctx context.Context, c *Client, t Topic, m protocol.Retries,
) (r protocol.RetriesResult, err error) {
	m.TopicID = uint32(t.ID)
	result, err := c.link.Call(ctx, m.AppendFrame(nil))
	if err == nil {
		err = r.Decode(result)
	}
	return r, err
}

// sendRetriesToPlacements sends RETRIES on a spread topic. A share that does not have the group yet has no retries.
func sendRetriesToPlacements[R any](
	ctx context.Context, c *Client, route *Route, m protocol.Retries, ask retriesRequestFunc[R],
) ([]R, error) {
	home, local, inside := route.Locate(int(m.Partition))
	onePartition := !m.Has(protocol.RetriesAllPartitions)
	if onePartition && !inside {
		return nil, noSuchPartitionError(route.Topic, m.Partition, route.Partitions())
	}
	results, unknown := make([]R, len(route.Shares)), make([]error, len(route.Shares))
	err := c.EachShare(ctx, *route, func(ctx context.Context, i int, share *Client) error {
		request := m
		switch {
		case inside && i == home:
			request.Partition = local
		case onePartition:
			return nil
		case inside && i > home:
			request.Partition, request.Sequence = 0, 0
		default: // the list begins after this share, so the share only contributes its counts
			request.Partition = protocol.AnyPartition
		}
		t, err := share.lookUpLocal(ctx, route.Topic)
		if err == nil {
			results[i], err = ask(ctx, share, t, request)
		}
		if errors.Is(err, ErrUnknownGroup) && !onePartition {
			unknown[i], err = err, nil
		}
		return err
	})
	if !slices.Contains(unknown, nil) {
		err = unknown[0]
	}
	return results, err
}

// mergeRetries adds up the results of a route's shares, and numbers their partitions as the topic does.
func mergeRetries(route *Route, results []protocol.RetriesResult, limit int) (all protocol.RetriesResult) {
	for i, r := range results {
		all.Messages += r.Messages
		all.InFlight += r.InFlight
		all.Taken, all.More = all.Taken || r.Taken, all.More || r.More
		for _, w := range r.List {
			w.Partition += placementPartitionBase(route, i)
			all.List = append(all.List, w)
		}
	}
	if len(all.List) > limit {
		all.List, all.More = all.List[:limit], true
	}
	return all
}
