package client

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	deadLetterPrefix = "$dlq."
	// deadLetterPollTicks is the number of ticks between attempts to open a dead-letter topic in a replica group that
	// does not have it yet, or that denies access.
	deadLetterPollTicks = 2
	// ownReplicaGroupName is the name used for the Client's own replica group if no route names it. It is not a valid
	// name for a replica group, so it cannot collide with a real one.
	ownReplicaGroupName = "(local)"
)

var errNoDeadLetterTopic = fmt.Errorf("no replica group has this dead-letter topic: %w", ErrUnknownTopic)

func isDeadLetterTopic(name string) bool { return strings.HasPrefix(name, deadLetterPrefix) }

// isForeignDeadLetterPlacement reports whether route is that of a dead-letter topic, and share i is in a replica group
// other than c's own. That replica group may be unrelated to the application. So if it denies the client access, a
// consumer treats it as unreachable instead of failing.
func (c *Client) isForeignDeadLetterPlacement(route *Route, i int) bool {
	return isDeadLetterTopic(route.Topic) && route.Shares[i].ClusterID != c.ClusterID()
}

// isAuthOrAccessError reports whether err is a refusal of the client's token or for lack of a grant.
func isAuthOrAccessError(err error) bool {
	return errors.Is(err, ErrAuthFailed) || errors.Is(err, ErrAccessDenied)
}

// DeadLetterShares returns the replica groups that may hold a dead-letter topic such as "$dlq.billing", or nil if no
// topic is spread.
//
// A dead letter stays in the replica group of its message. So once there are spread topics, Consumers, Readers, Find
// and Trace treat a dead-letter topic as having one partition for each element of this list. The list has the replica
// groups that hold a share of any topic, sorted by name. The Client's own replica group comes last if it holds no
// share. A replica group without the dead-letter topic counts as empty. Adding a replica group can renumber these
// partitions. The topic id and partition in a dead letter's envelope are local to its replica group; see ShareClient.
//
// Consumers, Readers and Find can skip an unreachable replica group, with a warning in the log. They do so if the
// consumer group reads a plain topic in the Client's own replica group, and the unreachable one is known to hold none
// of the consumer group's topics. A partition that is asked for by number is never skipped.
func (c *Client) DeadLetterShares(ctx context.Context, topic string) ([]Share, error) {
	if err := protocol.ValidateLookup([]byte(topic)); err != nil {
		return nil, fmt.Errorf("look up: %w", err)
	}
	if !isDeadLetterTopic(topic) {
		return nil, fmt.Errorf("%q is not a dead-letter topic: %w", topic, ErrInvalidTopic)
	}
	if c.cfg.ShowPlacementsAsTopics {
		return nil, nil
	}
	result, err := firstResponse(ctx, c.routeSourceClients(topic),
		func(ctx context.Context, group *Client) (protocol.RouteResult, error) {
			return group.queryRoutes(ctx, protocol.RouteQuery{Topic: topic})
		})
	if err != nil {
		return nil, fmt.Errorf("look up the replica groups of %q: %w", topic, err)
	}
	if len(result.Groups) == 0 {
		return nil, nil
	}
	shares := result.Groups
	c.replicaGroupClients.updateAddrs(shares...)
	if own := c.ClusterID(); !slices.ContainsFunc(shares, func(s Share) bool { return s.ClusterID == own }) {
		shares = append(shares, Share{
			Group: ownReplicaGroupName, ClusterID: own,
			Addrs: slices.Clone(c.link.Nodes.ConfiguredAddrs()), Partitions: 1,
		})
	}
	return shares, nil
}

// runPlainOrGetReadRoute is like runPlainOrGetRoute, but also builds a route for a dead-letter topic once there are
// spread topics.
func (c *Client) runPlainOrGetReadRoute(
	ctx context.Context, topic string, plain func(context.Context) error,
) (*Route, error) {
	if !isDeadLetterTopic(topic) {
		return c.runPlainOrGetRoute(ctx, topic, plain)
	}
	shares, err := c.DeadLetterShares(ctx, topic)
	switch {
	case err != nil:
		return nil, err
	case shares == nil:
		return nil, plain(ctx)
	}
	// The route's id changes whenever the partitions are renumbered, which invalidates continuation tokens.
	id := fnv.New64a()
	for _, s := range shares {
		id.Write(s.ClusterID[:])
	}
	return &Route{Topic: topic, ID: id.Sum64(), State: protocol.RouteActive, KeyPartitions: uint16(len(shares)), Shares: shares}, nil
}

// watchForNewPlacements is like followRoute, but also accepts the route that runPlainOrGetReadRoute builds for a
// dead-letter topic. For such a route it polls for new replica groups.
func (c *Client) watchForNewPlacements(route *Route, changed func(*Route, error)) (stop func()) {
	if !isDeadLetterTopic(route.Topic) {
		return c.followRoute(route, changed)
	}
	ctx, cancel := context.WithCancel(c.ctx)
	c.link.Go(func() {
		for ctxtime.Sleep(ctx, routePollTicks*c.cfg.TickInterval) == nil {
			shares, _ := c.DeadLetterShares(ctx, route.Topic) // after an error the known groups stay
			shares = slices.DeleteFunc(shares, func(s Share) bool {
				return slices.ContainsFunc(route.Shares, func(known Share) bool { return known.Group == s.Group || known.ClusterID == s.ClusterID })
			})
			if len(shares) > 0 {
				grown := *route
				grown.Epoch, grown.Shares = route.Epoch+1, slices.Concat(route.Shares, shares)
				route = &grown
				changed(route, nil)
			}
		}
	})
	return cancel
}
