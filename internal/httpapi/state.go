package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/admin"
)

func (a *API) snapshot(ctx context.Context, q coord.Query) (*admin.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	snap, err := a.opts.Source.Snapshot(ctx, q)
	if err != nil {
		return snap, fmt.Errorf("broker state unavailable: %w", err)
	}
	return snap, nil
}

// entry names a topic, or a group of it.
type entry struct{ topic, group string }

// snapshotPage takes a snapshot of one page of the topics or groups that q asks for and the caller may see, and returns their total number.
// Collecting statistics pauses delivery, so a first pass gets only the names.
func (a *API) snapshotPage(ctx context.Context, q coord.Query, p Paging) (*admin.Snapshot, int, error) {
	var all []entry
	q.Filter = &coord.Filter{Keep: func(topic, group string) bool {
		all = append(all, entry{topic, group})
		return false
	}}
	if _, err := a.snapshot(ctx, q); err != nil {
		return nil, 0, err
	}
	who := callerOf(ctx)
	all = slices.DeleteFunc(all, func(e entry) bool {
		return !strings.Contains(e.topic, p.Contains) && !strings.Contains(e.group, p.Contains) || !who.sees(e.topic, e.group)
	})
	slices.SortFunc(all, func(x, y entry) int {
		return cmp.Or(strings.Compare(x.group, y.group), strings.Compare(x.topic, y.topic))
	})
	wanted := map[entry]bool{}
	for _, e := range page(all, p) {
		wanted[e] = true
	}
	q.Filter = &coord.Filter{Keep: func(topic, group string) bool { return wanted[entry{topic, group}] }}
	snap, err := a.snapshot(ctx, q)
	return snap, len(all), err
}

// stale reports whether a snapshot may lack the newest changes.
func stale(snap *admin.Snapshot) bool { return snap.LeaderID != snap.NodeID || snap.NoMajority }

// View says how current a response is.
type View struct {
	Stale bool `json:"stale" doc:"This node is not the leader: it may lack the newest changes, and it does not know which members are connected"`
}
