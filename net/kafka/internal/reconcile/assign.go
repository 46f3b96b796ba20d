package reconcile

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
)

// The assignors.
const (
	// Uniform balances the partitions of all topics together, and moves as few as it can.
	Uniform = "uniform"
	// Range splits each topic into consecutive ranges. Topics with the same subscribers and size are split alike.
	Range = "range"
)

// maxPasses bounds the work of balancing overlapping subscriptions. Equal subscriptions need one pass.
const maxPasses = 32

// pool is the topics that have the same subscribers.
type pool struct {
	topics []Topic
	// members has the subscribers' indexes, in ascending order. shares[i] has the partitions of members[i].
	members []int
	shares  [][]Partition
}

// assign returns the sorted target of each member. It depends only on stored state, so a new leader can rebuild it.
func assign(assignor string, members []*Member, topics map[string]Topic) [][]Partition {
	pools := poolsOf(members, topics)
	if assignor == Range {
		for _, p := range pools {
			p.splitRanges()
		}
	} else {
		assignUniformly(members, pools)
	}
	targets := make([][]Partition, len(members))
	for _, p := range pools {
		for i, member := range p.members {
			targets[member] = append(targets[member], p.shares[i]...)
		}
	}
	for _, target := range targets {
		slices.SortFunc(target, Partition.Compare)
	}
	return targets
}

// poolsOf returns the pools, those with the fewest subscribers first.
func poolsOf(members []*Member, topics map[string]Topic) (pools []*pool) {
	subscribers := map[string][]int{}
	for i, m := range members {
		for _, name := range m.topics() {
			if _, exists := topics[name]; exists {
				subscribers[name] = append(subscribers[name], i)
			}
		}
	}
	byKey := map[string]*pool{}
	for _, name := range slices.Sorted(maps.Keys(subscribers)) {
		var key []byte
		for _, i := range subscribers[name] {
			key = binary.AppendUvarint(key, uint64(i))
		}
		p := byKey[string(key)]
		if p == nil {
			p = &pool{members: subscribers[name], shares: make([][]Partition, len(subscribers[name]))}
			byKey[string(key)], pools = p, append(pools, p)
		}
		p.topics = append(p.topics, topics[name])
	}
	slices.SortStableFunc(pools, func(a, b *pool) int { return cmp.Compare(len(a.members), len(b.members)) })
	return pools
}

func (p *pool) splitRanges() {
	n := int32(len(p.members))
	for _, t := range p.topics {
		for i, next := int32(0), int32(0); next < t.Partitions; i++ {
			for range (t.Partitions + n - 1 - i) / n {
				p.shares[i] = append(p.shares[i], Partition{t.ID, next})
				next++
			}
		}
	}
}

func assignUniformly(members []*Member, pools []*pool) {
	owners, load := map[Partition]int{}, make([]int, len(members))
	for i, m := range members {
		for p := range m.Assigned {
			owners[p] = i
		}
	}
	unowned := make([][]Partition, len(pools))
	for i, p := range pools {
		unowned[i] = p.keep(owners, load)
	}
	for i, p := range pools {
		for _, partition := range unowned[i] {
			p.give(p.lightest(load), partition, load)
		}
	}
	for pass, moved := 0, true; moved && pass < maxPasses; pass++ {
		moved = false
		for _, p := range pools {
			for p.moveOne(load) {
				moved = true
			}
		}
	}
}

// keep leaves partitions with owners that still subscribe to them, and returns the others.
func (p *pool) keep(owners map[Partition]int, load []int) (unowned []Partition) {
	for _, t := range p.topics {
		for index := range t.Partitions {
			partition := Partition{t.ID, index}
			owner, owned := owners[partition]
			if i, subscribes := slices.BinarySearch(p.members, owner); owned && subscribes {
				p.give(i, partition, load)
			} else {
				unowned = append(unowned, partition)
			}
		}
	}
	// Partitions move from the end of a share. In this order a new member gets some of each topic.
	for _, share := range p.shares {
		slices.SortFunc(share, func(a, b Partition) int { return cmp.Or(cmp.Compare(a.Index, b.Index), a.Compare(b)) })
	}
	return unowned
}

func (p *pool) give(i int, partition Partition, load []int) {
	p.shares[i] = append(p.shares[i], partition)
	load[p.members[i]]++
}

func (p *pool) lightest(load []int) (best int) {
	least := load[p.members[0]]
	for i, member := range p.members {
		if load[member] < least {
			best, least = i, load[member]
		}
	}
	return best
}

// moveOne moves a partition from the most to the least loaded subscriber, if that improves the balance.
func (p *pool) moveOne(load []int) bool {
	from, to := -1, p.lightest(load)
	most := load[p.members[to]] + 1
	for i, member := range p.members {
		if load[member] > most && len(p.shares[i]) > 0 {
			from, most = i, load[member]
		}
	}
	if from < 0 {
		return false
	}
	last := len(p.shares[from]) - 1
	p.give(to, p.shares[from][last], load)
	p.shares[from] = p.shares[from][:last]
	load[p.members[from]]--
	return true
}
