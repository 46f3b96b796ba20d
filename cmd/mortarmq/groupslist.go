package main

import (
	"context"
	"errors"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// groupRow is a line of groups list.
type groupRow struct {
	Group    string    `json:"group"`
	Topic    string    `json:"topic"`
	Lag      int64     `json:"lag" column:"pipe"`
	TotalLag lagFigure `json:"total_lag,omitzero" column:"terminal"`
	TimeLag  timeLag   `json:"-" column:"terminal" header:"TIME LAG"`
	State    string    `json:"state"`

	Type  string `json:"type,omitempty" column:"terminal"`
	Stall string `json:"stall,omitempty" column:"terminal" header:"HELD BY"`
	LagMs *int64 `json:"lag_ms,omitempty" column:"-"`
}

func (groupRow) WhenEmpty() string {
	return "no consumer groups that your grants cover; 'mortarmq sub TOPIC --group NAME' creates one"
}

// lagFigure is the lag of all partitions together. Unless it is known, n is a lower bound, and JSON omits it.
type lagFigure struct{ figure }

func totalLagOf(g *admin.Group) lagFigure {
	if g.IsKafka() {
		return lagFigure{figure{g.Lag, len(g.Unreachable) == 0 && !g.StartUnknown}}
	}
	return lagFigure{figure{g.TotalLag, true}}
}

func (f lagFigure) IsZero() bool { return !f.known }

func (f lagFigure) String() string {
	if !f.known {
		return ">=" + strconv.FormatUint(f.n, 10)
	}
	return f.figure.String()
}

func groupsList(inv *invocation.Invocation) *cobra.Command {
	var topic string
	var total bool
	c := &cobra.Command{
		Use:   "list",
		Short: "List consumer groups",
		Long: `List consumer groups with their total lag: that of all partitions together. 'groups describe' shows each
partition. A Kafka group has a line for each of its topics, and a state that begins with "kafka:". A share
group is listed as its work queues.
If a replica group is unreachable, it is named on standard error and the exit code is 3.

Columns: group, topic, lag (-1 if unknown), state. In a pipe, the lag of a native or share group is that of
its largest partition, unless you add --total-lag. A terminal and --json show total_lag, the time lag (lag_ms:
how long the oldest unfinished message has been due), the type (native, or Kafka's classic, consumer or share),
and the reason if a group is not moving or is late.`,
		Example: `  mortarmq groups list
  mortarmq groups list --total-lag | sort -k3 -n
  mortarmq groups list --topic orders --json`,
		Args: cobra.NoArgs,
	}
	c.Flags().StringVarP(&topic, "topic", "t", "", "list only the groups of this topic")
	c.Flags().BoolVar(&total, "total-lag", false, "make lag the total for every type of group")
	cli.CompleteFlag(c, "topic", admin.New(inv).TopicNames)
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		list, err := admin.New(inv).Groups(ctx, topic)
		switch {
		case errors.Is(err, admin.ErrNotFound):
			return invocation.NoTopic(topic)
		case err != nil:
			return err
		}
		for i := range list.Rows { // the home may not hear from a replica group that this command reaches
			if g := &list.Rows[i]; g.IsKafka() {
				list.Unreachable = admin.Union(list.Unreachable, g.Unreachable)
			}
		}
		return admin.PrintListing(inv, list, func(g *admin.Group) groupRow {
			isLowerBound := g.StartUnknown || len(g.Unreachable) > 0
			row := groupRow{
				Group: g.Group, Topic: g.Topic, Lag: stat.ShownLag(g.Lag, isLowerBound), TotalLag: totalLagOf(g),
				State: g.State, Type: g.Type, TimeLag: timeLag{g.LagMs}, LagMs: g.LagMs,
			}
			if total {
				row.Lag = stat.ShownLag(row.TotalLag.n, isLowerBound)
			}
			if g.Stall != nil {
				row.Stall = string(g.Stall.Reason)
			}
			return row
		})
	})
	return c
}
