package main

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/parse"
	"github.com/mortarmq/mortarmq/protocol"
)

// topicSettingsFlags are a topic's settings as flags.
type topicSettingsFlags struct {
	durability, retention, unread string
	bytes                         uint64
}

func (s *topicSettingsFlags) add(a *app, c *cobra.Command) {
	f := c.Flags()
	f.StringVar(&s.durability, "durability", "", "what its publishes get by default: memory, local or quorum")
	f.StringVar(&s.retention, "retention", "", "for how long messages are kept at least, as 36h or 7d; 0 for good, which is the default, but for dead letters (3 days)")
	f.Uint64Var(&s.bytes, "retention-bytes", 0, "how many bytes of each partition are kept at least; 0 all of them")
	f.StringVar(&s.unread, "retention-unread", "", "messages that a group has yet to finish: keep them, or delete them all the same")
	acceptSize(f, "retention-bytes")
	a.keywords(c, "durability", "memory", "local", "quorum")
	a.keywords(c, "retention-unread", "keep", "delete")
}

// json returns the settings that were given, nil if none was. The broker checks them.
func (s *topicSettingsFlags) json(f *pflag.FlagSet, topic string) ([]byte, error) {
	settings := map[string]any{}
	if s.durability != "" {
		if _, err := parseDurability(s.durability); err != nil {
			return nil, err
		}
		settings["durability"] = s.durability
	}
	if f.Changed("retention") {
		d, err := parse.Duration(s.retention)
		if err != nil || d < 0 {
			return nil, usagef("--retention is %q: use a duration, as 36h or 7d, or 0 to keep messages for good", s.retention)
		}
		if d == 0 && strings.HasPrefix(topic, protocol.DLQPrefix) {
			d = forGood // 0 is the broker's default there
		}
		settings["retention_ms"] = d.Milliseconds()
	}
	if f.Changed("retention-bytes") {
		settings["retention_bytes"] = s.bytes
	}
	if f.Changed("retention-unread") {
		if s.unread != "keep" && s.unread != "delete" {
			return nil, usagef("--retention-unread is %q: use keep or delete", s.unread)
		}
		if strings.HasPrefix(topic, protocol.DLQPrefix) && !f.Changed("retention") && !f.Changed("retention-bytes") {
			return nil, usagef("--retention-unread goes with --retention or --retention-bytes: without them dead letters have the broker's default")
		}
		settings["retention_unread"] = s.unread
	}
	if len(settings) == 0 {
		return nil, nil
	}
	return json.Marshal(settings)
}

// forGood is the longest retention there is.
const forGood = 100 * 365 * 24 * time.Hour

// settingRow is the result of topics set.
type settingRow struct {
	Result string `json:"result"` // set
}

func (a *app) topicsSet() *cobra.Command {
	var settings topicSettingsFlags
	c := &cobra.Command{
		Use:   "set NAME [settings]",
		Short: "Replace a topic's settings; what is left out gets its default: set",
		Long: `Replace the settings of a topic that exists; what is left out gets its default. A shorter retention removes messages
within a minute or two, for good. Dead-letter topics can be set, too.`,
		Example: `  mortarmq topics set orders --retention 7d
  mortarmq topics set '$dlq.billing' --retention 30d --retention-unread delete
  mortarmq topics set '$dlq.billing' --retention 0    # for good
  mortarmq topics set orders    # the defaults again`,
		Args:              names(1),
		ValidArgsFunction: a.completeTopics,
	}
	settings.add(a, c)
	c.RunE = does(func(ctx context.Context, args []string) error {
		wish, err := settings.json(c.Flags(), args[0])
		if err != nil {
			return err
		}
		if wish == nil {
			wish = []byte("{}")
		}
		return a.request(ctx, func(ctx context.Context, c *client.Client) error {
			switch err := c.SetTopic(ctx, args[0], wish); {
			case errors.Is(err, client.ErrUnknownTopic):
				return noTopic(args[0])
			case err != nil:
				return a.brokerError(err)
			}
			return printRow(a, settingRow{"set"})
		})
	})
	return c
}
