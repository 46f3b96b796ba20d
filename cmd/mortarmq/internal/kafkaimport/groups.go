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

	"github.com/mortarmq/mortarmq/internal/importwire"
)

// position is a group's committed offset in a partition.
type position struct {
	offset   int64
	metadata string
}

type positions map[partition]position

// The types of group that need their own treatment.
const (
	shareGroup   = "share"
	streamsGroup = "streams"
)

// group is a consumer group or a share group. A share group's positions are its start offsets.
type group struct {
	// kind is the group's type in lower case. Brokers before Kafka 3.8 report none.
	kind       string
	hasMembers bool
	positions  positions
	// hasEpoch has the positions that were committed with a leader epoch.
	hasEpoch map[partition]bool
	// lags counts a share group's unfinished jobs, where the broker reports them.
	lags map[partition]int64
	// topics has all that the group reads, selected or not.
	topics map[string]bool
	// err says why the group cannot be read or moved. It is permanent.
	err error
}

func (g group) isShare() bool { return g.kind == shareGroup }

// groupFilter holds --exclude-group and --skip-share-groups.
type groupFilter struct {
	names  []string
	shares bool
}

// groupQuery says which positions to read.
type groupQuery struct {
	keep func(partition) bool
	// shares includes share groups.
	shares bool
	// stable fails while a transaction has pending positions.
	stable bool
}

// groups are groups by name. A missing one has no positions.
type groups map[string]group

func (g groups) names() []string { return slices.Sorted(maps.Keys(g)) }

func (p positions) partitions() []partition {
	return slices.SortedFunc(maps.Keys(p), partition.compare)
}

// groups returns the groups that read the selected partitions, and those that cannot be read.
func (c *cluster) groups(ctx context.Context, q groupQuery) (groups, error) {
	all, err := c.listGroups(ctx)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(all, func(name string, g group) bool {
		return slices.Contains(c.ignored.names, name) || (g.isShare() && (c.ignored.shares || !q.shares))
	})
	if err := c.readPositions(ctx, all, q); err != nil {
		return nil, err
	}
	maps.DeleteFunc(all, func(_ string, g group) bool {
		for name := range g.topics {
			if g.isShare() && q.keep(partition{topic: name}) { // it may have no start offset yet
				return false
			}
		}
		return len(g.positions) == 0 && g.err == nil
	})
	return all, nil
}

// readPositions completes groups of which only the kind is known. They need not exist.
func (c *cluster) readPositions(ctx context.Context, all groups, q groupQuery) error {
	var consumers []string
	for _, name := range all.names() {
		g := all[name]
		g.positions, g.hasEpoch, g.topics = positions{}, map[partition]bool{}, map[string]bool{}
		g.lags = map[partition]int64{}
		all[name] = g
		if !g.isShare() {
			consumers = append(consumers, name)
		} else if err := all.absorb(name, c.readStartOffsets(ctx, name, g, q)); err != nil {
			return err
		}
	}
	for chunk := range slices.Chunk(consumers, maxResources) {
		err := c.readCommits(ctx, all, chunk, q)
		if err == nil {
			continue
		}
		if !isPermanent(err) {
			return err
		}
		// One group's error can fail the whole request.
		for _, name := range chunk {
			if err := all.absorb(name, c.readCommits(ctx, all, []string{name}, q)); err != nil {
				return err
			}
		}
	}
	return nil
}

// absorb records a permanent error as that of one group. It returns any other error.
func (g groups) absorb(name string, err error) error {
	if !isPermanent(err) {
		return err
	}
	failed := g[name]
	if !errors.Is(err, kerr.GroupIDNotFound) { // otherwise it simply has no positions
		failed.err = fmt.Errorf("group %q: %w", name, err)
	}
	g[name] = failed
	return nil
}

func (c *cluster) readCommits(ctx context.Context, all groups, names []string, q groupQuery) error {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = q.stable
	for _, name := range names {
		asked := kmsg.NewOffsetFetchRequestGroup()
		asked.Group = name
		req.Groups = append(req.Groups, asked)
	}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return c.failed("read positions", err)
	}
	for _, got := range resp.Groups {
		if g, asked := all[got.Group]; asked {
			if err := all.absorb(got.Group, c.addCommits(g, got, q)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *cluster) addCommits(g group, resp kmsg.OffsetFetchResponseGroup, q groupQuery) error {
	for _, t := range resp.Topics {
		g.topics[t.Topic] = true
		for _, got := range t.Partitions {
			p := partition{t.Topic, got.Partition}
			if !q.keep(p) {
				continue
			}
			if err := c.check(got.ErrorCode, nil, "read the position of group %q in %v", resp.Group, p); err != nil {
				return err
			}
			at := position{offset: got.Offset}
			if got.Metadata != nil {
				at.metadata = *got.Metadata
			}
			if at.offset >= 0 {
				g.positions[p], g.hasEpoch[p] = at, got.LeaderEpoch >= 0
			}
		}
	}
	return c.check(resp.ErrorCode, nil, "read positions")
}

// checkCoordinators fails if some groups have no coordinator. ListGroups leaves those out without an error.
func (l *layout) checkCoordinators() error {
	t := l.topics["__consumer_offsets"]
	if t == nil {
		return nil
	}
	return t.checkAvailable()
}

func hasMembers(state string) bool {
	return !strings.EqualFold(state, "Empty") && !strings.EqualFold(state, "Dead")
}

// listGroups returns all groups that the login may see, without their positions.
func (c *cluster) listGroups(ctx context.Context) (groups, error) {
	listed, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, c.client)
	if err == nil {
		err = kerr.ErrorForCode(listed.ErrorCode)
	}
	if err != nil {
		return nil, c.failed("list groups", err)
	}
	all, describe := groups{}, kmsg.NewPtrDescribeGroupsRequest()
	for _, g := range listed.Groups {
		kind := strings.ToLower(g.GroupType)
		if g.ProtocolType == shareGroup {
			kind = shareGroup
		}
		all[g.Group] = group{kind: kind, hasMembers: hasMembers(g.GroupState)}
		if g.GroupState == "" { // before Kafka 2.6
			describe.Groups = append(describe.Groups, g.Group)
		}
	}
	if len(describe.Groups) == 0 {
		return all, nil
	}
	described, err := describe.RequestWith(ctx, c.client)
	if err != nil {
		return nil, c.failed("describe groups", err)
	}
	for _, g := range described.Groups {
		all[g.Group] = group{hasMembers: g.ErrorCode == 0 && hasMembers(g.State)}
		if err := all.absorb(g.Group, c.check(g.ErrorCode, nil, "describe the group")); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// commit stores positions without a leader epoch, because the two sides count their epochs separately. With yield,
// MortarMQ keeps those that a consumer has committed meanwhile.
func (c *cluster) commit(ctx context.Context, name string, set positions, yield bool) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation = name, -1
	if yield {
		req.UnknownTags.Set(importwire.Tag, nil)
	}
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

// among returns a filter for all positions in some partitions.
func among[V any](parts map[partition]V) func(partition) bool {
	return func(p partition) bool {
		_, ok := parts[p]
		return ok
	}
}

func anyPartition(partition) bool { return true }
