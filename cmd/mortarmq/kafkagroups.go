package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/internal/stat"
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
}

func (r *groupRow) isKafka() bool { return strings.HasPrefix(r.State, stat.KafkaStatePrefix) }

// kafkaOnly is the error of findGroup for a name that only a Kafka group has.
type kafkaOnly struct{ group *stat.KafkaGroup }

func (e *kafkaOnly) Error() string {
	return fmt.Sprintf("%q is a Kafka group, which has offsets but no settings: see 'mortarmq groups describe --kafka'", e.group.Group)
}

// describeKafkaGroup is groups describe --kafka.
func (a *app) describeKafkaGroup(ctx context.Context, name, topic string) error {
	s, err := a.look(ctx, topic, name)
	if errors.Is(err, errNotFound) || err == nil && len(s.KafkaGroups) == 0 {
		return refusedf("there is no Kafka group %q: see 'mortarmq groups list'", name)
	}
	if err != nil {
		return err
	}
	return a.printKafkaGroup(&s.KafkaGroups[0])
}

func (a *app) printKafkaGroup(g *stat.KafkaGroup) error {
	hosts := map[string]string{}
	for _, m := range g.Members {
		hosts[m.ID] = m.Host
	}
	var rows []kafkaPartitionRow
	var lag uint64
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			rows = append(rows, kafkaPartitionRow{t.Topic, p.Partition, p.Committed, p.End, p.Lag, p.Member, hosts[p.Member]})
			lag += p.Lag
		}
	}
	if !a.json {
		a.note("Kafka group %q is %s: %s, assignor %s, total lag %d", g.Group, g.State, countOf(len(g.Members), "member"), cmp.Or(g.Protocol, "none"), lag)
	}
	return printRows(a, rows)
}
