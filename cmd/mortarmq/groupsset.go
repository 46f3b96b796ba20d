package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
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
	"github.com/mortarmq/mortarmq/internal/clientkit/groupcheck"
	"github.com/mortarmq/mortarmq/internal/parse"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// groupResultRow is the result of groups create.
type groupResultRow struct {
	Result string `json:"result"` // created, existed or mismatch
}

// strategies are the partition assignment strategies.
var strategies = []string{"sticky", "averagely", "circle"}

// groupSettingsFlags are a group's settings as flags.
type groupSettingsFlags struct {
	strategy, retry             string
	maxAttempts, maxMembers     uint16
	ordered, broadcast, shared  bool
	tags                        []string
	lease, handover, idleExpiry time.Duration
	maxAge                      time.Duration
	limits                      limitFlags
}

func (s *groupSettingsFlags) add(inv *invocation.Invocation, f *pflag.FlagSet) {
	f.BoolVar(&s.broadcast, "broadcast", false, "deliver every message to every member, without retries")
	f.BoolVar(&s.shared, "shared", false,
		"let any number of members take single messages from all partitions")
	s.addChangeable(inv, f)
}

func (s *groupSettingsFlags) addChangeable(inv *invocation.Invocation, f *pflag.FlagSet) {
	f.StringVar(&s.strategy, "strategy", "", "partition assignment strategy: sticky, averagely or circle")
	f.Uint16Var(&s.maxAttempts, "max-attempts", 0, "delivery attempts before a message is dead-lettered")
	f.Uint16Var(&s.maxMembers, "max-members", 0,
		"member limit; 0 is the partition count but at least 10, or 1000 with --broadcast and 10000 with --shared")
	f.StringSliceVar(&s.tags, "tags", nil,
		"deliver only messages with one of these comma-separated `tags`, and skip all others")
	f.BoolVar(&s.ordered, "ordered", false,
		"deliver a partition's next message only after the previous one is finished; with --shared, a key's")
	f.StringVar(&s.retry, "retry", "", "delays between attempts: exponential, rocketmq, or a list such as 1s,10s,1m")
	f.Var(cli.Duration{Value: &s.lease}, "lease", "how long a delivery may stay unacknowledged, 1s to 12h")
	f.Var(cli.Duration{Value: &s.handover}, "handover",
		"how long a rebalance waits for running handlers, 1s to 12h; 0 is 3 to 4 seconds")
	f.Var(cli.Duration{Value: &s.idleExpiry}, "idle-expiry",
		"delete the group and its position after this long without members; 0 is never")
	f.Var(cli.Duration{Value: &s.maxAge}, "max-age",
		"skip messages that were stored, or became due, longer ago than this; 0 skips none")
	s.limits.add(inv, f)
}

// complete registers shell completion for the flags.
func (s *groupSettingsFlags) complete(inv *invocation.Invocation, c *cobra.Command) {
	cli.CompleteFlag(c, "topic", admin.New(inv).TopicNames)
	cli.Keywords(c, "strategy", strategies...)
	cli.Keywords(c, "retry", "exponential", "rocketmq")
}

// json returns the settings for create and set, nil if none was given.
func (s *groupSettingsFlags) json(f *pflag.FlagSet) ([]byte, error) {
	settings, err := s.named(f)
	if err != nil {
		return nil, err
	}
	for key, value := range settings {
		if string(value) == "false" {
			delete(settings, key) // --ordered=false alone must not make create compare settings
		}
	}
	return settings.json()
}

// named returns the settings that were given. The broker checks them.
func (s *groupSettingsFlags) named(f *pflag.FlagSet) (namedSettings, error) {
	if f.Changed("strategy") && !slices.Contains(strategies, s.strategy) {
		return nil, exit.Usagef("--strategy is %q: use %s", s.strategy, strings.Join(strategies, ", "))
	}
	if f.Changed("tags") && len(s.tags) == 0 {
		return nil, exit.Usagef(
			"--tags is empty: is a shell variable unset? To remove a filter, use 'groups update --unset tags'")
	}
	settings := clientadmin.GroupSettings{
		Strategy:    clientadmin.Strategy(s.strategy),
		MaxAttempts: ifGiven(f, "max-attempts", int(s.maxAttempts)),
		Ordered:     ifGiven(f, "ordered", s.ordered),
		Broadcast:   ifGiven(f, "broadcast", s.broadcast),
		Shared:      ifGiven(f, "shared", s.shared),
		MaxMembers:  ifGiven(f, "max-members", int(s.maxMembers)),
		Tags:        s.tags,
		Handover:    ifGiven(f, "handover", wholeMillis(s.handover)),
		IdleExpiry:  ifGiven(f, "idle-expiry", wholeMillis(s.idleExpiry)),
		MaxAge:      ifGiven(f, "max-age", s.maxAge),
		Lease:       ifGiven(f, "lease", wholeMillis(s.lease)),
	}
	if err := s.limits.apply(f, &settings); err != nil {
		return nil, err
	}
	switch retry := clientadmin.Retry(s.retry); {
	case !f.Changed("retry"):
	case retry == clientadmin.RetryExponential || retry == clientadmin.RetryRocketMQ:
		settings.Retry = retry
	default:
		for text := range strings.SplitSeq(s.retry, ",") {
			d, err := parse.Duration(text)
			if err != nil {
				return nil, exit.Usagef(
					"--retry is %q: use exponential, rocketmq, or a list of durations such as 1s,10s,1m", s.retry)
			}
			settings.RetryDelays = append(settings.RetryDelays, wholeMillis(d))
		}
	}
	return nameSettings(settings)
}

// wholeMillis drops a fraction of a millisecond, unless that would leave 0, which turns many settings off.
func wholeMillis(d time.Duration) time.Duration { return cmp.Or(d.Truncate(time.Millisecond), d) }

const convertUsage = "also change the kind of a group that a worker created before feature level 7"

func groupsCreate(inv *invocation.Invocation) *cobra.Command {
	var topic, from string
	var settings groupSettingsFlags
	var convert bool
	c := &cobra.Command{
		Use:   "create GROUP --topic TOPIC",
		Short: "Create a consumer group",
		Long: `Create a consumer group if it does not exist. Subscribing also creates a group. A group that was created
without settings takes those that you give, and keeps its position and its workers.

If the group exists with different settings, or was created with a different --from, the result is
mismatch and the exit code is 4. Settings are compared only if you give at least one; omitted ones
then count as their defaults. Use 'groups update' to change settings and 'groups reset' to move the group.

A --retry list has up to 64 delays of 10ms to 24h, and the last one repeats. --ordered without --shared
allows delays up to 30s, which excludes rocketmq. --broadcast and --shared cannot be undone. Both
exclude --strategy and --handover; --broadcast also excludes --ordered, --retry and --max-attempts.

--shared --ordered keeps the order of each key: any member may get any key, and a failing message blocks
only its own. Messages that are delayed or have no key are not ordered. It cannot be changed later.

--max-in-flight and --max-rate limit all workers together, and a job that waits for them uses no attempt.
They need --shared, and a topic that is not spread.

--tags takes up to 64 tags, which must match exactly. Messages without a tag are skipped.

Columns: result (created, existed or mismatch).`,
		Example: `  mortarmq groups create billing --topic orders --from latest
  mortarmq groups create billing --topic orders --ordered --retry 1s,10s,30s --max-attempts 10
  mortarmq groups create workers --topic jobs --shared
  mortarmq groups create senders --topic mail --shared --max-in-flight 3 --max-rate 10/s
  mortarmq groups create accounts --topic payments --shared --ordered
  mortarmq groups create refunds --topic orders --tags returned,cancelled`,
		Args: cli.Names(1),
	}
	c.Flags().StringVarP(&topic, "topic", "t", "", "topic that the group reads (required)")
	c.Flags().StringVar(&from, "from", "earliest", "where the group starts: earliest or latest")
	c.Flags().BoolVar(&convert, "convert", false, convertUsage)
	settings.add(inv, c.Flags())
	settings.complete(inv, c)
	cli.Keywords(c, "from", "earliest", "latest")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if topic == "" {
			return missingTopic()
		}
		start, err := parseGroupStart(from)
		if err != nil {
			return err
		}
		wish, err := settings.json(c.Flags())
		if err != nil {
			return err
		}
		if !c.Flags().Changed("from") {
			from = ""
		}
		opts := client.GroupOptions{Start: start, Settings: wish, Convert: convert}
		return createGroup(ctx, inv, topic, args[0], from, opts)
	})
	return c
}

func parseGroupStart(from string) (protocol.StartPolicy, error) {
	starts := map[string]protocol.StartPolicy{"earliest": protocol.StartEarliest, "latest": protocol.StartLatest}
	start, ok := starts[from]
	if !ok {
		return 0, exit.Usagef("--from is %q: use earliest or latest", from)
	}
	return start, nil
}

// createGroup creates a group, or compares an existing one with the request. An empty from matches any start.
func createGroup(ctx context.Context, inv *invocation.Invocation, topic, name, from string,
	opts client.GroupOptions) error {
	created := false
	err := inv.Request(ctx, func(ctx context.Context, c *client.Client) (err error) {
		if err = groupcheck.SameStart(ctx, c, topic, name, from); err == nil {
			created, err = c.DeclareGroup(ctx, topic, name, opts)
		}
		return err
	})
	if refusal, ok := errors.AsType[groupcheck.Refusal](err); ok {
		return cmp.Or(invocation.PrintRow(inv, groupResultRow{"mismatch"}), exit.Refusedf("%v", refusal))
	}
	return groupCreated(ctx, inv, topic, name, created, err)
}

// groupCreated prints the result of creating a group.
func groupCreated(ctx context.Context, inv *invocation.Invocation, topic, name string, created bool, err error) error {
	row := groupResultRow{"existed"}
	switch {
	case errors.Is(err, protocol.CodeGroupExistsMismatch):
		if exists, existsErr := groupExists(ctx, inv, topic, name); existsErr == nil && exists && !impossible(err) {
			if err := invocation.PrintRow(inv, groupResultRow{"mismatch"}); err != nil {
				return err
			}
			if !strings.Contains(err.Error(), "groups update") { // the broker says that no update would help
				return exit.Refusedf("%w", err)
			}
			return exit.Refusedf("%w; see 'mortarmq groups describe %s --topic %s --settings', "+
				"and change settings with 'mortarmq groups update %s --topic %s'",
				err, name, topic, name, topic)
		}
		return settingsError(inv, err)
	case err != nil:
		return inv.BrokerError(err)
	case created:
		row.Result = "created"
	}
	return invocation.PrintRow(inv, row)
}

// impossible reports whether err rejects invalid settings. A mismatch with an existing group has the same code.
func impossible(err error) bool {
	var refusal *client.Error
	return errors.As(err, &refusal) && refusal.Code == protocol.CodeGroupExistsMismatch &&
		strings.HasPrefix(refusal.Message, "group settings: ")
}

// settingsError is BrokerError, but omits an error code that would wrongly suggest an existing group.
func settingsError(inv *invocation.Invocation, err error) error {
	var refusal *client.Error
	if impossible(err) && errors.As(err, &refusal) {
		return exit.Refusedf("%s", refusal.Message)
	}
	return inv.BrokerError(err)
}

// groupChangeError is settingsError, but does not call a Kafka group missing.
func groupChangeError(ctx context.Context, inv *invocation.Invocation, topic, name string, err error) error {
	if errors.Is(err, client.ErrUnknownGroup) {
		ctx, cancel := context.WithTimeout(ctx, inv.Timeout/3)
		defer cancel()
		s, statsErr := admin.New(inv).NewestStats(ctx, topic, name)
		if statsErr == nil && len(s.KafkaGroups) > 0 && s.KafkaGroups[0].Type != stat.TypeShare {
			return exit.Refusedf("%q is a Kafka group, which has no settings and cannot be paused: "+
				"stop or configure its consumers instead", name)
		}
	}
	return settingsError(inv, err)
}

// groupExists helps to tell a settings mismatch from invalid settings.
func groupExists(ctx context.Context, inv *invocation.Invocation, topic, name string) (bool, error) {
	list, err := admin.New(inv).Groups(ctx, topic)
	for _, r := range list.Rows {
		if r.Group == name && !r.IsKafka() {
			return true, nil
		}
	}
	return false, err
}

func groupsSet(inv *invocation.Invocation) *cobra.Command {
	var topic string
	var settings groupSettingsFlags
	c := &cobra.Command{
		Use:   "set GROUP --topic TOPIC [settings]",
		Short: "Replace all of a group's settings",
		Long: `Replace the settings of a consumer group. Settings that you omit return to their defaults, and each
such change is reported on standard error. To keep them, use 'groups update'. Only --handover,
--idle-expiry, --max-age, --max-in-flight, --max-members, --max-rate, --shared and --tags keep their
values when omitted, as does --ordered in a shared group. A paused group stays paused. A broadcast
group needs --broadcast every time.

Members stay connected. New settings apply from the next attempt; a new strategy causes a rebalance.
On a terminal, the command asks first if the group could skip or reorder messages, unless --yes is given.

Columns: result (set or dry_run).`,
		Example: `  mortarmq groups set billing --topic orders --ordered --max-attempts 10
  mortarmq groups set billing --topic orders    # restore the defaults`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).GroupNames),
	}
	c.Flags().StringVarP(&topic, "topic", "t", "", "topic that the group reads (required)")
	settings.add(inv, c.Flags())
	settings.complete(inv, c)
	change := addChangeFlags(inv, c)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if topic == "" {
			return missingTopic()
		}
		settings.limits.implyShared = true
		wish, err := settings.json(c.Flags())
		if err != nil {
			return err
		}
		if wish == nil {
			wish = []byte("{}")
		}
		effectOf := func(ctx context.Context, c *client.Client) (client.Effect, error) {
			return c.PreviewSetGroup(ctx, topic, args[0], wish)
		}
		proceed, err := change.confirmGroupSettings(ctx, topic, args[0],
			func(ctx context.Context, c *client.Client) (client.Effect, error) {
				if err := settings.limits.checkImplied(ctx, c, topic, args[0]); err != nil {
					return client.Effect{}, err
				}
				e, err := effectOf(ctx, c)
				if err == nil && (change.dryRun || len(e.Risks) > 0) {
					warnOmitted(ctx, inv, c, topic, args[0], wish)
				}
				return e, err
			})
		if !proceed {
			return err
		}
		return replaceSettings(ctx, inv, c.Flags(), groupSettings, topic, args[0],
			func(ctx context.Context, c *client.Client) error {
				err := settings.limits.checkImplied(ctx, c, topic, args[0])
				if err == nil {
					change.warnGroupSettings(ctx, c, topic, args[0], effectOf)
					err = c.SetGroup(ctx, topic, args[0], wish)
				}
				return groupChangeError(ctx, inv, topic, args[0], err)
			})
	})
	return c
}
