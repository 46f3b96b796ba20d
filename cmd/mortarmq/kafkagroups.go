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
	Topic     string `json:"topic"`
	Partition int    `json:"partition"`
	Committed int64  `json:"committed"`
	End       int64  `json:"end"`
	Lag       uint64 `json:"lag"`
	Member    string `json:"member"`
	Host      string `json:"host"`
	Client    string `json:"client,omitempty" column:"terminal"`
	User      string `json:"user,omitempty" column:"terminal"`
	Type      string `json:"type" column:"-"`
}

// kafkaOnly is the error of findGroup for a name that only a Kafka group has.
type kafkaOnly struct{ group *stat.KafkaGroup }

func (e *kafkaOnly) Error() string {
	return fmt.Sprintf("%q is a Kafka group, which has offsets but no settings: see 'mortarmq groups describe --kafka'",
		e.group.Group)
}

// describeKafkaGroup is groups describe --kafka.
func describeKafkaGroup(ctx context.Context, inv *invocation.Invocation, name, topic string) error {
	s, err := admin.New(inv).Describe(ctx, topic, name)
	if errors.Is(err, admin.ErrNotFound) || err == nil && len(s.KafkaGroups) == 0 {
		return exit.Refusedf("there is no Kafka group %q%s", name, seeGroupsList)
	}
	if err != nil {
		return err
	}
	return printKafkaGroup(inv, &s.KafkaGroups[0], s.Groups)
}

// printKafkaGroup takes the positions of a share group from native, the native groups of its name.
func printKafkaGroup(inv *invocation.Invocation, g *stat.KafkaGroup, native []admin.Group) error {
	members := map[string]stat.KafkaMember{}
	for _, m := range g.Members {
		members[m.ID] = m
	}
	var rows []kafkaPartitionRow
	var lag uint64
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			m := members[p.Member]
			rows = append(rows, kafkaPartitionRow{
				t.Topic, p.Partition, p.Committed, p.End, p.Lag, p.Member, m.Host,
				protocol.CleanClientName(m.ClientID), m.User, g.Kind(),
			})
			lag += p.Lag
		}
	}
	why := g.Stall()
	for _, queue := range native {
		if queue.Type != stat.TypeShare {
			continue
		}
		for _, p := range queue.Partitions {
			rows = append(rows, kafkaPartitionRow{
				Topic: queue.Topic, Partition: p.Partition, Committed: int64(p.AckFloor), End: int64(p.LastSeq),
				Lag: p.Lag, Type: queue.Type,
			})
		}
		lag, why = lag+totalLag(&queue), cmp.Or(why, queue.Stall)
	}
	summary := fmt.Sprintf("Kafka group %q is %s: %s, assignor %s, total lag %d, type %s\n",
		g.Group, g.State, cli.Count(len(g.Members), "member"), cmp.Or(g.Protocol, "none"), lag, g.Kind())
	if why != nil {
		summary += (&messages.Stall{Stall: *why}).Lines()
	}
	if err := printOverview(inv, summary); err != nil {
		return err
	}
	return invocation.PrintRows(inv, rows)
}
