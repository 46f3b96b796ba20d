package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/messages"
	"github.com/mortarmq/mortarmq/internal/parse"
	"github.com/mortarmq/mortarmq/protocol"
)

// topicSettingsFlags are a topic's settings as flags.
type topicSettingsFlags struct {
	durability, retention, unread string
	keyHash                       string
	bytes                         uint64
	index                         bool
	maxKey                        uint16
	kafka                         kafkaConfigEdits
}

func (s *topicSettingsFlags) add(c *cobra.Command) {
	f := c.Flags()
	f.StringVar(&s.durability, "durability", "", "default durability of publishes: memory, local or quorum")
	f.BoolVar(&s.index, "index", false, "index messages by key and id, for 'mortarmq find'")
	f.Uint16Var(&s.maxKey, "max-key-bytes", 0, "longest key from Kafka producers, 255 to 65535; "+
		"it cannot be lowered, and above 255 it excludes consumers of protocol version 1")
	f.StringVar(&s.retention, "retention", "", "remove messages older than this `duration`, or keep them forever")
	f.Uint64Var(&s.bytes, "retention-bytes", 0,
		"remove the oldest messages of a partition beyond this size; 0 is no limit")
	f.StringVar(&s.unread, "retention-unread", "",
		"what retention does with messages that a group has not finished: keep or delete")
	f.StringArrayVar((*[]string)(&s.kafka), "kafka-config", nil,
		"set a Kafka topic config, given as `name=value`, or restore its default, given as name; repeatable")
	addCompactionFlags(f)
	cli.AcceptSize(f, "retention-bytes")
	cli.Keywords(c, "durability", "memory", "local", "quorum")
	cli.Keywords(c, "retention-unread", "keep", "delete")
}

// addForCreate is add, with the settings that cannot change later.
func (s *topicSettingsFlags) addForCreate(c *cobra.Command) {
	s.add(c)
	c.Flags().StringVar(&s.keyHash, "key-hash", "", "how producers map keys to partitions: fnv1a, the default, "+
		"or murmur2, as Kafka's Java client does; it cannot be changed")
	cli.Keywords(c, "key-hash", "fnv1a", "murmur2")
}

// named returns the settings that were given. The broker checks them.
func (s *topicSettingsFlags) named(f *pflag.FlagSet, topic string) (namedSettings, error) {
	settings := clientadmin.TopicSettings{
		Index:           ifGiven(f, "index", s.index),
		MaxKeyBytes:     ifGiven(f, "max-key-bytes", int(s.maxKey)),
		RetentionBytes:  ifGiven(f, "retention-bytes", s.bytes),
		RetentionUnread: clientadmin.Unread(s.unread),
	}
	if s.durability != "" {
		var err error
		settings.Durability, err = messages.ParseDurability(s.durability)
		if err != nil {
			return nil, err
		}
	}
	if f.Changed("key-hash") {
		settings.KeyHash = new(client.KeyHash)
		if settings.KeyHash.UnmarshalText([]byte(s.keyHash)) != nil {
			return nil, exit.Usagef("--key-hash is %q: use fnv1a or murmur2", s.keyHash)
		}
	}
	var err error
	settings.Kafka, err = s.kafka.values()
	if err != nil {
		return nil, err
	}
	if f.Changed("retention") {
		d, err := parseRetention(s.retention)
		if err != nil {
			return nil, err
		}
		if d == 0 && strings.HasPrefix(topic, protocol.DLQPrefix) {
			d = forever // 0 is the broker's default there
		}
		settings.Retention = new(wholeMillis(d))
	}
	if f.Changed("retention-unread") && s.unread != "keep" && s.unread != "delete" {
		return nil, exit.Usagef("--retention-unread is %q: use keep or delete", s.unread)
	}
	if err := readCompactionFlags(f, &settings); err != nil {
		return nil, err
	}
	return nameSettings(settings)
}

// parseRetention returns 0 for no limit. It refuses a duration such as 0s, which reads as if nothing were kept.
func parseRetention(text string) (time.Duration, error) {
	if text == "forever" || text == "0" {
		return 0, nil
	}
	d, err := parse.Duration(text)
	if err != nil || d < time.Millisecond {
		return 0, exit.Usagef("--retention is %q: use a duration such as 36h or 7d, or forever", text)
	}
	return d, nil
}

// json returns the settings for create and set, nil if none was given.
func (s *topicSettingsFlags) json(f *pflag.FlagSet, topic string) ([]byte, error) {
	settings, err := s.named(f, topic)
	if err != nil {
		return nil, err
	}
	if f.Changed("retention-unread") && strings.HasPrefix(topic, protocol.DLQPrefix) && !f.Changed("retention") &&
		!f.Changed("retention-bytes") {
		return nil, exit.Usagef("on a dead-letter topic, --retention-unread requires --retention or --retention-bytes")
	}
	return settings.json()
}

// forever is the longest possible retention.
const forever = 100 * 365 * 24 * time.Hour

func topicsSet(inv *invocation.Invocation) *cobra.Command {
	var settings topicSettingsFlags
	c := &cobra.Command{
		Use:   "set NAME [settings]",
		Short: "Replace all of a topic's settings",
		Long: `Replace all settings of a topic or dead-letter topic. Settings that you omit return to their defaults,
and each such change is reported on standard error. To keep them, use 'topics update'.
--index, --max-key-bytes, compaction and Kafka configs change only if you give them.

A shorter retention permanently removes messages within a minute or two. --dry-run says how many.
On a terminal, the command asks first if the change can lose messages, unless --yes is given.

Columns: result (set or dry_run).`,
		Example: `  mortarmq topics set orders --retention 7d --durability local
  mortarmq topics set orders    # restore all defaults`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	settings.add(c)
	change := addChangeFlags(inv, c)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		wish, err := settings.json(c.Flags(), args[0])
		if err != nil {
			return err
		}
		if wish == nil {
			wish = []byte("{}")
		}
		proceed, err := change.confirmTopicSettings(ctx, args[0], wish, settings.kafka, (*client.Client).PreviewSetTopic)
		if !proceed {
			return err
		}
		return replaceSettings(ctx, inv, c.Flags(), topicSettings, args[0], "",
			func(ctx context.Context, c *client.Client) error {
				return changeTopic(ctx, inv, c, args[0], wish, settings.kafka, c.SetTopic)
			})
	})
	return c
}
