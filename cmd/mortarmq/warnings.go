package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/clientkit/preview"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// The warnings in this file precede a change. If what they need cannot be read, the change goes ahead without them.

type groupOrder struct{ Ordered, Shared bool }

func readGroupOrder(ctx context.Context, c *client.Client, topic, group string) (order groupOrder) {
	if text, err := c.GroupSettings(ctx, topic, group); err == nil {
		_ = json.Unmarshal(text, &order)
	}
	return order
}

// warnResetOrder warns if a reset replays messages to an ordered group, or forgets those that are being handled.
func warnResetOrder(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic, group string,
	target client.ResetTarget, opts client.ResetOptions) {
	if (target != client.Latest() || opts.Force) && readGroupOrder(ctx, c, topic, group).Ordered {
		inv.Note("warning: group %q is ordered, but a reset does not wait for running handlers, "+
			"and moving back delivers a key's older messages after its newer ones", group)
	}
}

// warnPurgeOrder names the ordered groups whose running handlers a purge may overtake.
func warnPurgeOrder(ctx context.Context, inv *invocation.Invocation, topic string, r *preview.Report) {
	if !slices.ContainsFunc(r.Groups, func(g preview.Group) bool { return !g.Kafka }) {
		return
	}
	_ = inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
		groups, err := clientadmin.New(c).Groups(ctx, topic)
		for _, g := range groups {
			if g.InFlight > 0 && readGroupOrder(ctx, c, topic, g.Name).Ordered {
				inv.Note("warning: group %q is ordered, but a key's next message may start while a purged one "+
					"is still being handled; pause the group and let it finish first", g.Name)
			}
		}
		return err
	})
}

// warnGroupSettings prints the preview of a group's new settings if they have risks, unless a question has shown it.
func (f *changeFlags) warnGroupSettings(
	ctx context.Context, c *client.Client, topic, group string, effectOf effectFunc,
) {
	if f.asks() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, f.inv.Timeout/3) // the rest is for the change
	defer cancel()
	switch e, err := effectOf(ctx, c); {
	case err == nil && len(e.Risks) > 0:
		noteEffect(f.inv, preview.GroupUpdate(topic, group, &e))
	case err != nil && !refusesChange(err): // no warning would look like no risk
		f.inv.Note("cannot preview the change: %v", err)
	}
}

// warnOmitted names the settings of a group that 'groups set' would reset because wish omits them.
func warnOmitted(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic, group string, wish []byte) {
	before, readErr := readGroupSettings(ctx, c, topic, group)
	given, givenErr := metadata.ParseGroupSettings(wish)
	named, namedErr := metadata.ParseGroupPatch(wish)
	if cmp.Or(readErr, givenErr, namedErr) != nil {
		return
	}
	after := given.Inherit(&before, named)
	omitted := slices.DeleteFunc(slices.Clone(groupSettings), func(s setting) bool { return named[string(s.key)] != nil })
	for _, flag := range changedFlags(omitted, before.AppendJSON(nil), after.AppendJSON(nil)) {
		inv.Note("--%s is omitted, so it would return to its default", flag)
	}
}

// warnRetention names the Kafka groups that lag, if settings limit the retention.
func warnRetention(ctx context.Context, inv *invocation.Invocation, topic string, settings []byte) {
	var named namedSettings
	limits := func(key clientadmin.Setting) bool {
		return !slices.Contains([]string{"", "0", "null"}, string(named[key]))
	}
	if json.Unmarshal(settings, &named) != nil ||
		(!limits(clientadmin.TopicRetention) && !limits(clientadmin.TopicRetentionBytes)) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, inv.Timeout/3) // another replica group may be down
	defer cancel()
	c, err := inv.Dial(ctx)
	if err != nil {
		return // the change itself reports that
	}
	defer c.Close()
	groups, err := preview.KafkaGroups(ctx, c, topic)
	if err != nil && !errors.Is(err, client.ErrAccessDenied) { // no warning would look like no loss
		inv.Note("cannot check which Kafka groups would lose unread messages: %v", err)
	}
	for g, t := range stat.KafkaPositions(groups) {
		if t.ShownLag() != 0 {
			inv.Note("warning: retention does not wait for Kafka group %q, which has not read all messages", g.Group)
		}
	}
}
