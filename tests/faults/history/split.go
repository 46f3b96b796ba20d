package history

import "context"

const shardsSplit event = "restores that added shards"

// maxSplitShards bounds the journals and threads that a split gives a node.
const maxSplitShards = 6

// shardsAfter returns a replica group's shard count after a step's restore, which multiplies it in four of six cases.
func (s *step) shardsAfter(shards int) int {
	if more := shards * []int{1, 2, 2, 1, 2, 4}[s.pick]; more <= maxSplitShards {
		return more
	}
	return shards
}

// restore replaces the data of a step's replica group, which has been killed, and may add shards to it.
func (r *run) restore(ctx context.Context, s *step, backup string) error {
	g := r.site.groups[s.replicaGroup]
	shards := s.shardsAfter(g.shards)
	r.count(shardsSplit, when(shards > g.shards, 1))
	return r.site.restore(ctx, g, backup, shards)
}
