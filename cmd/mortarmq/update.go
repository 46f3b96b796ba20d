package main

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func topicsUpdate(inv *invocation.Invocation) *cobra.Command {
	var settings topicSettingsFlags
	var grow growFlags
	c := &cobra.Command{
		Use:   "update NAME",
		Short: "Change some of a topic's settings, or add partitions",
		Long: `Change the named settings of a topic or dead-letter topic and keep all others. A dead-letter topic
without a retention of its own uses the broker's dlq_retention_ms, which is unlimited by default.

A shorter retention permanently removes messages within a minute or two. --dry-run says how many.
On a terminal, the command asks first if the change can lose messages, unless --yes is given.

--partitions raises the partition count, which cannot be undone. Keys are then hashed over the new count,
so a key's later messages may overtake its earlier ones. The command asks for confirmation, or needs --yes.
It is refused while a client that cannot follow uses the topic; after --force, restart such clients.

Columns: result (updated or dry_run).`,
		Example: `  mortarmq topics update orders --retention 7d
  mortarmq topics update orders --index
  mortarmq topics update orders --partitions 12 --yes
  mortarmq topics update orders --unset retention-bytes
  mortarmq topics update '$dlq.billing' --retention 30d`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	settings.add(c)
	grow.add(c.Flags())
	change := addChangeFlags(inv, c)
	unset := unsetFlag(c, topicSettings)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		named, err := settings.named(c.Flags(), args[0])
		if err != nil {
			return err
		}
		if grows, err := grow.given(c.Flags(), len(named)+len(*unset) > 0); err != nil {
			return err
		} else if grows {
			return grow.run(ctx, change, args[0])
		}
		patch, err := named.patch(topicSettings, *unset)
		if err != nil {
			return err
		}
		proceed, err := change.confirmTopicSettings(ctx, args[0], patch, settings.kafka, (*client.Client).PreviewUpdateTopic)
		if !proceed {
			return err
		}
		return inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
			return updated(inv, changeTopic(ctx, inv, c, args[0], patch, settings.kafka, c.UpdateTopic))
		})
	})
	return c
}

func unsetFlag(c *cobra.Command, all []setting) *[]string {
	unset := c.Flags().StringSlice("unset", nil,
		"restore the defaults of these settings, given as comma-separated flag `names`")
	cli.CompleteFlag(c, "unset", cli.Choices(flagNames(all)...))
	return unset
}

// patch returns the JSON object for an update, in which null restores a default.
func (s namedSettings) patch(all []setting, unset []string) ([]byte, error) {
	patch, flags := maps.Clone(s), flagNames(all)
	for _, name := range unset {
		i := slices.Index(flags, strings.TrimSpace(name))
		if i < 0 { // the name that describe prints
			i = slices.IndexFunc(all, func(s setting) bool { return string(s.key) == strings.TrimSpace(name) })
		}
		switch {
		case i < 0:
			return nil, exit.Usagef("--unset: unknown setting %q: use %s", name, strings.Join(flags, ", "))
		case s[all[i].key] != nil:
			return nil, exit.Usagef("--%s and --unset %[1]s cannot be used together", flags[i])
		}
		patch[all[i].key] = nil
	}
	if len(patch) == 0 {
		return nil, exit.Usagef("nothing to update: give --%s or --unset", strings.Join(flags, ", --"))
	}
	return patch.json()
}

// updated reports the result of an update.
func updated(inv *invocation.Invocation, err error) error {
	if err != nil {
		return err
	}
	return invocation.PrintRow(inv, settingRow{"updated"})
}
