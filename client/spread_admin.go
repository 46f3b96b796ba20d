package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/protocol"
)

// declareSpread carries out a DECLARE on a spread topic. A change is made in the first share, and is then copied to the
// other shares. If the topic has no definition, the change is sent to every share.
func (c *Client) declareSpread(ctx context.Context, r *Route, what string, m *protocol.Declare) (Topic, error) {
	t, deletes := topicOfRoute(r), m.Flags&protocol.DeclareFlagDelete != 0
	switch {
	case m.Flags&(protocol.DeclareFlagGroup|protocol.DeclareFlagUpdate) != 0:
	case deletes:
		return Topic{}, fmt.Errorf("%s %q: %w", what, r.Topic, &Error{Code: protocol.CodeSpreadTopic,
			Message: "the topic is spread over replica groups; delete it with mortarctl"})
	case m.Partitions != 0 && !everHadPartitionCount(r, m.Partitions):
		return Topic{}, fmt.Errorf("%s %q: %w", what, r.Topic, &Error{Code: protocol.CodeTopicExistsMismatch,
			Message: fmt.Sprintf("the spread topic was created with %d partitions and has %d, not %d", r.KeyPartitions, t.Partitions, m.Partitions)})
	case len(m.Settings) > 0:
		return t, c.compareSettings(ctx, r, what, *m)
	default:
		return t, nil
	}
	absent := make([]bool, len(r.Shares))
	send := func(ctx context.Context, i int, share *Client) error {
		local, err := share.declareLocal(ctx, what, m)
		absent[i] = local.Created
		return err
	}
	part := c.partChangedBy(r, m)
	defined, groupExists, err := part.lookUpExistence(ctx)
	switch {
	case err != nil:
		return t, fmt.Errorf("%s %q: %w", what, r.Topic, err)
	case defined:
		err = part.declare(ctx, m, groupExists, send)
		absent = absent[:1]
	case m.Flags&protocol.DeclareFlagGroup != 0:
		err = c.declareSpreadGroup(ctx, r, m, send)
	default:
		err = c.EachShare(ctx, *r, send)
	}
	t.Created = slices.Contains(absent, true)
	if deletes {
		t.Created = !slices.Contains(absent, false)
	}
	return t, err
}

// compareSettings checks that the topic's settings match those in m. It needs a response from only one share, so that
// an application can start while a replica group is down.
func (c *Client) compareSettings(ctx context.Context, r *Route, what string, m protocol.Declare) error {
	m.Partitions = 0
	mismatch, err := firstResponse(ctx, c.ensurePlacementClients(r),
		func(ctx context.Context, share *Client) (mismatch, err error) {
			if _, err = share.declareLocal(ctx, what, &m); errors.Is(err, ErrTopicExistsMismatch) || errors.Is(err, ErrInvalidTopic) {
				return err, nil
			}
			return nil, err
		})
	return cmp.Or(mismatch, err)
}

// everHadPartitionCount reports whether the topic has or once had n partitions. An application that declares its topic
// must keep working after growth.
func everHadPartitionCount(r *Route, n uint16) bool {
	_, local, inside := r.Locate(int(n))
	return int(n) == r.Partitions() || (n >= r.KeyPartitions && inside && local == 0)
}

// resetSpread is ResetGroup on a spread topic.
func (c *Client) resetSpread(ctx context.Context, r *Route, group string, target ResetTarget, opts ResetOptions) ([]ResetReport, error) {
	only := -1
	if opts.OnePartition {
		share, local, ok := r.Locate(int(opts.Partition))
		if !ok {
			return nil, fmt.Errorf("reset group %q of topic %q: %w", group, r.Topic, &Error{Code: protocol.CodeUnknownPartition,
				Message: fmt.Sprintf("partition %d is outside 0..%d", opts.Partition, r.Partitions()-1)})
		}
		only, opts.Partition = share, local
	}
	moves := make([][]ResetReport, len(r.Shares))
	err := c.EachShare(ctx, *r, func(ctx context.Context, i int, share *Client) (err error) {
		if only >= 0 && only != i {
			return nil
		}
		_, err = c.definitionPart(r, protocol.DefinitionNewGroup, group).ensureGroup(ctx, share, nil)
		if errors.Is(err, definition.ErrIndependent) {
			err = c.inheritGroup(ctx, r, i, share, group)
		}
		if err == nil {
			moves[i], err = share.ResetGroupReport(ctx, r.Topic, group, target, opts)
		}
		first := uint16(r.FirstPartition(i))
		for j := range moves[i] {
			moves[i][j].Partition += first
		}
		return err
	})
	return slices.Concat(moves...), err
}

// purgeSpread is PurgeTopic on a spread topic.
func (c *Client) purgeSpread(ctx context.Context, r *Route, opts PurgeOptions) (total PurgeResult, err error) {
	results := make([]PurgeResult, len(r.Shares))
	err = c.EachShare(ctx, *r, func(ctx context.Context, i int, share *Client) (err error) {
		results[i], err = share.PurgeTopic(ctx, r.Topic, opts)
		return err
	})
	for _, result := range results {
		total.Messages += result.Messages
	}
	return total, err
}
