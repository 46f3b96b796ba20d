package homelink

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxAgePositions is the most positions that a Report may ask about.
const maxAgePositions = 256

// FindAges returns the age of the next message at each position in a replica group. An empty name means this one.
func (l *Link) FindAges(ctx context.Context, replicaGroup string, at []stat.LogPosition) ([]stat.MessageAge, error) {
	v := l.opts.View()
	if replicaGroup == "" {
		return findLocalAges(ctx, &v, at)
	}
	s := membershipIfLeader(&v)
	if s == nil {
		return nil, ErrNotLeading
	}
	member := s.Cluster.Member(replicaGroup)
	if member == nil {
		return nil, fmt.Errorf("replica group %q is not a member of the Kafka cluster", replicaGroup)
	}
	body, err := json.Marshal(Report{Group: l.describeOwnReplicaGroup(&v, s), AgesAt: at})
	if err != nil {
		return nil, err
	}
	body, err = l.pool.call(ctx, *member, protocol.KafkaLink{Kind: protocol.KafkaLinkReport, Body: body})
	if err != nil {
		return nil, err
	}
	var response ReportResponse
	err = json.Unmarshal(body, &response)
	return response.Ages, err
}

func findLocalAges(ctx context.Context, v *engine.View, at []stat.LogPosition) ([]stat.MessageAge, error) {
	if v.Engine == nil || v.Registry == nil {
		return nil, ErrNotLeading
	}
	var positions []coord.Position
	var indexes []int
	for i, p := range at {
		if t, ok := v.Registry.ByName(p.Topic); ok {
			indexes = append(indexes, i)
			positions = append(positions, coord.Position{
				Topic: t.ID, Incarnation: t.Incarnation, Partition: api.LocalPartition(t, int32(p.Partition)),
				Sequence: p.Sequence,
			})
		}
	}
	found, err := v.Engine.FindMessageAges(ctx, positions)
	if err != nil {
		return nil, err
	}
	ages := make([]stat.MessageAge, len(at))
	for k, i := range indexes {
		ages[i] = found[k]
	}
	return ages, nil
}
