package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/semaphore"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// SpreadHeader has this replica group's cluster id, in hex, in a response about topics of which other groups may hold parts.
const SpreadHeader = "Mortarmq-Spread"

// Report returns this node's view of q.Topic or else of its shares and dead-letter topics, as far as visible allows. base is any recent snapshot of src.
func Report(ctx context.Context, src Source, base *Snapshot, q protocol.Stats, visible func(topic, group string) bool) (*stat.Report, error) {
	placement := base.Placement
	snap, err := Listing(ctx, src, coord.Query{
		Topics: true, Groups: true, Unsettled: q.Unsettled && q.Group != "", Topic: q.Topic, Group: q.Group,
		Filter: &coord.Filter{Keep: func(topic, group string) bool {
			return (q.Topic != "" || placement.Spans(topic)) && visible(topic, group)
		}},
	})
	if err != nil {
		return nil, err
	}
	report := &stat.Report{Topics: withVisibleGroups(snap.Topics(), &coord.Filter{Keep: visible}), Groups: snap.Groups()}
	if isLetterTopic(q.Topic) && len(report.Topics) > 0 {
		report.FirstPartitions = placement.FirstPartitions()
	}
	if !q.Routes {
		return report, nil
	}
	for _, r := range placement.Routes {
		if (q.Topic != "" && q.Topic != r.Topic) || !visible(r.Topic, "") {
			continue
		}
		route, first := stat.Route{Topic: r.Topic, State: r.State.String()}, 0
		for i, s := range r.Shares {
			if i == r.Local {
				route.Stored = s.Group
			}
			route.Shares = append(route.Shares, stat.Share{ReplicaGroup: s.Group, FirstPartition: first, Partitions: int(s.Partitions)})
			first += int(s.Partitions)
		}
		report.Routes = append(report.Routes, route)
	}
	// As with ROUTE, the groups' addresses are for users who may describe something in them.
	if len(report.Routes) > 0 || (isLetterTopic(q.Topic) && visible(q.Topic, "")) ||
		slices.ContainsFunc(report.Topics, func(t stat.Topic) bool { return isLetterTopic(t.Name) }) {
		report.ReplicaGroups = placement.ReplicaGroups()
	}
	if group, ok := strings.CutPrefix(q.Topic, protocol.DLQPrefix); ok && group != "" && len(report.ReplicaGroups) > 0 {
		report.LetterSources, err = letterSources(ctx, src, placement, group)
	}
	return report, err
}

func isLetterTopic(name string) bool { return strings.HasPrefix(name, protocol.DLQPrefix) }

// Stats returns the function that answers STATS on the client port. A follower redirects to the leader.
func Stats(src Source) func(context.Context, protocol.Stats, func(topic, group string) bool) ([]byte, error) {
	// A report of all groups can take more memory than they do, so only one is built at a time.
	wideReport := semaphore.NewWeighted(1)
	return func(ctx context.Context, q protocol.Stats, visible func(topic, group string) bool) ([]byte, error) {
		base, err := src.Snapshot(ctx, coord.Query{})
		switch {
		case err != nil:
			return nil, err
		case base.LeaderID < 0:
			return nil, &protocol.Error{Code: protocol.CodeStaleLeaderEpoch, Message: notLeading(base)}
		case base.LeaderID != base.NodeID:
			return nil, &protocol.Error{Code: protocol.CodeStaleLeaderEpoch, Message: fmt.Sprintf("leader=%d %s", base.LeaderID, base.LeaderAddr)}
		}
		if q.List == protocol.ListTopics || q.List == protocol.ListGroups {
			return listPage(ctx, src, q, visible)
		}
		if q.Group == "" {
			if err := wideReport.Acquire(ctx, 1); err != nil {
				return nil, err
			}
			defer wideReport.Release(1)
		}
		if q.List == protocol.ListKafkaGroups {
			return listKafkaGroups(ctx, src, q.Topic, visible)
		}
		report, err := Report(ctx, src, base, q, visible)
		if err != nil {
			return nil, err
		}
		return encodeReport(report)
	}
}

// minGroupPartitionBytes is the shortest JSON of a GroupPartition.
const minGroupPartitionBytes = 110

// encodeReport refuses a report that is certainly too long, before it takes the memory for it.
func encodeReport(report *stat.Report) ([]byte, error) {
	partitions := 0
	for i := range report.Groups {
		partitions += len(report.Groups[i].Partitions)
	}
	if partitions*minGroupPartitionBytes > protocol.MaxStatsLen {
		return nil, &protocol.Error{
			Code:    protocol.CodeInternal,
			Message: fmt.Sprintf("the statistics exceed %d bytes: ask for one topic or group", protocol.MaxStatsLen),
		}
	}
	return json.Marshal(report)
}
