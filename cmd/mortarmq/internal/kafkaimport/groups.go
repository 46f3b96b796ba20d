package kafkaimport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// position is a group's committed offset in a partition.
type position struct {
	offset   int64
	metadata string
}

type positions map[partition]position

// group is a consumer group that has positions.
type group struct {
	hasMembers bool
	positions  positions
}

// groups are consumer groups by name. A missing one has no positions.
type groups map[string]group

func (g groups) names() []string { return slices.Sorted(maps.Keys(g)) }

func (p positions) partitions() []partition {
	return slices.SortedFunc(maps.Keys(p), partition.compare)
}

// groups returns the positions that keep selects. With stable, it fails while a transaction has pending ones.
func (c *cluster) groups(ctx context.Context, stable bool, keep func(partition, int64) bool) (groups, error) {
	states, err := c.groupStates(ctx)
	if err != nil {
		return nil, err
	}
	all := groups{}
	for chunk := range slices.Chunk(slices.Sorted(maps.Keys(states)), maxResources) {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.RequireStable = stable
		for _, name := range chunk {
			asked := kmsg.NewOffsetFetchRequestGroup()
			asked.Group = name
			req.Groups = append(req.Groups, asked)
		}
		resp, err := req.RequestWith(ctx, c.client)
		if err != nil {
			return nil, c.failed("read the groups' positions", err)
		}
		for _, got := range resp.Groups {
			found, err := c.positionsIn(got, keep)
			if err != nil {
				return nil, err
			}
			if state := states[got.Group]; len(found) > 0 {
				all[got.Group] = group{!strings.EqualFold(state, "Empty") && !strings.EqualFold(state, "Dead"), found}
			}
		}
	}
	return all, nil
}

func (c *cluster) positionsIn(g kmsg.OffsetFetchResponseGroup, keep func(partition, int64) bool) (positions, error) {
	if g.ErrorCode == kerr.GroupIDNotFound.Code { // deleted since it was listed
		return nil, nil
	}
	found := positions{}
	for _, t := range g.Topics {
		for _, got := range t.Partitions {
			p := partition{t.Topic, got.Partition}
			if !keep(p, got.Offset) {
				continue
			}
			if err := c.check(got.ErrorCode, nil, "read the position of group %q in %v", g.Group, p); err != nil {
				return nil, err
			}
			at := position{offset: got.Offset}
			if got.Metadata != nil {
				at.metadata = *got.Metadata
			}
			if at.offset >= 0 {
				found[p] = at
			}
		}
	}
	return found, c.check(g.ErrorCode, nil, "read the positions of group %q", g.Group)
}

// checkCoordinators fails if some groups have no coordinator. ListGroups leaves those out without an error.
func (l *layout) checkCoordinators() error {
	t := l.topics["__consumer_offsets"]
	if t == nil {
		return nil
	}
	for _, p := range partitionsOf(t) {
		if l.leaderOf(p).node < 0 {
			return fmt.Errorf("%v has no leader", p)
		}
	}
	return nil
}

// groupStates lists all groups but share groups, which have no committed offsets.
func (c *cluster) groupStates(ctx context.Context) (map[string]string, error) {
	listed, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, c.client)
	if err == nil {
		err = kerr.ErrorForCode(listed.ErrorCode)
	}
	if err != nil {
		return nil, c.failed("list groups", err)
	}
	states, describe := map[string]string{}, kmsg.NewPtrDescribeGroupsRequest()
	for _, g := range listed.Groups {
		if strings.EqualFold(g.GroupType, "share") || g.ProtocolType == "share" {
			continue
		}
		states[g.Group] = g.GroupState
		if g.GroupState == "" { // before Kafka 2.6
			describe.Groups = append(describe.Groups, g.Group)
		}
	}
	if len(describe.Groups) == 0 {
		return states, nil
	}
	described, err := describe.RequestWith(ctx, c.client)
	if err != nil {
		return nil, c.failed("describe groups", err)
	}
	for _, g := range described.Groups {
		if err := c.check(g.ErrorCode, nil, "describe group %q", g.Group); err != nil {
			return nil, err
		}
		states[g.Group] = g.State
	}
	return states, nil
}

// commit stores positions without a leader epoch, because the two sides count their epochs separately.
func (c *cluster) commit(ctx context.Context, name string, set positions) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation = name, -1
	for _, p := range set.partitions() {
		if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].Topic != p.topic {
			req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: p.topic})
		}
		at := kmsg.NewOffsetCommitRequestTopicPartition()
		at.Partition, at.Offset, at.LeaderEpoch, at.Metadata = p.index, set[p].offset, -1, new(set[p].metadata)
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, at)
	}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return c.failed(fmt.Sprintf("store the positions of group %q", name), err)
	}
	for _, t := range resp.Topics {
		for _, got := range t.Partitions {
			err := c.check(got.ErrorCode, nil, "store the positions of group %q", name)
			if errors.Is(err, kerr.UnknownMemberID) {
				return fmt.Errorf("%w Stop the group's consumers in %s", err, c.name)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}

// copyPositions copies the positions that keep selects from Kafka, where they differ. It returns the refusals of
// single groups separately, so that these do not hold up the others.
func (m *move) copyPositions(ctx context.Context, keep func(partition, int64) bool) (refused []error, err error) {
	theirs, err := m.kafka.groups(ctx, false, keep)
	if err != nil {
		return nil, err
	}
	ours, err := m.mortar.groups(ctx, false, keep)
	if err != nil {
		return nil, err
	}
	for _, name := range theirs.names() {
		changed := theirs[name].positions
		maps.DeleteFunc(changed, func(p partition, at position) bool {
			here, ok := ours[name].positions[p]
			return ok && here == at
		})
		if len(changed) == 0 {
			continue
		}
		if err := m.mortar.commit(ctx, name, changed); isPermanent(err) {
			refused = append(refused, err)
		} else if err != nil {
			return refused, err
		}
	}
	return refused, nil
}

// among returns a filter for all positions in some partitions.
func among[V any](parts map[partition]V) func(partition, int64) bool {
	return func(p partition, _ int64) bool {
		_, ok := parts[p]
		return ok
	}
}
