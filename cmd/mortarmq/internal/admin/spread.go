package admin

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// Scope is embedded in a result that other replica groups may add to. Fetch sets Cluster.
type Scope struct {
	Cluster string // empty if the admin port's response is complete
	// The replica groups that are missing after widening. The result does not need the skipped ones.
	Unreachable, skipped []stat.Unreachable
}

func (s *Scope) setCluster(id string) { s.Cluster = id }

// scoped is a result with a scope.
type scoped interface{ setCluster(id string) }

// Incomplete returns the error that ends a command whose output lacks these replica groups, or nil.
func Incomplete(missing []stat.Unreachable) error {
	if err := spread.Incomplete(missing); err != nil {
		return exit.Unreachablef("the result is incomplete: %w", err)
	}
	return nil
}

// Union joins lists of unreachable replica groups. It keeps the first entry for each.
func Union(lists ...[]stat.Unreachable) (all []stat.Unreachable) {
	for _, u := range slices.Concat(lists...) {
		if !slices.ContainsFunc(all, func(o stat.Unreachable) bool { return o.ReplicaGroup == u.ReplicaGroup }) {
			all = append(all, u)
		}
	}
	return all
}

// NoteSkipped names the unreachable replica groups that a result about dead letters does not need.
func NoteSkipped(inv *invocation.Invocation, skipped []stat.Unreachable) {
	for _, s := range skipped {
		inv.Note("skipped replica group %q, which is unreachable and holds none of the topics concerned",
			s.ReplicaGroup)
	}
}

// Collect sends q to every replica group that it concerns. cluster is the admin port's id, which must be broker's.
func (c Client) Collect(ctx context.Context, broker *client.Client, cluster string,
	q protocol.Stats) (*spread.Collection, error) {
	if id := broker.ClusterID(); hex.EncodeToString(id[:]) != cluster {
		return nil, exit.Unreachablef("the admin port belongs to a different broker than %s, "+
			"and spread topics need both: set --server and --admin to the same replica group", c.inv.Server)
	}
	asking, cancel := c.inv.RequestContext(ctx)
	defer cancel()
	q.Routes = true
	home, err := spread.Ask(asking, broker, q)
	if err != nil {
		return nil, c.inv.BrokerError(err)
	}
	if q.Topic != "" && len(home.Topics)+len(home.Routes)+len(home.ReplicaGroups) == 0 {
		// The report is also empty for a topic that the user may not see.
		if _, err := broker.Lookup(asking, q.Topic); errors.Is(err, client.ErrAccessDenied) {
			return nil, c.inv.BrokerError(err)
		}
	}
	all := spread.Collect(ctx, broker, home, q, c.inv.Timeout/3)
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil, invocation.ErrInterrupted
	}
	return all, nil
}

// wholeTopics returns the spread topics and their groups that a query selects, and which local results they replace.
func (c Client) wholeTopics(ctx context.Context, sc *Scope,
	query url.Values) (whole *Report, replaces func(topic string) bool, err error) {
	broker, err := c.inv.Dial(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("spread topics are read through the client port: %w", err)
	}
	defer broker.Close()
	request := protocol.Stats{Topic: query.Get("topic"), Group: query.Get("group"), Unsettled: query.Has("unsettled")}
	all, err := c.Collect(ctx, broker, sc.Cluster, request)
	if err != nil {
		return nil, nil, err
	}
	sc.Unreachable, sc.skipped = all.Unreachable(), all.Skipped()
	topics, groups := all.Merge()
	whole = &Report{Topics: topics, Groups: make([]Group, len(groups))}
	for i, g := range groups {
		whole.Groups[i].statGroup = g
		if g.Settings != nil {
			whole.Groups[i].Settings, _ = json.Marshal(g.Settings) // numbers and strings always encode
		}
	}
	var hidden map[string]bool
	if query.Get("topic") == "" {
		if hidden, err = c.hiddenShares(ctx, all); err != nil {
			return nil, nil, err
		}
	}
	return whole, func(topic string) bool { return all.Covers(topic) || hidden[topic] }, nil
}

// hiddenShares returns the spread topics that the admin port shows but the token may not look up. Their local figures
// must not be shown as totals.
func (c Client) hiddenShares(ctx context.Context, all *spread.Collection) (map[string]bool, error) {
	var local Listing[stat.Topic]
	if _, err := c.FetchNewest(ctx, "/topics", url.Values{}, &local); err != nil {
		return nil, err
	}
	hidden := map[string]bool{}
	for i := range local.Rows {
		if t := &local.Rows[i]; t.Spread != nil && !all.Covers(t.Name) {
			hidden[t.Name] = true
		}
	}
	if len(hidden) > 0 {
		c.inv.Note("spread topics left out because the token has no grant on them: %d", len(hidden))
	}
	return hidden, nil
}

// widen extends the response to a query of /stats to all replica groups. Like that request, it fails with ErrNotFound.
func (c Client) widen(ctx context.Context, s *Report, query url.Values) (*Report, error) {
	if s.Cluster == "" {
		return s, nil
	}
	whole, replaces, err := c.wholeTopics(ctx, &s.Scope, query)
	if err != nil {
		return nil, err
	}
	s.Topics = whole.Topics
	s.Groups = append(slices.DeleteFunc(s.Groups, func(g Group) bool { return replaces(g.Topic) }), whole.Groups...)
	if (query.Has("topic") && len(s.Topics) == 0) || (!query.Has("topic") && len(s.Groups)+len(s.KafkaGroups) == 0) {
		return nil, cmp.Or(Incomplete(s.Unreachable), exit.Refusedf("%w", ErrNotFound))
	}
	return s, nil
}

// widenToShow is widen for a result that is printed.
func (c Client) widenToShow(ctx context.Context, s *Report, query url.Values) (*Report, error) {
	whole, err := c.widen(ctx, s, query)
	NoteSkipped(c.inv, s.skipped)
	return whole, err
}
