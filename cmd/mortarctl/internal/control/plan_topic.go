package control

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// advanceTopic returns the next step in a topic's life, if one is possible:
//
//	pending -> placing -> active -> deleting -> tombstone
//	              '-> rolled back: failed, or pending again
func (p *planner) advanceTopic(t Topic) step {
	switch {
	case t.Delete:
		return p.delete(t)
	case t.Route == nil && t.Failure == "":
		return p.place(t)
	case t.Route == nil || p.outdated(t.Route):
		return step{}
	}
	if r, first := p.readdress(t.Route, t.Growing); r != nil {
		next := t.withRoute(r)
		next.Growing = first
		return step{change: next.put()}
	}
	if t.Route.State == protocol.RoutePlacing {
		return p.activate(t)
	}
	if s := p.releaseToHome(t); s.change != nil {
		return s
	}
	if t.Growing != "" {
		return p.grow(t)
	}
	if !t.Announced && p.announced(t.Route) {
		t.Announced = true
		return step{change: t.put()}
	}
	for _, group := range sortedKeys(t.Extend) {
		if s := p.extend(t, group); s.change != nil {
			return s
		}
	}
	return step{}
}

func (t Topic) withRoute(r *Route) Topic {
	t.Route, t.Growing, t.Announced = r, "", false
	return t
}

// place chooses the shares of a new topic.
func (p *planner) place(t Topic) step {
	want := &t.Placement
	groups := slices.Clone(want.Groups)
	for _, name := range groups {
		if err := p.checkTakesShares(name); err != nil {
			return fail(t, err)
		}
	}
	if len(groups) == 0 {
		groups = p.members()
	}
	slices.SortStableFunc(groups, func(a, b string) int { return cmp.Compare(p.load[a], p.load[b]) })
	groups = p.orderForKafka(groups, len(want.Groups) > 0)
	count := cmp.Or(want.Spread, min(len(groups), cmp.Or(want.Partitions, MaxGroups)))
	if count == 0 || count > len(groups) {
		return step{}
	}
	total := cmp.Or(want.Partitions, count*DefaultSharePartitions)
	r := &Route{protocol.TopicRoute{Topic: t.Name, ID: p.newID(), Epoch: 1, State: protocol.RoutePlacing, KeyPartitions: uint16(total)}}
	for i, name := range groups[:count] {
		g, partitions := p.Groups[name], total/count
		if i < total%count {
			partitions++
		}
		r.Shares = append(r.Shares, g.share(partitions))
		p.load[name] += partitions
	}
	if err := r.Validate(); err != nil {
		return fail(t, err)
	}
	return step{change: t.withRoute(r).put()}.logs(slog.LevelInfo, logevent.ControlTopicPlacing, "placing topic", "topic", t.Name, "groups", groups[:count], "partitions", total)
}

// fail records why a request was given up.
func fail(t Topic, cause error) step {
	t.Failure = clip(cause.Error())
	return step{change: t.put()}.logs(slog.LevelWarn, logevent.ControlRolledBack, "request rolled back", "topic", t.Name, "error", cause)
}

func refusedBy(group string, refusal error) error {
	return fmt.Errorf("replica group %q refused the topic: %w", group, refusal)
}

// activate ends the placement once all shares exist and no group that is up has another topic of this name. It does not wait for a
// group without a share that is down: a clash there is reported when the group returns, and harms neither topic.
func (p *planner) activate(t Topic) step {
	r := t.Route
	rollBack := func(s step) step {
		maps.Copy(s.change, Tombstone{Route: r.next(protocol.RouteDeleting), RolledBack: true}.put())
		return s
	}
	for _, name := range sortedKeys(p.Groups) {
		_, holder := t.Share(name)
		if o, ok := p.offer(name, r); ok && o.refusal != nil && (holder || nameTaken(o.refusal)) {
			return rollBack(fail(t.withRoute(nil), refusedBy(name, o.refusal)))
		}
		if holder && !p.up(name) && len(t.Placement.Groups) == 0 {
			return rollBack(step{change: t.withRoute(nil).put()}).
				logs(slog.LevelWarn, logevent.ControlRolledBack, "replica group went down during placement; placing the topic again", "topic", t.Name, "group", name)
		}
	}
	if !p.holdersAccepted(r) || !p.announced(r) {
		return step{}
	}
	return step{change: t.withRoute(r.next(protocol.RouteActive)).put()}.logs(slog.LevelInfo, logevent.ControlTopicActive, "topic is active", "topic", t.Name)
}

// readdress returns the route with its groups' current addresses and cluster ids, or nil if it has them. Only groups that are up count,
// so an outdated registry cannot replace working addresses.
//
// first is the group that must accept the route before clients learn of it. A restored group must, one at a time: its backup may have
// another topic of this name, which readers would take for the share.
func (p *planner) readdress(r *Route, growing string) (next *Route, first string) {
	first = growing
	for i, s := range r.Shares {
		g := p.Groups[s.Group]
		if !p.up(s.Group) || (s.ClusterID == g.ClusterID && slices.Equal(s.Addrs, g.Addrs)) {
			continue
		}
		if s.ClusterID != g.ClusterID && r.State == protocol.RouteActive {
			if first = cmp.Or(first, s.Group); first != s.Group {
				continue
			}
		}
		if next == nil {
			next = r.next(r.State)
		}
		next.Shares[i] = g.share(int(s.Partitions))
	}
	if next != nil && next.Validate() != nil {
		return nil, "" // the addresses make it too long; clients keep the previous ones
	}
	return next, first
}

// extend appends a share once its group holds the current route. That rules out a clash of names, which matters because a share can
// never be taken back once it exists.
func (p *planner) extend(t Topic, group string) step {
	g, partitions := p.Groups[group], t.Extend[group]
	t.Extend = maps.Clone(t.Extend)
	delete(t.Extend, group)
	if _, ok := t.Share(group); ok {
		return step{change: t.put()}
	}
	if err := p.checkTakesShares(group); err != nil {
		return fail(t, err)
	}
	o, ok := p.offer(group, t.Route)
	if !ok {
		return step{}
	}
	if o.refusal != nil {
		return fail(t, refusedBy(group, o.refusal))
	}
	r := t.Route.next(protocol.RouteActive)
	r.Shares = append(r.Shares, g.share(partitions))
	if err := r.Validate(); err != nil {
		return fail(t, err)
	}
	t = t.withRoute(r)
	t.Growing, t.ExtendedTo = group, g.ClusterID
	return step{change: t.put()}.logs(slog.LevelInfo, logevent.ControlTopicExtended, "extending topic", "topic", t.Name, "group", group, "partitions", partitions)
}

// grow ends an extension when its group accepts the route. If the group refuses the share, the next epoch withdraws it. That epoch too goes
// to this group first, because until then a delayed request can still create the share; if one has, the share is appended again. A group that
// does not answer may have the share and messages in it, so it is waited for.
func (p *planner) grow(t Topic) step {
	group := t.Growing
	g, registered := p.Groups[group]
	_, appended := t.Share(group)
	o, answered := p.offer(group, t.Route)
	switch {
	case answered && o.refusal == nil, !registered && !appended:
		t.Growing = ""
		return step{change: t.put()}
	case !answered:
		return step{}
	}
	r := t.Route.next(protocol.RouteActive)
	named := func(s protocol.Share) bool { return s.Group == group }
	held, ok := p.heldBy(group, t.Route)
	switch stored := slices.IndexFunc(held.Shares, named); {
	case !ok: // it had the route when the extension began, so the refusal is not about the share
	case appended && g.ClusterID != t.ExtendedTo: // a restored group: clients may have used the original's share
	case appended && stored < 0:
		r.Shares = slices.DeleteFunc(r.Shares, named)
		t.Route = r
		return fail(t, refusedBy(group, o.refusal))
	case !appended && stored >= 0:
		r.Shares = append(r.Shares, g.share(int(held.Shares[stored].Partitions)))
		if r.Validate() == nil {
			t.Route, t.Failure = r, ""
			return step{change: t.put()}.logs(slog.LevelInfo, logevent.ControlTopicExtended, "extending topic", "topic", t.Name, "group", group)
		}
	}
	return step{}
}

// delete keeps the name reserved until all shares are gone. Otherwise a returning group could accept messages for the old topic from
// clients that mean a new one.
func (p *planner) delete(t Topic) step {
	r, change := t.Route, Change{topicsDir + t.Name: nil}
	switch {
	case r == nil:
		return step{change: change}
	case r.State == protocol.RoutePlacing: // no share has taken a message
		r = r.next(protocol.RouteDeleting)
	case r.State == protocol.RouteActive:
		return step{change: t.withRoute(r.next(protocol.RouteDeleting)).put()}
	case !t.Force && !p.holdersAccepted(r):
		return step{}
	}
	maps.Copy(change, Tombstone{Route: r}.put())
	return step{change: change}.logs(slog.LevelInfo, logevent.ControlTopicDeleted, "topic deleted", "topic", t.Name)
}
