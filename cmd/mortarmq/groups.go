package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// groupRow is a line of groups list.
type groupRow struct {
	Group string `json:"group"`
	Topic string `json:"topic"`
	Lag   uint64 `json:"lag"`
	State string `json:"state"`

	Type  string `json:"type,omitempty" column:"terminal"`
	Stall string `json:"stall,omitempty" column:"terminal" header:"NOT MOVING"`
}

func (groupRow) WhenEmpty() string {
	return "no consumer groups; 'mortarmq sub TOPIC --group NAME' creates one"
}

// leaderRow is the result of leader get.
type leaderRow struct {
	LeaderID    int    `json:"leader_id"`
	LeaderEpoch uint32 `json:"leader_epoch"`
	QuorumState string `json:"quorum_state"`
	// Nodes is the cluster's size: 1 for a standalone broker, 0 if the broker does not report it.
	Nodes int `json:"nodes,omitempty" column:"-"`
}

// brokerRow is the result of broker status.
type brokerRow struct {
	NodeID      int    `json:"node_id"`
	UptimeS     int64  `json:"uptime_s"`
	Connections int64  `json:"connections"`
	Version     string `json:"version"`
	// IOBackend is "io_uring" or "pread". IOReason says why io_uring is not in use.
	IOBackend string `json:"io_backend" column:"-"`
	IOReason  string `json:"io_reason,omitempty" column:"-"`

	WritesFenced bool `json:"writes_fenced,omitempty" column:"-"`
}

// fencedNote is the status commands' warning about a broker that is healthy but takes no writes.
const fencedNote = "writes are fenced by a final backup: use the broker that was restored from it, " +
	"or run 'mortarmq backup unfence'"

func groupsCommand(inv *invocation.Invocation) *cobra.Command {
	var topic string
	list := &cobra.Command{
		Use:   "list",
		Short: "List consumer groups",
		Long: `List consumer groups. The lag is the largest of any partition; 'groups describe' shows each partition.
A Kafka group has a line for each of its topics, and a state that begins with "kafka:". Its lag is the
sum of its partitions, as in Kafka. A share group is listed as its work queues.
If a replica group is unreachable, it is named on standard error and the exit code is 3.

Columns: group, topic, lag, state. A terminal and --json also show the type (native, or Kafka's classic,
consumer or share), and the reason if a group is not moving.`,
		Example: `  mortarmq groups list
  mortarmq groups list --topic orders --json`,
		Args: cobra.NoArgs,
	}
	list.Flags().StringVarP(&topic, "topic", "t", "", "list only the groups of this topic")
	cli.CompleteFlag(list, "topic", admin.New(inv).TopicNames)
	list.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		list, err := admin.New(inv).Groups(ctx, topic)
		switch {
		case errors.Is(err, admin.ErrNotFound):
			return invocation.NoTopic(topic)
		case err != nil:
			return err
		}
		return admin.PrintListing(inv, list, func(g *admin.Group) groupRow {
			row := groupRow{Group: g.Group, Topic: g.Topic, Lag: g.Lag, State: g.State, Type: g.Type}
			if g.Stall != nil {
				row.Stall = string(g.Stall.Reason)
			}
			return row
		})
	})
	return cli.Group("groups", "Manage consumer groups", list, groupsDescribe(inv),
		groupsCreate(inv), groupsUpdate(inv), groupsSet(inv), groupsPause(inv), groupsResume(inv), groupsReset(inv),
		groupsDelete(inv))
}

func leaderCommand(inv *invocation.Invocation) *cobra.Command {
	get := &cobra.Command{
		Use:   "get",
		Short: "Show the current leader",
		Long: `Show which node is the leader. JSON output also has nodes, the size of the cluster (1 if standalone).

Columns: leader_id (-1 if no leader is known), leader_epoch, quorum_state.`,
		Example: `  mortarmq leader get
  mortarmq leader get --admin node-1,node-2,node-3`,
		Args: cobra.NoArgs,
	}
	get.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		var row leaderRow
		if _, err := admin.New(inv).FetchNewest(ctx, "/leader", nil, &row); err != nil {
			return err
		}
		if row.Nodes == 1 && !inv.JSON {
			inv.Note("this is a standalone broker, not a cluster")
		}
		return invocation.PrintRow(inv, row)
	})
	return cli.Group("leader", "Show or transfer the cluster's leadership", get, leaderTransfer(inv))
}

func brokerCommand(inv *invocation.Invocation) *cobra.Command {
	status := &cobra.Command{
		Use:   "status",
		Short: "Show a broker's uptime, connections and version",
		Long: `Show the status of the first node that responds. JSON output also has io_backend and, if io_uring is
not in use, io_reason.

Columns: node_id, uptime_s, connections, version.`,
		Example: `  mortarmq broker status
  mortarmq broker status --json`,
		Args: cobra.NoArgs,
	}
	status.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		var row brokerRow
		if err := admin.New(inv).Fetch(ctx, "/broker", nil, &row); err != nil {
			return err
		}
		if row.WritesFenced {
			inv.Note(fencedNote)
		}
		return invocation.PrintRow(inv, row)
	})
	return cli.Group("broker", "Inspect a broker", status)
}
