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
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
)

// memberRow is a line of groups describe.
type memberRow struct {
	Member          uint64 `json:"member"`
	AssignmentEpoch uint32 `json:"assignment_epoch"`
	OwnershipEpoch  uint64 `json:"ownership_epoch"`
	Lag             uint64 `json:"lag"`
	ReplicaGroup    string `json:"replica_group,omitempty" column:"-"`
}

// groupPartition is a line of groups describe --partitions.
type groupPartition struct {
	Partition int    `json:"partition"`
	AckFloor  uint64 `json:"ack_floor"` // everything up to it is done
	LastSeq   uint64 `json:"last_seq"`
	Lag       uint64 `json:"lag"`
	Member    uint64 `json:"member"` // 0 where nobody owns it

	ReplicaGroup string `json:"replica_group,omitempty" column:"-"`
}

func (a *app) groupsDescribe() *cobra.Command {
	var topic string
	var partitions, settings, kafka bool
	c := &cobra.Command{
		Use:   "describe GROUP",
		Short: "Show a group's members, progress or settings",
		Long: `List a consumer group's members; a group without members prints none. A summary and a table of the
partitions go to standard error, except with --json.

Columns: member, assignment_epoch, ownership_epoch, lag.

Columns with --partitions: partition, ack_floor (all messages up to it are finished), last_seq, lag,
member (0 if unassigned, as always in a shared group).

Columns with --settings: name, value. With --json the settings are one object.

Columns for a Kafka group: topic, partition, committed (-1 if none), end, lag, member, host.

On a spread topic a consumer is listed once for each replica group, which --json names. An unreachable replica
group is left out and named on standard error, and the exit code is 3.`,
		Example: `  mortarmq groups describe billing
  mortarmq groups describe billing --partitions --json
  mortarmq groups describe billing --topic orders --settings`,
		Args:              names(1),
		ValidArgsFunction: a.completeGroups,
	}
	c.Flags().StringVar(&topic, "topic", "", "topic that the group reads; required if several topics have a group of this name")
	c.Flags().BoolVar(&partitions, "partitions", false, "list the partitions instead of the members")
	c.Flags().BoolVar(&settings, "settings", false, "list the settings instead of the members")
	c.Flags().BoolVar(&kafka, "kafka", false, "describe the Kafka group of this name, even if there is also a native one")
	a.completeFlag(c, "topic", a.topicNames)
	c.RunE = does(func(ctx context.Context, args []string) error {
		if partitions && settings {
			return usagef("--partitions and --settings cannot be used together")
		}
		if kafka && settings {
			return usagef("--kafka and --settings cannot be used together: a Kafka group has no settings")
		}
		if kafka {
			return a.describeKafkaGroup(ctx, args[0], topic)
		}
		g, err := a.findGroup(ctx, args[0], topic)
		if only := (*kafkaOnly)(nil); errors.As(err, &only) && !settings {
			return a.printKafkaGroup(only.group)
		}
		if err != nil {
			return err
		}
		a.noteLagging(g.Lagging)
		if settings {
			return a.printSettings(g)
		}
		if !a.json {
			more := ""
			if g.Delayed > 0 {
				more = fmt.Sprintf(", %d of them delayed", g.Delayed)
			}
			if g.Skipped > 0 {
				more += fmt.Sprintf(", %d skipped by the tag filter", g.Skipped)
			}
			a.note("group %q of topic %q is %s: %s, total lag %d, at most %d in a partition, %d in flight, %d waiting%s%s", g.Group, g.Topic, g.State,
				countOf(g.connected(), "connected member"), g.totalLag(), g.Lag, g.InFlight, g.Waiting, more, g.settingsText())
		}
		if partitions {
			return cmp.Or(printRows(a, g.partitionRows()), incomplete(g.Unreachable))
		}
		if !a.json {
			a.showPartitions(g)
		}
		return cmp.Or(printRows(a, g.memberRows()), incomplete(g.Unreachable))
	})
	return c
}

// findGroup returns the group of a name; topic may be empty where no other one is called so.
func (a *app) findGroup(ctx context.Context, name, topic string) (*groupStats, error) {
	s, err := a.look(ctx, topic, name)
	switch {
	case err == nil && len(s.Groups) == 0 && len(s.KafkaGroups) > 0:
		return nil, refusedf("%w", &kafkaOnly{&s.KafkaGroups[0]})
	case err == nil && len(s.Groups) == 0 && len(s.unreachable) > 0:
		return nil, incomplete(s.unreachable)
	case (errors.Is(err, errNotFound) || err == nil && len(s.Groups) == 0) && topic != "":
		return nil, refusedf("there is no group %q of topic %q: see 'mortarmq groups list'", name, topic)
	case errors.Is(err, errNotFound), err == nil && len(s.Groups) == 0:
		return nil, refusedf("there is no group %q: see 'mortarmq groups list'", name)
	case err != nil:
		return nil, err
	case len(s.Groups) > 1:
		return nil, usagef("several topics have a group %q: choose one with --topic", name)
	}
	return &s.Groups[0], nil
}

// showPartitions draws a table for people; --partitions is for programs.
func (a *app) showPartitions(g *groupStats) {
	type memberKey struct {
		replicaGroup string
		id           uint64
	}
	addrs := make(map[memberKey]string, len(g.Members))
	for _, m := range g.Members {
		addrs[memberKey{m.ReplicaGroup, m.Member}] = m.Addr
	}
	nobody := "-"
	if plain(g.settings()["shared"]) == "true" {
		nobody = "shared"
	}
	w := tabwriter.NewWriter(a.stderr, 0, 0, 2, ' ', 0)
	header := "PARTITION\tACKNOWLEDGED UP TO\tEND\tLAG\tMEMBER\tCONNECTED FROM"
	if len(g.Partitions) > 0 && g.Partitions[0].ReplicaGroup != "" {
		header += "\tREPLICA GROUP"
	}
	fmt.Fprintln(w, header)
	for _, p := range g.Partitions {
		member := nobody
		if p.Member != 0 {
			member = strconv.FormatUint(p.Member, 10)
		}
		fmt.Fprintf(w, "%d\t%d\t%d\t%d\t%s\t%s", p.Partition, p.AckFloor, p.LastSeq, p.Lag, member, cmp.Or(addrs[memberKey{p.ReplicaGroup, p.Member}], "-"))
		if p.ReplicaGroup != "" {
			fmt.Fprint(w, "\t", p.ReplicaGroup)
		}
		fmt.Fprintln(w)
	}
	_ = w.Flush() // as with all that is no result
}

// totalLag is the lag of all partitions together; Lag is the largest one.
func (g *groupStats) totalLag() (n uint64) {
	for _, p := range g.Partitions {
		n += p.Lag
	}
	return n
}

func (g *groupStats) partitionRows() []groupPartition {
	var rows []groupPartition
	for _, p := range g.Partitions {
		rows = append(rows, p.groupPartition)
	}
	return rows
}

func (g *groupStats) memberRows() []memberRow {
	var rows []memberRow
	for _, m := range g.Members {
		rows = append(rows, m.memberRow)
	}
	return rows
}

// settings returns the group's settings by name. Brokers that do not tell them have none.
func (g *groupStats) settings() map[string]json.RawMessage {
	var settings map[string]json.RawMessage
	_ = json.Unmarshal(g.Settings, &settings) // an answer that is no object has none either
	return settings
}

// settingsText is the end of a sentence about the group.
func (g *groupStats) settingsText() string {
	settings := g.settings()
	if settings == nil {
		return ""
	}
	var list []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if value := plain(settings[name]); value != "false" {
			list = append(list, name+" "+value)
		}
	}
	if len(list) == 0 {
		return "; settings: the defaults"
	}
	return "; settings: " + strings.Join(list, ", ")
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

func (a *app) printSettings(g *groupStats) error {
	settings := g.settings()
	if a.json {
		if settings == nil {
			settings = map[string]json.RawMessage{} // {}, not null
		}
		return a.printJSON(settings)
	}
	var b bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&b, "%s\t%s\n", name, plain(settings[name]))
	}
	return a.writePairs(b.Bytes())
}

// countOf is a number with what it counts.
func countOf(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}
