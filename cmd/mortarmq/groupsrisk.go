package main

import (
	"context"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
)

// groupRisks is what a change of settings would do to a group.
type groupRisks struct {
	list []metadata.Risk
	// backlog counts the group's unfinished messages. It is 0 if the list is empty.
	backlog uint64
}

// groupChange returns the settings that a group has after a request.
type groupChange func(before *metadata.GroupSettings) (metadata.GroupSettings, error)

// updating is the groupChange of an update with the JSON object patch.
func updating(patch []byte) groupChange {
	return func(before *metadata.GroupSettings) (metadata.GroupSettings, error) {
		named, err := metadata.ParseGroupPatch(patch)
		if err != nil {
			return metadata.GroupSettings{}, err
		}
		return before.Merge(named)
	}
}

// replacing is the groupChange of groups set.
func replacing(settings []byte) groupChange {
	return func(before *metadata.GroupSettings) (metadata.GroupSettings, error) {
		after, err := metadata.ParseGroupSettings(settings)
		named, _ := metadata.ParseGroupPatch(settings) // it fails only if the first does
		return after.Inherit(before, named), err
	}
}

func readGroupSettings(ctx context.Context, c *client.Client, topic, group string) (metadata.GroupSettings, error) {
	text, err := c.GroupSettings(ctx, topic, group)
	if err != nil {
		return metadata.GroupSettings{}, err
	}
	return metadata.ParseGroupSettings(text)
}

func risksOfChange(
	ctx context.Context, c *client.Client, topic, group string, before, after *metadata.GroupSettings,
) (groupRisks, error) {
	risks := groupRisks{list: before.Risks(after)}
	if len(risks.list) == 0 {
		return risks, nil
	}
	groups, err := clientadmin.New(c).Groups(ctx, topic)
	if i := slices.IndexFunc(groups, func(g clientadmin.Group) bool { return g.Name == group }); i >= 0 {
		risks.backlog = groups[i].InFlight + groups[i].Waiting
	}
	return risks, err
}

func (r groupRisks) backlogText() string { return cli.Count(int(r.backlog), "unfinished message") }

// warnGroupRisks precedes a change whose preview was not shown. If what it needs cannot be read, the change goes ahead
// without a warning.
func (f *changeFlags) warnGroupRisks(ctx context.Context, c *client.Client, topic, group string, change groupChange) {
	if f.asks() {
		return
	}
	before, err := readGroupSettings(ctx, c, topic, group)
	if err != nil {
		return
	}
	after, err := change(&before)
	if err != nil { // the broker will refuse it
		return
	}
	risks, _ := risksOfChange(ctx, c, topic, group, &before, &after)
	for _, risk := range risks.list {
		switch {
		case risks.backlog > 0:
			f.inv.Note("warning: group %q has %s, and will %s", group, risks.backlogText(), risk.Effect)
		case risk.Key == string(clientadmin.GroupOrdered): // groups set ends the order without being told to
			f.inv.Note("warning: group %q will %s", group, risk.Effect)
		}
	}
}
