package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/messages"
	"github.com/mortarmq/mortarmq/internal/clientkit/stall"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// memberRow is a line of groups describe.
type memberRow struct {
	Member          uint64 `json:"member"`
	AssignmentEpoch uint32 `json:"assignment_epoch"`
	OwnershipEpoch  uint64 `json:"ownership_epoch"`
	Lag             uint64 `json:"lag" header:"LARGEST LAG"`
	ReplicaGroup    string `json:"replica_group,omitempty" column:"-"`

	Client string `json:"client,omitempty" column:"terminal"`
	User   string `json:"user,omitempty" column:"terminal"`
	Addr   string `json:"-" column:"terminal" header:"ADDR"`

	Group *groupBacklog `json:"group,omitempty" column:"-"`
}

// groupBacklog is what groups describe --json says of the whole group.
type groupBacklog struct {
	Type     string          `json:"type"`
	State    string          `json:"state"`
	Members  int             `json:"members"`
	TotalLag uint64          `json:"total_lag"`
	Due      uint64          `json:"due"`
	InFlight uint64          `json:"in_flight"`
	Waiting  uint64          `json:"waiting"`
	Delayed  uint64          `json:"delayed"`
	Stall    *messages.Stall `json:"stall,omitempty"`

	OldestDue *stat.OldestDue `json:"oldest_due,omitempty"`
	LimitedBy string          `json:"limited_by,omitempty"`
	LagMs     *int64          `json:"lag_ms,omitempty"`
	// Settings is set only for a terminal.
	Settings json.RawMessage `json:"settings,omitempty"`
}

// groupPartition is a line of groups describe --partitions.
type groupPartition struct {
	Partition int    `json:"partition"`
	AckFloor  uint64 `json:"ack_floor"` // all messages up to it are finished
	LastSeq   uint64 `json:"last_seq"`
	Lag       uint64 `json:"lag"`
	Member    uint64 `json:"member"` // 0 if unassigned

	LagMs        *int64 `json:"lag_ms,omitempty" column:"-"`
	ReplicaGroup string `json:"replica_group,omitempty" column:"-"`
}

func groupsDescribe(inv *invocation.Invocation) *cobra.Command {
	var topic string
	var partitions, settings, kafka bool
	c := &cobra.Command{
		Use:   "describe GROUP",
		Short: "Show a group's members, progress or settings",
		Long: `Show a consumer group's summary, partitions and members. In a pipe only the members are printed, with
the columns below, and the rest goes to standard error. If the group is not moving or is late, the summary
says why. It names a stuck key if you may consume the topic. For a work queue it also shows the job that has
been due longest, and the limit that holds jobs back, if any. The time lag (lag_ms with --json) is how long
the oldest unfinished message has been due.

--json prints the members, each with the group's backlog and that reason under "group". If a group has a
backlog and no members, one element with member 0 stands for the unassigned messages. A terminal gets
that element for an empty group too, and "group" then has the settings.

Columns: member, assignment_epoch, ownership_epoch, lag (of the member's largest partition). A terminal and
--json also show a connected member's client name and user.

Columns with --partitions: partition, ack_floor (all messages up to it are finished), last_seq, lag,
member (0 if unassigned, as always in a shared group).

Columns with --settings: name, value. With --json the settings are one object.

Columns for a Kafka group: topic, partition, committed (-1 if none), end, lag (both -1 if unknown), member,
host. A share group is described as its work queue; --kafka lists the partitions of all its topics.

On a spread topic a consumer is listed once for each replica group, which --json names. An unreachable replica
group is named on standard error, and the exit code is 3. Its partitions are left out, except in a Kafka
group, where they have the last end that the home knows.`,
		Example: `  mortarmq groups describe billing
  mortarmq groups describe billing --partitions --json
  mortarmq groups describe billing --topic orders --settings`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).GroupNames),
	}
	c.Flags().StringVarP(&topic, "topic", "t", "",
		"topic that the group reads; required if several topics have a group of this name")
	c.Flags().BoolVarP(&partitions, "partitions", "p", false, "list the partitions instead of the members")
	c.Flags().BoolVar(&settings, "settings", false, "list the settings instead of the members")
	c.Flags().BoolVar(&kafka, "kafka", false,
		"describe the Kafka group of this name, even if there is also a native one")
	cli.CompleteFlag(c, "topic", admin.New(inv).TopicNames)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if partitions && settings {
			return exit.Usagef("--partitions and --settings cannot be used together")
		}
		if kafka && settings {
			return exit.Usagef("--kafka and --settings cannot be used together: a Kafka group has no settings")
		}
		if kafka {
			return describeKafkaGroup(ctx, inv, args[0], topic)
		}
		g, err := findGroup(ctx, inv, args[0], topic)
		if only := (*kafkaOnly)(nil); errors.As(err, &only) && !settings {
			return printKafkaGroup(inv, only.report)
		}
		if err != nil {
			return err
		}
		noteLagging(inv, g.Lagging)
		if settings {
			return printSettings(inv, g)
		}
		if n := g.HeldBack(); n > 0 {
			inv.Note("an open Kafka transaction holds back %s, which the lag omits", cli.Count(int(n), "message"))
		}
		return cmp.Or(printGroup(inv, g, stallOf(ctx, inv, g), partitions), admin.Incomplete(g.Unreachable))
	})
	return c
}

// stallOf returns why a group is not moving, or nil. A stuck key comes from the client port, which checks the grant.
func stallOf(ctx context.Context, inv *invocation.Invocation, g *admin.Group) *messages.Stall {
	if g.Stall == nil {
		return nil
	}
	s := &messages.Stall{Stall: *g.Stall}
	if s.Reason != stat.CauseStuckKey.Stall {
		return s
	}
	ctx, cancel := context.WithTimeout(ctx, inv.Timeout/3)
	defer cancel()
	c, err := inv.Dial(ctx)
	if err != nil {
		return s
	}
	defer c.Close()
	// --server and --admin may name different brokers.
	if same := stall.In(ctx, c, g.Topic, g.Group, s.Partition)[g.Group]; same != nil && same.Sequence == s.Sequence {
		s.NameKey(ctx, c, g.Topic)
	}
	return s
}

// seeGroupsList ends the error about a missing group. The broker does not reveal the groups of others' topics.
const seeGroupsList = " that your grants cover: see 'mortarmq groups list'"

// findGroup returns the group with a name. topic may be empty if the name is unique.
func findGroup(ctx context.Context, inv *invocation.Invocation, name, topic string) (*admin.Group, error) {
	s, err := admin.New(inv).Describe(ctx, topic, name)
	switch {
	case err == nil && len(s.Groups) == 0 && len(s.KafkaGroups) > 0:
		return nil, exit.Refusedf("%w", &kafkaOnly{s})
	case err == nil && len(s.Groups) == 0 && len(s.Unreachable) > 0:
		return nil, admin.Incomplete(s.Unreachable)
	case (errors.Is(err, admin.ErrNotFound) || (err == nil && len(s.Groups) == 0)) && topic != "":
		return nil, exit.Refusedf("there is no group %q of topic %q%s", name, topic, seeGroupsList)
	case errors.Is(err, admin.ErrNotFound), err == nil && len(s.Groups) == 0:
		return nil, exit.Refusedf("there is no group %q%s", name, seeGroupsList)
	case err != nil:
		return nil, err
	case len(s.Groups) > 1:
		return nil, exit.Usagef("several topics have a group %q: choose one with --topic", name)
	}
	return &s.Groups[0], nil
}

// totalLag is the lag of all partitions together; Lag is the largest one.
func totalLag(g *admin.Group) (n uint64) {
	for _, p := range g.Partitions {
		n += p.Lag
	}
	return n
}

func partitionRows(g *admin.Group) []groupPartition {
	var rows []groupPartition
	for _, p := range g.Partitions {
		rows = append(rows, groupPartition{p.Partition, p.AckFloor, p.LastSeq, p.Lag, p.Member, p.LagMs, p.ReplicaGroup})
	}
	return rows
}

func memberRows(g *admin.Group) []memberRow {
	var rows []memberRow
	for _, m := range g.Members {
		rows = append(rows, memberRow{
			m.Member, m.AssignmentEpoch, m.OwnershipEpoch, m.Lag, m.ReplicaGroup, m.Client, m.User, m.Addr, nil,
		})
	}
	return rows
}

// backlogRows is memberRows for --json. A person at a terminal gets the group even if it is empty, with its settings.
func backlogRows(g *admin.Group, why *messages.Stall, terminal bool) []memberRow {
	whole := &groupBacklog{
		Type: cmp.Or(g.Type, stat.TypeNative), State: g.State, Members: g.MemberCount(), TotalLag: totalLag(g),
		Due: g.Due, InFlight: g.InFlight, Waiting: g.Waiting, Delayed: g.Delayed, Stall: why,
		LagMs: g.LagMs, OldestDue: g.OldestDue, LimitedBy: g.LimitedBy,
	}
	if terminal {
		whole.Settings = g.Settings
	}
	rows := memberRows(g)
	if len(rows) == 0 && (terminal || whole.TotalLag > 0 || why != nil) {
		rows = []memberRow{{Lag: g.Lag}}
	}
	for i := range rows {
		rows[i].Group = whole
	}
	return rows
}

// settingsOf returns the group's settings by name, or nil if the broker does not report them.
func settingsOf(g *admin.Group) map[string]json.RawMessage {
	var settings map[string]json.RawMessage
	_ = json.Unmarshal(g.Settings, &settings) // anything but an object means none
	return settings
}

// plain is a JSON value as a column: a string without its quotes, a list with commas only.
func plain(raw json.RawMessage) string {
	var text string
	var list []json.RawMessage
	switch {
	case json.Unmarshal(raw, &text) == nil:
		return text
	case json.Unmarshal(raw, &list) == nil:
		values := make([]string, len(list))
		for i, v := range list {
			values[i] = plain(v)
		}
		return strings.Join(values, ",")
	default:
		return string(raw)
	}
}

func printSettings(inv *invocation.Invocation, g *admin.Group) error {
	settings := settingsOf(g)
	if inv.JSON {
		if settings == nil {
			settings = map[string]json.RawMessage{} // {}, not null
		}
		return inv.PrintJSON(settings)
	}
	var b bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&b, "%s\t%s\n", name, plain(settings[name]))
	}
	return inv.WritePairs(b.Bytes())
}
