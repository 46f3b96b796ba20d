package main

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
	"github.com/mortarmq/mortarmq/cmd/internal/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// An admin port knows only its own replica group. When a request concerns a spread topic it says so in a header, and the command then asks
// every replica group through its client port.

// spreadHeader has the cluster id of the replica group that responded.
const spreadHeader = "Mortarmq-Spread"

// scope is part of a result that other replica groups may add to. fetch fills it in.
type scope struct {
	cluster string // empty if the admin port's response is complete
	// unreachable and skipped name the replica groups that are missing after widening. The result does not need the skipped ones.
	unreachable, skipped []stat.Unreachable
}

func (s *scope) setCluster(id string) { s.cluster = id }

// scoped is a result with a scope.
type scoped interface{ setCluster(id string) }

// incomplete returns the error that ends a command whose output lacks these replica groups, or nil.
func incomplete(missing []stat.Unreachable) error {
	if err := spread.Incomplete(missing); err != nil {
		return unreachablef("the result is incomplete: %w", err)
	}
	return nil
}

// noteSkipped names the replica groups that a result about dead letters does without.
func (a *app) noteSkipped(skipped []stat.Unreachable) {
	for _, s := range skipped {
		a.note("skipped replica group %q, which is unreachable and holds none of the topics concerned", s.ReplicaGroup)
	}
}

// noteLagging names the replica groups in which other settings may apply than those shown.
func (a *app) noteLagging(lagging []stat.Lagging) {
	for _, l := range lagging {
		a.note("replica group %q lags: %s", l.ReplicaGroup, l.Reason)
	}
}

// collect puts q to every replica group that it concerns. cluster is the admin port's, which must be that of c.
func (a *app) collect(ctx context.Context, c *client.Client, cluster string, q protocol.Stats) (*spread.Collection, error) {
	if id := c.ClusterID(); hex.EncodeToString(id[:]) != cluster {
		return nil, unreachablef("the admin port belongs to a different broker than %s, and spread topics need both: set --server and --admin to the same replica group", a.server)
	}
	asking, cancel := a.requestContext(ctx)
	defer cancel()
	q.Routes = true
	home, err := spread.Ask(asking, c, q)
	if err != nil {
		return nil, a.brokerError(err)
	}
	all := spread.Collect(ctx, c, home, q, a.timeout/3)
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil, errInterrupted
	}
	return all, nil
}

// wholeTopics returns the spread topics and their groups that a query selects, and which local results they replace.
func (a *app) wholeTopics(ctx context.Context, sc *scope, query url.Values) (whole *statsAnswer, replaces func(topic string) bool, err error) {
	c, err := a.dial(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("spread topics are read through the client port: %w", err)
	}
	defer c.Close()
	all, err := a.collect(ctx, c, sc.cluster, protocol.Stats{Topic: query.Get("topic"), Group: query.Get("group")})
	if err != nil {
		return nil, nil, err
	}
	sc.unreachable, sc.skipped = all.Unreachable(), all.Skipped()
	var merged stat.Report
	merged.Topics, merged.Groups = all.Merge()
	// The command's own types fix the fields and the order of its output.
	text, err := json.Marshal(merged)
	if err != nil {
		return nil, nil, err
	}
	var hidden map[string]bool
	if query.Get("topic") == "" {
		if hidden, err = a.hiddenShares(ctx, all); err != nil {
			return nil, nil, err
		}
	}
	whole = new(statsAnswer)
	return whole, func(topic string) bool { return all.Covers(topic) || hidden[topic] }, json.Unmarshal(text, whole)
}

// hiddenShares returns the spread topics that the admin port shows but the token may not look up. Their local figures must not pass for the whole.
func (a *app) hiddenShares(ctx context.Context, all *spread.Collection) (map[string]bool, error) {
	var local listing[stat.Topic]
	if _, err := a.fetchNewest(ctx, "/topics", url.Values{}, &local); err != nil {
		return nil, err
	}
	hidden := map[string]bool{}
	for i := range local.rows {
		if t := &local.rows[i]; t.Spread != nil && !all.Covers(t.Name) {
			hidden[t.Name] = true
		}
	}
	if len(hidden) > 0 {
		a.note("spread topics left out because the token has no grant on them: %d", len(hidden))
	}
	return hidden, nil
}

// widen extends the response to a query of /stats to all replica groups. Like that request, it fails with errNotFound.
func (a *app) widen(ctx context.Context, s *statsAnswer, query url.Values) (*statsAnswer, error) {
	if s.cluster == "" {
		return s, nil
	}
	whole, replaces, err := a.wholeTopics(ctx, &s.scope, query)
	if err != nil {
		return nil, err
	}
	s.Topics = whole.Topics
	s.Groups = append(slices.DeleteFunc(s.Groups, func(g groupStats) bool { return replaces(g.Topic) }), whole.Groups...)
	if query.Has("topic") && len(s.Topics) == 0 || !query.Has("topic") && len(s.Groups)+len(s.KafkaGroups) == 0 {
		return nil, cmp.Or(incomplete(s.unreachable), refusedf("%w", errNotFound))
	}
	return s, nil
}

// widenToShow is widen for a result that is printed.
func (a *app) widenToShow(ctx context.Context, s *statsAnswer, query url.Values) (*statsAnswer, error) {
	whole, err := a.widen(ctx, s, query)
	a.noteSkipped(s.skipped)
	return whole, err
}

// listing is the response of /topics or /groups.
type listing[T any] struct {
	scope
	rows []T
	// older says why the rows are a follower's; see fetchNewest.
	older string
}

func (l *listing[T]) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, &l.rows) }

func (l *listing[T]) print(a *app) error {
	a.noteOlder(l.older)
	a.noteSkipped(l.skipped)
	return cmp.Or(printRows(a, l.rows), incomplete(l.unreachable))
}

func (a *app) listTopics(ctx context.Context) (l listing[topicRow], err error) {
	if l.older, err = a.fetchNewest(ctx, "/topics", url.Values{}, &l); err != nil || l.cluster == "" {
		return l, err
	}
	whole, replaces, err := a.wholeTopics(ctx, &l.scope, nil)
	if err != nil {
		return l, err
	}
	l.rows = slices.DeleteFunc(l.rows, func(r topicRow) bool { return replaces(r.Name) })
	for _, t := range whole.Topics {
		l.rows = append(l.rows, topicRow{Name: t.Name, Partitions: t.PartitionNum, State: t.State, CreatedEpoch: t.CreatedEpoch, Placement: t.Placement})
	}
	slices.SortStableFunc(l.rows, func(a, b topicRow) int { return cmp.Compare(a.Name, b.Name) })
	return l, nil
}

// listGroups lists the groups of a topic, or of all if topic is empty.
func (a *app) listGroups(ctx context.Context, topic string) (l listing[groupRow], err error) {
	query := about(topic, "")
	if l.older, err = a.fetchNewest(ctx, "/groups", query, &l); err != nil || l.cluster == "" {
		return l, err
	}
	whole, replaces, err := a.wholeTopics(ctx, &l.scope, query)
	if err != nil {
		return l, err
	}
	if topic != "" && len(whole.Topics) == 0 {
		return l, cmp.Or(incomplete(l.unreachable), errNotFound)
	}
	l.rows = slices.DeleteFunc(l.rows, func(r groupRow) bool { return replaces(r.Topic) && !r.isKafka() })
	for _, g := range whole.Groups {
		l.rows = append(l.rows, groupRow{g.Group, g.Topic, g.Lag, g.State})
	}
	slices.SortStableFunc(l.rows, func(a, b groupRow) int { return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic)) })
	return l, nil
}
