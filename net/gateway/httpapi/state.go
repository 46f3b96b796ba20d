package httpapi

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/admin"
)

func (a *API) snapshot(ctx context.Context, q coord.Query) (*admin.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	snap, err := admin.Listing(ctx, a.opts.Source, q)
	if err != nil {
		return snap, fmt.Errorf("broker state unavailable: %w", err)
	}
	return snap, nil
}

// entry names a topic, or a group of it.
type entry struct{ topic, group string }

// listPage is one page of topics or groups.
type listPage struct {
	topics []stat.Topic
	groups []stat.Group
	total  int
	View
	Coverage
}

func (e entry) compare(o entry) int {
	if e.group != o.group {
		return strings.Compare(e.group, o.group)
	}
	return strings.Compare(e.topic, o.topic)
}

// snapshotPage returns one page of the topics or groups that q asks for and the caller may see. Collecting statistics pauses delivery, so a
// first pass gets only the names.
func (a *API) snapshotPage(ctx context.Context, q coord.Query, p Paging, by order) (out listPage, err error) {
	var all []entry
	q.Filter = &coord.Filter{Keep: func(topic, group string) bool {
		all = append(all, entry{topic, group})
		return false
	}}
	base, err := a.snapshot(ctx, q)
	if err != nil {
		return out, err
	}
	whole, err := a.whole(ctx, base, q.Topic, "")
	if err != nil {
		return out, err
	}
	base.Kafka = nil // it can be large, and the second snapshot may have to wait
	all = slices.DeleteFunc(all, func(e entry) bool { return base.Placement.Spans(e.topic) })
	if q.Topics {
		out.topics = whole.topics
	} else {
		out.groups = whole.groups
	}
	for _, t := range out.topics {
		all = append(all, entry{t.Name, ""})
	}
	for _, g := range out.groups {
		all = append(all, entry{g.Topic, g.Group})
	}
	who := callerOf(ctx)
	all = slices.DeleteFunc(all, func(e entry) bool {
		return (!strings.Contains(e.topic, p.Contains) && !strings.Contains(e.group, p.Contains)) || !who.sees(e.topic, e.group)
	})
	first, err := by.firstEntries(ctx, a.monitor, all, min(p.Offset, len(all))+p.Limit, out)
	if err != nil {
		return out, err
	}
	wanted := map[entry]bool{}
	for _, e := range page(first, p) {
		wanted[e] = true
	}
	q.Filter = &coord.Filter{Keep: func(topic, group string) bool { return wanted[entry{topic, group}] && !base.Placement.Spans(topic) }}
	snap, err := a.snapshot(ctx, q)
	if err != nil {
		return out, err
	}
	out.topics = append(slices.DeleteFunc(out.topics, func(t stat.Topic) bool { return !wanted[entry{t.Name, ""}] }), snap.Topics()...)
	out.groups = append(slices.DeleteFunc(out.groups, func(g stat.Group) bool { return !wanted[entry{g.Topic, g.Group}] }), snap.Groups()...)
	stat.MarkShareGroups(out.groups, snap.Kafka)
	by.sortPage(out)
	out.total, out.View, out.Coverage = len(all), View{stale(snap)}, whole.Coverage
	return out, nil
}

// stale reports whether a snapshot may lack the newest changes.
func stale(snap *admin.Snapshot) bool { return snap.LeaderID != snap.NodeID || snap.NoMajority }

// View says how current a response is.
type View struct {
	Stale bool `json:"stale" doc:"This node is not the leader: it may lack the newest changes, and it does not know which members are connected"`
}
