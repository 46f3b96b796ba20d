package control

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// Bounds of what a group's record says about its problems.
const (
	maxProblems   = 8
	maxProblemLen = 1024
)

// step is one change to the registry, with the log record to write once it is committed.
type step struct {
	change  Change
	level   slog.Level
	event   logevent.ID // empty: nothing is logged
	message string
	attrs   []any
}

func (s step) logs(level slog.Level, event logevent.ID, message string, attrs ...any) step {
	s.level, s.event, s.message, s.attrs = level, event, message, attrs
	return s
}

// planner decides what happens next, from one registry and the latest view of each of its groups.
type planner struct {
	*Registry
	views map[string]*view
	load  map[string]int
	newID func() uint64
}

// plan returns the next steps. Any prefix of them may be committed.
func plan(r *Registry, views map[string]*view, newID func() uint64) []step {
	for name, g := range r.Groups {
		if !views[name].describes(&g) {
			return nil // it may hold routes that are newer than the registry's; its syncer reports within a timeout
		}
	}
	p := &planner{r, views, r.Load(), newID}
	if steps := p.adoptKafka(); len(steps) > 0 {
		return steps
	}
	if steps := p.adopt(); len(steps) > 0 {
		return steps
	}
	if steps := p.adoptSuccessors(); len(steps) > 0 {
		return steps
	}
	steps := []step{p.readdressKafka()}
	for _, name := range sortedKeys(r.Topics) {
		steps = append(steps, p.advanceTopic(r.Topics[name]))
	}
	for _, id := range sortedKeys(r.Tombstones) {
		steps = append(steps, p.advanceTombstone(r.Tombstones[id]))
	}
	// Groups come last: once one is reported up, its routes have been adopted and its addresses are in the routes.
	for _, name := range sortedKeys(r.Groups) {
		steps = append(steps, p.advanceGroup(r.Groups[name]))
	}
	return slices.DeleteFunc(steps, func(s step) bool { return s.change == nil })
}

func (p *planner) up(group string) bool {
	_, registered := p.Groups[group]
	return registered && p.views[group].down == nil
}

// members returns the sorted names of the groups that are up and not leaving.
func (p *planner) members() []string {
	return slices.DeleteFunc(sortedKeys(p.Groups), func(name string) bool { return !p.up(name) || p.Groups[name].Leaving })
}

// offer returns the outcome of offering the current epoch of a route to a group, if that has happened.
func (p *planner) offer(group string, r *Route) (offer, bool) {
	if !p.up(group) {
		return offer{}, false
	}
	v := p.views[group]
	o, ok := v.offers[r.ID]
	// A refusal counts only if it is from this revision, since the operator may have removed its cause before repeating a request.
	return o, ok && o.epoch == r.Epoch && (o.refusal == nil || v.revision == p.Revision)
}

func (p *planner) accepted(group string, r *Route) bool {
	o, ok := p.offer(group, r)
	return ok && o.refusal == nil
}

func (p *planner) holdersAccepted(r *Route) bool {
	return !slices.ContainsFunc(r.Shares, func(s protocol.Share) bool { return !p.accepted(s.Group, r) })
}

// announced reports whether every group that is up has been offered the route.
func (p *planner) announced(r *Route) bool {
	return !slices.ContainsFunc(p.members(), func(name string) bool {
		_, ok := p.offer(name, r)
		return !ok
	})
}

// adopt copies routes into the registry that it lacks or has in an older epoch, as after etcd was emptied or restored.
func (p *planner) adopt() []step {
	var steps []step
	newest := map[string]protocol.TopicRoute{}
	for _, group := range sortedKeys(p.Groups) {
		for name, held := range p.views[group].held {
			if t, ok := p.Tombstones[FormatID(held.ID)]; ok && t.covers(&held) {
				continue
			}
			if p.distrust(group, &held) != "" {
				continue
			}
			best, found := newest[name]
			if t := p.Topics[name]; !found && t.Route != nil {
				best, found = t.Route.TopicRoute, true
			}
			if !found || (held.ID == best.ID && held.Epoch > best.Epoch && held.State >= best.State) {
				newest[name] = held
			}
		}
	}
	for _, name := range sortedKeys(newest) {
		r, t := &Route{newest[name]}, p.Topics[name]
		if t.Route == nil { // a request under this name was not meant for the topic that has turned up
			t = adopted(r)
		}
		t.Delete = t.Delete || r.State == protocol.RouteDeleting
		change := t.withRoute(r).put()
		change[tombstonesDir+FormatID(r.ID)] = nil
		steps = append(steps, step{change: change}.logs(slog.LevelWarn, logevent.ControlRouteAdopted, "route adopted from the brokers", "topic", name, "epoch", r.Epoch))
	}
	return steps
}

// distrust says why a group's copy of a route may not replace the registry's, and what to do. It returns "" if it may, or if it is no newer.
// A route tells clients where to send their tokens, and can delete the topic.
func (p *planner) distrust(group string, held *protocol.TopicRoute) string {
	t := p.Topics[held.Topic]
	if t.Route == nil || held.ID != t.Route.ID || held.Epoch <= t.Route.Epoch {
		return ""
	}
	// A group with a pending extension may be the only one to have it, if etcd was restored from a snapshot.
	if _, holder := t.Share(group); !holder && t.Extend[group] == 0 {
		return "the registry has no share of it there; if the topic was being extended to this group, repeat 'mortarctl topics extend'"
	}
	for _, s := range held.Shares {
		if _, ok := p.Groups[s.Group]; !ok {
			return fmt.Sprintf("it names replica group %q, which is not registered; if that group is yours, add it with 'mortarctl groups add'", s.Group)
		}
	}
	return ""
}

// outdated reports whether a share holder has a newer route that could not be adopted. A new epoch would then conflict with that one.
func (p *planner) outdated(r *Route) bool {
	return slices.ContainsFunc(r.Shares, func(s protocol.Share) bool {
		held, ok := p.heldBy(s.Group, r)
		return ok && held.Epoch > r.Epoch
	})
}

// heldBy returns a group's copy of a route, in whatever epoch.
func (p *planner) heldBy(group string, r *Route) (protocol.TopicRoute, bool) {
	if !p.up(group) {
		return protocol.TopicRoute{}, false
	}
	held, ok := p.views[group].held[r.Topic]
	return held, ok && held.ID == r.ID
}

func (p *planner) advanceTombstone(t Tombstone) step {
	done, announced := true, true
	for name := range p.Groups {
		o, ok := p.offer(name, t.Route)
		done = done && ok && o.removal && o.refusal == nil
		announced = announced && ((ok && o.removal) || !p.up(name))
	}
	switch {
	case done:
		return step{change: Change{tombstonesDir + FormatID(t.Route.ID): nil}}
	case announced && !t.Announced:
		t.Announced = true
		return step{change: t.put()}
	}
	return step{}
}

func (p *planner) advanceGroup(g Group) step {
	v, before := p.views[g.Name], g
	if g.Leaving && v.down == nil {
		if len(v.held) == 0 && p.load[g.Name] == 0 {
			return step{change: Change{groupsDir + g.Name: nil}}.logs(slog.LevelInfo, logevent.ControlGroupRemoved, "replica group removed", "group", g.Name)
		}
		g.Leaving = p.load[g.Name] == 0 // an adopted route has a share here
	}
	g.Health, g.Problems, g.Lagging, g.Kafka = Up, p.problems(v), v.lagging, p.kafkaHealth(&g)
	if v.down != nil {
		g.Health = Down
		if before.Health == Down {
			g.Problems = before.Problems // the wording of connection errors varies, and is not worth a write each time
		}
	}
	s := step{change: g.put()}
	switch {
	case g.Health == Down && before.Health != Down:
		return s.logs(slog.LevelWarn, logevent.ControlGroupDown, "replica group is down", "group", g.Name, "error", v.down)
	case len(g.Problems) > 0 && !slices.Equal(g.Problems, before.Problems):
		return s.logs(slog.LevelWarn, logevent.ControlRouteRefused, "replica group refuses routes", "group", g.Name, "problems", g.Problems)
	case g.Health != before.Health:
		return s.logs(slog.LevelInfo, logevent.ControlGroupUp, "replica group is up", "group", g.Name)
	case len(g.Lagging) > 0 && len(before.Lagging) == 0:
		return s.logs(slog.LevelWarn, logevent.ControlShareLags, "shares lag behind their topics' definitions",
			"group", g.Name, "topics", g.Lagging)
	case g.Leaving != before.Leaving || len(g.Problems) != len(before.Problems),
		!slices.Equal(g.Lagging, before.Lagging), !g.Kafka.equal(&before.Kafka):
		return s
	}
	return step{}
}

// problems describes why a group is down, or which routes it refuses.
func (p *planner) problems(v *view) (problems []string) {
	if v.down != nil {
		return []string{clip(v.down.Error())}
	}
	for _, o := range slices.SortedFunc(maps.Values(v.offers), func(a, b offer) int { return cmp.Compare(a.topic, b.topic) }) {
		t := p.Topics[o.topic]
		if o.refusal == nil || (!o.removal && t.State() != protocol.RouteActive.String() && !t.Delete) {
			continue // a refused placement is reported with its topic
		}
		text := fmt.Sprintf("topic %q: %v", o.topic, o.refusal)
		if held, ok := v.held[o.topic]; ok && t.Route != nil && held.ID != t.Route.ID {
			text = fmt.Sprintf("topic %q: the group has another spread topic of this name, which is kept; %s",
				o.topic, p.obstacle(t.Route, &held))
		} else if reason := p.distrust(v.group.Name, &held); reason != "" {
			text = fmt.Sprintf("topic %q: the group has a newer route, which is not adopted because %s", o.topic, reason)
		}
		problems = append(problems, clip(text))
	}
	return shorten(problems)
}

// shorten bounds a list of problems for the registry.
func shorten(problems []string) []string {
	if extra := len(problems) - maxProblems; extra > 0 {
		problems = append(problems[:maxProblems], fmt.Sprintf("and %d more", extra))
	}
	return problems
}

// clip shortens a text for the registry. The result is valid UTF-8, so it reads back unchanged.
func clip(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxProblemLen)], "")
}
