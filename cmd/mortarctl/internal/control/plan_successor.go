package control

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// adoptSuccessors replaces each registered topic that was deleted and created again after the registry's state was
// saved, as when etcd was restored from a snapshot.
func (p *planner) adoptSuccessors() (steps []step) {
	successors := map[string]protocol.TopicRoute{}
	for _, group := range sortedKeys(p.Groups) {
		for name, held := range p.views[group].held {
			registered := p.Topics[name].Route
			if registered == nil || registered.ID == held.ID || held.ShareOf(p.Groups[group].ClusterID) < 0 {
				continue
			}
			if t, ok := p.Tombstones[FormatID(held.ID)]; ok && t.covers(&held) {
				continue
			}
			best, found := successors[name]
			if (!found || (best.ID == held.ID && best.Epoch < held.Epoch)) && p.obstacle(registered, &held) == "" {
				successors[name] = held
			}
		}
	}
	for _, name := range sortedKeys(successors) {
		r := &Route{successors[name]}
		change := adopted(r).withRoute(r).put()
		change[tombstonesDir+FormatID(r.ID)] = nil
		// This takes the old route off the groups that hold no share of it.
		maps.Copy(change, Tombstone{Route: p.Topics[name].Route.next(protocol.RouteDeleting)}.put())
		steps = append(steps, step{change: change}.logs(slog.LevelWarn, logevent.ControlRouteAdopted,
			"the registered topic was deleted and created again; route adopted from the brokers",
			"topic", name, "epoch", r.Epoch))
	}
	return steps
}

// obstacle says why another topic of the same name may not replace the registered one. It returns "" if every holder
// of the other topic has it, and no replica group stores a share of the registered one.
func (p *planner) obstacle(registered *Route, other *protocol.TopicRoute) string {
	const conflict = `see "Two topics with one name" in docs/reference/spread-topics.md`
	for _, name := range sortedKeys(p.Groups) {
		held, ok := p.heldBy(name, registered)
		named := slices.ContainsFunc(held.Shares, func(s protocol.Share) bool { return s.Group == name })
		if ok && named && held.State != protocol.RouteDeleting {
			return fmt.Sprintf("replica group %q stores the registered one; %s", name, conflict)
		}
	}
	for _, s := range slices.Concat(other.Shares, registered.Shares) {
		if _, ok := p.Groups[s.Group]; !ok {
			return fmt.Sprintf("to decide between them, add replica group %q with 'mortarctl groups add'", s.Group)
		}
		if !p.up(s.Group) {
			return fmt.Sprintf("to decide between them, start replica group %q", s.Group)
		}
	}
	for _, s := range other.Shares {
		if _, ok := p.heldBy(s.Group, &Route{*other}); !ok {
			return fmt.Sprintf("replica group %q lacks its share of that one; %s", s.Group, conflict)
		}
		if s.ClusterID != p.Groups[s.Group].ClusterID {
			return fmt.Sprintf("it came from a backup of replica group %q; %s", s.Group, conflict)
		}
	}
	return ""
}

// adopted returns the record of a topic that only the brokers knew, without its route.
func adopted(r *Route) Topic {
	t := Topic{Name: r.Topic, Delete: r.State == protocol.RouteDeleting}
	for _, s := range r.Shares {
		t.Placement.Groups = append(t.Placement.Groups, s.Group)
	}
	return t
}
