package admin

import (
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

func spreadOf(t *coord.TopicStats) *stat.Spread {
	r := t.Route
	if r == nil {
		return nil
	}
	return &stat.Spread{
		State: r.State.String(), Epoch: r.Epoch, ReplicaGroup: r.Shares[r.Local].Group, ReplicaGroups: len(r.Shares),
		FirstPartition: r.FirstPartition(r.Local), Partitions: r.Partitions(),
	}
}

func definitionOf(t *coord.TopicStats) *stat.Definition {
	if t.Route == nil {
		return nil
	}
	d := &t.Definition
	return &stat.Definition{
		Role: string(d.Role), Version: d.Version, Digest: d.Digest, RetentionWaitMs: t.RetentionWait.Milliseconds(),
	}
}
