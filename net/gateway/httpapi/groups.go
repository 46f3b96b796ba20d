package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/clientkit/groupcheck"
	"github.com/mortarmq/mortarmq/internal/clientkit/preview"
	"github.com/mortarmq/mortarmq/internal/parse"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

type groupList struct {
	Groups []groupState `json:"groups"`
	Total  int          `json:"total"`
	View
	Coverage
}

type groupState struct {
	stat.Group
	MemberCount int `json:"member_count"`
}

type sortedGroupsInput struct {
	Paging
	Topic string `query:"topic" maxLength:"255" doc:"Only the groups of this topic"`
	Sort  string `query:"sort" enum:"name,due,lag_ms" default:"name" doc:"A figure sorts largest first, as of the last 1 to 10 s"`
}

func (a *API) listGroups(ctx context.Context, in *sortedGroupsInput) (groupList, error) {
	if err := callerOf(ctx).CheckNames("HTTP list-groups", in.Topic, ""); err != nil {
		return groupList{}, err
	}
	q := coord.Query{Groups: true, OmitGroupParts: true, Topic: in.Topic}
	p, err := a.snapshotPage(ctx, q, in.Paging, order(in.Sort))
	if err != nil {
		return groupList{}, err
	}
	list := groupList{Groups: []groupState{}, Total: p.total, View: p.View, Coverage: p.Coverage}
	for _, g := range p.groups {
		members := g.MemberCount()
		g.Members, g.Partitions = nil, nil
		list.Groups = append(list.Groups, groupState{g, members})
	}
	return list, nil
}

type groupDetail struct {
	stat.Group
	View
}

func (a *API) getGroup(ctx context.Context, in *GroupPath) (groupDetail, error) {
	found, err := a.lookUp(ctx, coord.Query{Groups: true, Topic: in.Topic, Group: in.Group})
	if err != nil {
		return groupDetail{}, err
	}
	for _, g := range found.groups {
		if g.State != "deleting" {
			return groupDetail{g, found.View}, nil
		}
	}
	return groupDetail{}, found.missing(noGroup(in))
}

func noGroup(in *GroupPath) error {
	return fmt.Errorf("topic %q has no group %q: %w", in.Topic, in.Group, protocol.CodeUnknownGroup)
}

type newGroup struct {
	Start    string          `json:"start,omitempty" enum:"earliest,latest"`
	Settings json.RawMessage `json:"settings,omitempty"`
	Convert  bool            `json:"convert,omitempty" doc:"Give the settings also to a group from before feature level 7"`
}

func (a *API) createGroup(ctx context.Context, c *client.Client, in *groupInput[*newGroup]) (Outcome, error) {
	body := cmp.Or(in.Body, &newGroup{})
	s, err := readSettings(body.Settings)
	if err != nil {
		return Outcome{}, err
	}
	opts, start := client.GroupOptions{Settings: s.declared, Convert: body.Convert}, cmp.Or(body.Start, s.start)
	if s.start != "" && s.start != start {
		return Outcome{}, invalid("start is %s, but %s in the settings: keep one", start, s.start)
	}
	if start == "latest" {
		opts.Start = protocol.StartLatest
	}
	if err := groupcheck.SameStart(ctx, c, in.Topic, in.Group, start); err != nil {
		return Outcome{}, err
	}
	now, err := c.DeclareGroup(ctx, in.Topic, in.Group, opts)
	// To the broker, a setting that is left to its default differs from one that has the default's value.
	if errors.Is(err, protocol.CodeGroupExistsMismatch) && !errors.Is(err, client.ErrInvalidGroupSettings) {
		if g, missing := a.getGroup(ctx, &in.GroupPath); missing == nil && g.Settings != nil && sameSettings(body.Settings, g.Settings) {
			err = nil
		}
	}
	return created(now), err
}

type groupPatch topicPatch

type updateGroupInput struct {
	GroupPath
	DryRunQuery
	Body groupPatch
}

func (a *API) updateGroup(ctx context.Context, c *client.Client, in *updateGroupInput) (Outcome, error) {
	s, err := readSettings(in.Body.Settings)
	if err != nil {
		return Outcome{}, err
	}
	if s.start != "" {
		g, err := a.getGroup(ctx, &in.GroupPath)
		if err != nil {
			return Outcome{}, err
		}
		if g.Settings != nil && g.Settings.Start != s.start {
			return Outcome{}, invalid("start is where the group began, and cannot be changed: reset the group instead")
		}
	}
	if in.DryRun {
		e, err := c.PreviewUpdateGroup(ctx, in.Topic, in.Group, s.declared)
		return dryRunResult(preview.GroupUpdate(in.Topic, in.Group, &e), err)
	}
	return Outcome{Result: "updated"}, c.UpdateGroup(ctx, in.Topic, in.Group, s.declared)
}

func parsePosition(name, text string, now time.Time) (client.ResetTarget, error) {
	switch text {
	case "earliest":
		return client.Earliest(), nil
	case "latest":
		return client.Latest(), nil
	}
	if seq, err := strconv.ParseUint(text, 10, 63); err == nil {
		return client.AtSequence(max(seq, 1)), nil
	}
	t, err := parseTime(name, text, now)
	if err != nil || t.IsZero() {
		return client.ResetTarget{}, invalid("%s is %.64q: use earliest, latest, a sequence, a time such as 2026-01-31T12:00:00Z, or an age such as 90m", name, text)
	}
	return client.AtTime(t), nil
}

// parseTime reads a time or an age; "" is the zero time. It refuses a time without a zone, because the caller's zone is not known.
func parseTime(name, text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	t, local, err := parse.Time(text, now)
	if err != nil || local {
		return t, invalid("%s is %.64q: use a time with a zone, such as 2026-01-31T12:00:00Z, or an age such as 90m", name, text)
	}
	return t, nil
}

// parseRange reads the parameters since and until.
func parseRange(since, until string, now time.Time) (from, to time.Time, err error) {
	if from, err = parseTime("since", since, now); err == nil {
		to, err = parseTime("until", until, now)
	}
	return from, to, err
}
