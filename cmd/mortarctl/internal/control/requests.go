package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// The methods in this file are the operators' requests, for use with Update. Each returns no change if there is nothing to do.

// RefusedError reports a request that does not fit the registry.
type RefusedError struct{ reason string }

func (e *RefusedError) Error() string { return e.reason }

func refused(format string, args ...any) error { return &RefusedError{fmt.Sprintf(format, args...)} }

// Group returns a registered group.
func (r *Registry) Group(name string) (Group, error) {
	g, ok := r.Groups[name]
	if !ok {
		return g, refused("replica group %q is not registered; see 'mortarctl groups list'", name)
	}
	return g, nil
}

// Topic returns a spread topic.
func (r *Registry) Topic(name string) (Topic, error) {
	t, ok := r.Topics[name]
	if !ok {
		return t, refused("there is no spread topic %q; see 'mortarctl topics list'", name)
	}
	return t, nil
}

// AddGroup registers a group. held are the routes that it stores, from which an empty registry learns the name that the group had.
func (r *Registry) AddGroup(g Group, held []protocol.TopicRoute) (Change, error) {
	if old, ok := r.Groups[g.Name]; ok {
		if old.ClusterID != g.ClusterID || !slices.Equal(old.Addrs, g.Addrs) {
			return nil, refused("replica group %q is already registered at %s; use 'mortarctl groups update', or another name", g.Name, strings.Join(old.Addrs, ","))
		}
		if old.Leaving {
			return g.put(), nil
		}
		return nil, nil
	}
	if len(r.Groups) >= MaxGroups {
		return nil, refused("%d replica groups are registered, which is the limit", len(r.Groups))
	}
	routes := slices.Clone(held)
	for _, t := range r.Topics {
		if t.Route != nil {
			routes = append(routes, t.Route.TopicRoute)
		}
	}
	for _, route := range routes {
		for _, s := range route.Shares {
			if s.ClusterID == g.ClusterID && s.Group != g.Name {
				return nil, refused("this cluster holds a share of topic %q as replica group %q; add it under that name", route.Topic, s.Group)
			}
			if s.ClusterID != g.ClusterID && s.Group == g.Name {
				return nil, refused("topic %q has a share on another cluster named %q; use another name, or 'mortarctl groups update --restored' "+
					"if this cluster was restored from that one", route.Topic, s.Group)
			}
		}
	}
	return r.register(g)
}

// UpdateGroup gives a group other addresses. Only if restored is set may its cluster id change, or the group be unregistered so far.
func (r *Registry) UpdateGroup(g Group, held []protocol.TopicRoute, restored bool) (Change, error) {
	old, err := r.Group(g.Name)
	switch {
	case err != nil && (!restored || len(r.Groups) >= MaxGroups):
		return nil, err
	case old.ClusterID == g.ClusterID && slices.Equal(old.Addrs, g.Addrs):
		return nil, nil
	case old.ClusterID == g.ClusterID:
		g.Leaving = old.Leaving
		return r.register(g)
	case !restored:
		return nil, refused("these addresses reach cluster %v, but replica group %q is cluster %v; add --restored if it was restored from a backup of that group",
			g.ClusterID, g.Name, old.ClusterID)
	}
	// Shares that the cluster lacks would be created empty. That is right only for topics that are newer than the backup.
	names := r.TopicsOn(g.Name)
	if len(names) > 0 && !slices.ContainsFunc(held, func(h protocol.TopicRoute) bool {
		t := r.Topics[h.Topic]
		return slices.Contains(names, h.Topic) && t.Route.ID == h.ID
	}) {
		return nil, refused("cluster %v has none of the topics of replica group %q, such as %q; restore a backup that has them, or delete them with --force",
			g.ClusterID, g.Name, names[0])
	}
	return r.register(g)
}

func (r *Registry) register(g Group) (Change, error) {
	for _, other := range r.Groups {
		if other.ClusterID == g.ClusterID && other.Name != g.Name {
			return nil, refused("this cluster is already registered as replica group %q", other.Name)
		}
	}
	return g.put(), g.Validate()
}

// RemoveGroup deregisters a group that holds no share. With force, the routes that it stores stay there.
func (r *Registry) RemoveGroup(name string, force bool) (Change, error) {
	g, ok := r.Groups[name]
	if !ok && (!force || r.Kafka.Member(name) == nil) { // after etcd was emptied, a member that is gone is only that
		return nil, nil
	}
	if topics := r.TopicsOn(name); len(topics) > 0 {
		return nil, refused("replica group %q holds shares of spread topics (%d in all, such as %q); partitions cannot be moved, so delete those topics first", name, len(topics), topics[0])
	}
	if force {
		return r.leaveKafka(name, Change{groupsDir + name: nil})
	}
	g.Leaving = true
	return r.leaveKafka(name, g.put())
}

// CreateTopic asks for a topic, of which want has the name, placement and settings. It replaces a request that is not placed yet.
func (r *Registry) CreateTopic(want Topic) (Change, error) {
	old, exists := r.Topics[want.Name]
	switch {
	case old.Delete:
		return nil, refused("topic %q is being deleted; see 'mortarctl topics list'", want.Name)
	case old.Route != nil:
		return nil, old.Matches(&want)
	case !exists && len(r.Topics) >= MaxTopics:
		return nil, refused("there are %d spread topics, which is the limit", len(r.Topics))
	case len(r.Groups) == 0:
		return nil, refused("no replica group is registered; add one with 'mortarctl groups add'")
	case want.Placement.Spread > len(r.Groups):
		return nil, refused("the topic is to be spread over %d replica groups, but %d are registered", want.Placement.Spread, len(r.Groups))
	case r.Kafka.Home() != nil && want.Placement.Spread > len(r.Kafka.Members):
		return nil, refused("the topic is to be spread over %d replica groups, but the Kafka cluster has %d; "+
			"run 'mortarctl groups join-kafka', or name others with --groups", want.Placement.Spread, len(r.Kafka.Members))
	}
	for _, name := range want.Placement.Groups {
		if err := r.checkTakesShares(name); err != nil {
			return nil, err
		}
	}
	return want.put(), want.Validate()
}

// Matches returns an error unless a placed topic was created with what want specifies.
func (t *Topic) Matches(want *Topic) error {
	var first []string
	for i, s := range t.Route.Shares {
		if t.Route.FirstPartition(i) < int(t.Route.KeyPartitions) {
			first = append(first, s.Group)
		}
	}
	slices.Sort(first)
	switch p := &want.Placement; {
	case p.Partitions != 0 && p.Partitions != int(t.Route.KeyPartitions):
		return refused("topic %q was created with %d partitions, not %d; omit --partitions, or use another name", t.Name, t.Route.KeyPartitions, p.Partitions)
	case p.Spread != 0 && p.Spread != len(first), len(p.Groups) > 0 && !slices.Equal(first, slices.Sorted(slices.Values(p.Groups))):
		return refused("topic %q was created on %s; omit the placement, or use 'mortarctl topics extend'", t.Name, strings.Join(first, ","))
	}
	return nil
}

func (r *Registry) checkTakesShares(group string) error {
	g, err := r.Group(group)
	if g.Leaving {
		return refused("replica group %q is being removed", group)
	}
	return err
}

// ExtendTopic asks for a share on one more group. 0 partitions means as many as the first share has.
func (r *Registry) ExtendTopic(name, group string, partitions int, currentSettings func(*Topic) ([]byte, error)) (Change, error) {
	t, err := r.Topic(name)
	if err != nil && r.Kafka.Home() != nil {
		return nil, refused("%v, or add --adopt if it is a plain topic of the home", err)
	} else if err != nil {
		return nil, err
	}
	if t.State() != protocol.RouteActive.String() {
		return nil, refused("topic %q is %s; only an active topic can be extended", name, t.State())
	}
	if s, ok := t.Share(group); ok {
		if partitions != 0 && partitions != int(s.Partitions) {
			return nil, refused("replica group %q already holds %d partitions of topic %q, and a share cannot be resized", group, s.Partitions, name)
		}
		return nil, nil
	}
	if err := cmp.Or(r.checkTakesShares(group), r.checkExtendsInKafka(t.Route, group)); err != nil {
		return nil, err
	}
	for _, s := range t.Shares() {
		if _, err := r.Group(s.Group); err != nil { // it may hold a newer route
			return nil, err
		}
	}
	if partitions == 0 {
		partitions = int(t.Route.Shares[0].Partitions)
	}
	if total := t.Route.Partitions() + partitions; total > protocol.MaxRoutePartitions {
		return nil, refused("topic %q would have %d partitions; the limit is %d", name, total, protocol.MaxRoutePartitions)
	}
	settings, err := currentSettings(&t)
	if err != nil {
		return nil, err
	}
	extend := map[string]int{}
	maps.Copy(extend, t.Extend)
	extend[group] = partitions
	t.Extend, t.Settings, t.Failure = extend, settings, ""
	return t.put(), t.Validate()
}

// DeleteTopic asks for the deletion of a topic with its messages.
func (r *Registry) DeleteTopic(name string, force bool) Change {
	t, ok := r.Topics[name]
	if !ok {
		return nil
	}
	t.Delete, t.Force = true, t.Force || force
	return t.put()
}

// DeleteStray asks for the deletion of a route that a group holds although the registry has another topic of that name.
func (r *Registry) DeleteStray(held protocol.TopicRoute) (Change, error) {
	if t := r.Topics[held.Topic]; t.Route == nil || t.Route.ID == held.ID {
		return nil, refused("no other topic %q is registered; delete this one without --stray-on", held.Topic)
	}
	return Tombstone{Route: (&Route{held}).next(protocol.RouteDeleting)}.put(), nil
}
