package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// topicDetail is what topics describe --json prints.
type topicDetail struct {
	topicStats
	Groups []topicGroup `json:"groups"`
}

// topicGroup is a group of a topic.
type topicGroup struct {
	Group   string `json:"group"`
	State   string `json:"state"`
	Lag     uint64 `json:"lag"`
	Members int    `json:"members"`
}

func (a *app) topicsDescribe() *cobra.Command {
	c := &cobra.Command{
		Use:   "describe NAME",
		Short: "Show a topic's settings, partitions and groups",
		Long: `Show a topic's settings, partitions and consumer groups. The first column names the kind of line:

  name, id, state, partitions, durability, created_epoch   followed by the value
  retention_ms, retention_bytes, retention_unread          likewise, if retention is limited
  index                                                    true, if the topic is indexed
  max_key_bytes                                            followed by the value, if it is above 255
  kafka_config                                             followed by name=value, for each Kafka config
  replica_group   name, first partition, number of partitions; only for a spread topic
  partition   number, first_seq, last_seq (0 before the first message), depth (backlog of the slowest group)
  group       name, state, lag, connected members

Groups that keep retention from removing messages are named on standard error. With --json the result
is one object, which lists them under retention_holds.

The partitions of an unreachable replica group are left out. It is named on standard error, and the exit code is 3.
So is a replica group that lags behind the topic's settings and groups, but with exit code 0; --json lists it under lagging.`,
		Example: `  mortarmq topics describe orders
  mortarmq topics describe orders | awk '$1 == "partition" {sum += $4} END {print sum}'
  mortarmq topics describe orders --json`,
		Args:              names(1),
		ValidArgsFunction: a.completeTopics,
	}
	c.RunE = does(func(ctx context.Context, args []string) error {
		s, err := a.look(ctx, args[0], "")
		if err != nil && !errors.Is(err, errNotFound) {
			return err
		}
		var t *topicStats
		if err == nil {
			t, _ = s.topic(args[0])
		}
		if t == nil {
			return noTopic(args[0])
		}
		a.noteLagging(t.Lagging)
		return cmp.Or(a.describeTopic(topicDetail{*t, topicGroups(s)}), incomplete(t.Unreachable))
	})
	return c
}

func topicGroups(s *statsAnswer) []topicGroup {
	list := []topicGroup{}
	for i := range s.Groups {
		g := &s.Groups[i]
		list = append(list, topicGroup{g.Group, g.State, g.Lag, g.connected()})
	}
	return list
}

func (a *app) describeTopic(t topicDetail) error {
	if a.json {
		return a.printJSON(t)
	}
	for _, h := range t.RetentionHolds {
		a.note("group %q (%s) keeps retention from removing %s (%s); if it is no longer needed, run: mortarmq groups delete %s --topic '%s'",
			h.Group, countOf(h.Members, "member"), countOf(int(h.Messages), "message"), byteCount(h.Bytes), h.Group, t.Name)
	}
	a.noteDormant(t.Name, cleanupSettings{t.RetentionMs, t.RetentionBytes, t.Kafka})
	var b bytes.Buffer
	fmt.Fprintf(&b, "name\t%s\nid\t%d\nstate\t%s\npartitions\t%d\ndurability\t%s\ncreated_epoch\t%d\n",
		t.Name, t.ID, t.State, t.PartitionNum, t.Durability, t.CreatedEpoch)
	if t.RetentionMs > 0 {
		fmt.Fprintf(&b, "retention_ms\t%d\n", t.RetentionMs)
	}
	if t.RetentionBytes > 0 {
		fmt.Fprintf(&b, "retention_bytes\t%d\n", t.RetentionBytes)
	}
	if t.RetentionUnread != "" {
		fmt.Fprintf(&b, "retention_unread\t%s\n", t.RetentionUnread)
	}
	if t.Index {
		b.WriteString("index\ttrue\n")
	}
	if t.MaxKeyBytes > 0 {
		fmt.Fprintf(&b, "max_key_bytes\t%d\n", t.MaxKeyBytes)
	}
	for _, name := range slices.Sorted(maps.Keys(t.Kafka)) {
		fmt.Fprintf(&b, "kafka_config\t%s=%s\n", name, t.Kafka[name])
	}
	if a.tabular() {
		return a.showTopic(b.Bytes(), t)
	}
	for _, s := range t.Placement {
		fmt.Fprintf(&b, "replica_group\t%s\t%d\t%d\n", s.ReplicaGroup, s.FirstPartition, s.Partitions)
	}
	for _, p := range t.Partitions {
		fmt.Fprintf(&b, "partition\t%d\t%d\t%d\t%d\n", p.Partition, p.FirstSeq, p.LastSeq, p.Depth)
	}
	for _, g := range t.Groups {
		fmt.Fprintf(&b, "group\t%s\t%s\t%d\t%d\n", g.Group, g.State, g.Lag, g.Members)
	}
	return a.write(b.Bytes())
}

// showTopic prints a topic's settings, placement, partitions and groups as tables.
func (a *app) showTopic(settings []byte, t topicDetail) error {
	if err := a.writePairs(settings); err != nil {
		return err
	}
	partitions, groups := cli.TableOf[partitionStats](), cli.TableOf[topicGroup]()
	for _, p := range t.Partitions {
		partitions.AddStruct(p)
	}
	out := []byte("\n")
	if len(t.Placement) > 0 {
		shares := cli.TableOf[stat.Share]()
		for _, s := range t.Placement {
			shares.AddStruct(s)
		}
		out = append(append(out, shares.Render()...), '\n')
	}
	out = append(out, partitions.Render()...)
	for _, g := range t.Groups {
		groups.AddStruct(g)
	}
	if len(t.Groups) > 0 {
		out = append(append(out, '\n'), groups.Render()...)
	}
	return a.write(out)
}
