package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/messages"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// kafkaPartitionRow is a line of groups describe for a Kafka group.
type kafkaPartitionRow struct {
	Topic     string  `json:"topic"`
	Partition int     `json:"partition"`
	Committed int64   `json:"committed"`
	End       int64   `json:"end"`
	Lag       int64   `json:"lag"` // -1 if unknown
	TimeLag   timeLag `json:"-" column:"terminal" header:"TIME LAG"`
	Member    string  `json:"member"`
	Host      string  `json:"host"`
	Client    string  `json:"client,omitempty" column:"terminal"`
	User      string  `json:"user,omitempty" column:"terminal"`
	Type      string  `json:"type" column:"-"`
	LagMs     *int64  `json:"lag_ms,omitempty" column:"-"`
	// StartUnknown is as in stat.KafkaPartition.
	StartUnknown bool `json:"start_unknown,omitempty" column:"-"`
}

// kafkaOnly is the error of findGroup for a name that only a Kafka group has.
type kafkaOnly struct{ report *admin.Report }

func (e *kafkaOnly) Error() string {
	return fmt.Sprintf("%q is a Kafka group, which has offsets but no settings: see 'mortarmq groups describe --kafka'",
		e.report.KafkaGroups[0].Group)
}

// describeKafkaGroup is groups describe --kafka.
func describeKafkaGroup(ctx context.Context, inv *invocation.Invocation, name, topic string) error {
	s, err := admin.New(inv).Describe(ctx, topic, name)
	if errors.Is(err, admin.ErrNotFound) || (err == nil && len(s.KafkaGroups) == 0) {
		return exit.Refusedf("there is no Kafka group %q%s", name, seeGroupsList)
	}
	if err != nil {
		return err
	}
	return printKafkaGroup(inv, s)
}

// printKafkaGroup prints the report on one Kafka group. A share group's positions are in the native groups of its name.
func printKafkaGroup(inv *invocation.Invocation, s *admin.Report) error {
	g, unreachable := &s.KafkaGroups[0], s.KafkaUnreachable()
	members := map[string]stat.KafkaMember{}
	for _, m := range g.Members {
		members[m.ID] = m
	}
	var rows []kafkaPartitionRow
	var lag uint64
	var startUnknown bool
	for _, t := range g.Topics {
		startUnknown = startUnknown || (g.Type != stat.TypeShare && t.StartUnknown())
		for _, p := range t.Partitions {
			m := members[p.Member]
			row := kafkaPartitionRow{
				t.Topic, p.Partition, p.Committed, p.End, p.ShownLag(), timeLag{p.LagMs}, p.Member, m.Host,
				protocol.CleanClientName(m.ClientID), m.User, g.Kind(), p.LagMs, p.StartUnknown,
			}
			rows = append(rows, row)
			lag += p.Lag
		}
	}
	why := g.Stall()
	for _, queue := range s.Groups {
		if queue.Type != stat.TypeShare {
			continue
		}
		for _, p := range queue.Partitions {
			rows = append(rows, kafkaPartitionRow{
				Topic: queue.Topic, Partition: p.Partition, Committed: int64(p.AckFloor), End: int64(p.LastSeq),
				Lag: int64(p.Lag), TimeLag: timeLag{p.LagMs}, Type: queue.Type, LagMs: p.LagMs,
			})
		}
		lag, why = lag+totalLag(&queue), cmp.Or(why, queue.Stall)
	}
	total := fmt.Sprint(lag)
	if len(unreachable) > 0 || startUnknown {
		total = fmt.Sprintf("unknown (at least %d)", lag)
	}
	summary := fmt.Sprintf("Kafka group %q is %s: %s, assignor %s, total lag %s, type %s\n",
		g.Group, g.State, cli.Count(len(g.Members), "member"), cmp.Or(g.Protocol, "none"), total, g.Kind())
	var all stat.KafkaTopic
	for i := range rows {
		all.Partitions = append(all.Partitions, stat.KafkaPartition{LagMs: rows[i].LagMs, StartUnknown: rows[i].StartUnknown})
	}
	summary += timeLag{all.LagMs()}.summaryLine()
	if why != nil {
		summary += (&messages.Stall{Stall: *why}).Lines()
	}
	if err := printOverview(inv, summary); err != nil {
		return err
	}
	return cmp.Or(invocation.PrintRows(inv, rows), admin.Incomplete(unreachable))
}
