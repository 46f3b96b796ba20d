package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// replicaGroupTimeout is how long to wait for the statistics of another replica group. It is longer than an election.
const replicaGroupTimeout = 5 * time.Second

// Topic describes a topic in a list.
type Topic struct {
	Name       string
	Partitions uint16
	// Messages counts the messages that are stored now.
	Messages uint64
	// DiskBytes is the space that one copy of its messages and indexes takes.
	DiskBytes uint64
}

// Group describes a consumer group in a list.
type Group struct {
	Topic, Name string
	Members     int
	Paused      bool
	// Lag counts the messages after each partition's ack floor, the sequence up to which everything is finished. It is
	// the sum over the partitions.
	Lag uint64
	// InFlight counts the messages that are delivered and unacknowledged, and Waiting those that are yet to be
	// delivered or retried. Delayed counts the waiting messages that were published with a delay and are not due.
	InFlight, Waiting, Delayed uint64
}

// Topics lists the topics that the user may describe, ordered by name. That includes dead-letter topics.
//
// If a replica group of a spread topic does not respond within 5 s, the figures lack its part. Topics then returns the
// list together with a *client.ShareError.
func (a *Client) Topics(ctx context.Context) ([]Topic, error) {
	found, missing, err := a.listAllReplicaGroups(ctx, protocol.Stats{List: protocol.ListTopics})
	if err != nil {
		return nil, fmt.Errorf("list topics: %w", err)
	}
	topics := make([]Topic, len(found.Topics))
	for i, t := range found.Topics {
		topics[i] = Topic(t)
	}
	slices.SortFunc(topics, func(a, b Topic) int { return cmp.Compare(a.Name, b.Name) })
	return topics, unreachableError(missing)
}

// Groups lists the consumer groups of a topic, or of all topics if it is empty, ordered by topic and name. It leaves
// out the groups of Kafka clients, and those that the user may not describe. The errors are those of Topics, and
// client.ErrUnknownTopic.
func (a *Client) Groups(ctx context.Context, topic string) ([]Group, error) {
	found, missing, err := a.listAllReplicaGroups(ctx, protocol.Stats{List: protocol.ListGroups, Topic: topic})
	if err == nil && topic != "" && len(found.Groups)+len(missing) == 0 {
		_, err = a.c.Lookup(ctx, topic)
	}
	if err != nil {
		return nil, fmt.Errorf("list groups: %w", err)
	}
	groups := make([]Group, len(found.Groups))
	for i, g := range found.Groups {
		groups[i] = Group{g.Topic, g.Group, g.Members, g.Paused, g.Lag, g.InFlight, g.Waiting, g.Delayed}
	}
	slices.SortFunc(groups, func(a, b Group) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Name, b.Name))
	})
	return groups, unreachableError(missing)
}

// listAllReplicaGroups returns what q lists in all replica groups, and the replica groups that did not respond.
func (a *Client) listAllReplicaGroups(ctx context.Context, q protocol.Stats) (stat.Listing, []stat.Unreachable, error) {
	found, err := a.listLocal(ctx, q)
	if err != nil || !found.Spread {
		return found, nil, err
	}
	detail := protocol.Stats{Topic: q.Topic, Routes: true}
	home, err := spread.Ask(ctx, a.c, detail)
	if err != nil {
		return found, nil, err
	}
	all := spread.Collect(ctx, a.c, home, detail, replicaGroupTimeout)
	found.Topics = slices.DeleteFunc(found.Topics, func(t stat.TopicSummary) bool { return all.Covers(t.Name) })
	found.Groups = slices.DeleteFunc(found.Groups, func(g stat.GroupSummary) bool { return all.Covers(g.Topic) })
	topics, groups := all.Merge()
	for _, t := range topics {
		found.Topics = append(found.Topics, t.Summary())
	}
	for _, g := range groups {
		found.Groups = append(found.Groups, g.Summary())
	}
	return found, all.Unreachable(), ctx.Err()
}

// listLocal requests all pages of a listing from the client's own replica group, and concatenates them.
func (a *Client) listLocal(ctx context.Context, q protocol.Stats) (found stat.Listing, err error) {
	for {
		text, err := a.c.ShareStats(ctx, q)
		if err != nil {
			return found, err
		}
		var page stat.Listing
		if err := json.Unmarshal(text, &page); err != nil {
			return found, fmt.Errorf("decoding the list: %w", err)
		}
		found.Topics, found.Groups = append(found.Topics, page.Topics...), append(found.Groups, page.Groups...)
		found.Spread = page.Spread
		switch {
		case page.More && len(page.Topics) > 0:
			q.AfterTopic = page.Topics[len(page.Topics)-1].Name
		case page.More && len(page.Groups) > 0:
			last := page.Groups[len(page.Groups)-1]
			q.AfterTopic, q.AfterGroup = last.Topic, last.Group
		default:
			return found, nil
		}
	}
}

// unreachableError returns a *client.ShareError for each replica group, or nil if there are none.
func unreachableError(groups []stat.Unreachable) error {
	var errs []error
	for _, g := range groups {
		errs = append(errs, &client.ShareError{Group: g.ReplicaGroup, Err: errors.New(g.Error)})
	}
	return errors.Join(errs...)
}
