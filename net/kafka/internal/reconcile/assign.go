package reconcile

import (
	"cmp"
	"encoding/binary"
	"maps"
	"math"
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
	assigned := 0
	for _, m := range members {
		assigned += len(m.Assigned)
	}
	owners, load := make(map[Partition]int, assigned), make([]int, len(members))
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
		p.deal(unowned[i], load)
	}
	for pass, moved := 0, true; moved && pass < maxPasses; pass++ {
		moved = false
		for _, p := range pools {
			moved = p.balance(load) || moved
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

// deal gives each partition to the least loaded subscriber.
func (p *pool) deal(partitions []Partition, load []int) {
	if len(partitions) == 0 {
		return
	}
	takers := p.lightestFirst(load)
	for _, partition := range partitions {
		p.give(takers[0].index, partition, load)
		takers.rescoreFirst(takers[0].score + 1)
	}
}

// balance moves partitions from the most to the least loaded subscribers, and reports whether it moved any. No
// subscriber both gives and takes, so a move changes only the first entry of each ranking.
func (p *pool) balance(load []int) (moved bool) {
	least, most := math.MaxInt, 0
	for i, member := range p.members {
		least, most = min(least, load[member]), max(most, p.giverLoad(i, load))
	}
	if most <= least+1 {
		return false
	}
	takers, givers := p.lightestFirst(load), rank(len(p.members), func(i int) int { return -p.giverLoad(i, load) })
	for -givers[0].score > takers[0].score+1 {
		from := givers[0].index
		last := len(p.shares[from]) - 1
		p.give(takers[0].index, p.shares[from][last], load)
		p.shares[from] = p.shares[from][:last]
		load[p.members[from]]--
		takers.rescoreFirst(takers[0].score + 1)
		givers.rescoreFirst(-p.giverLoad(from, load))
	}
	return true
}

func (p *pool) lightestFirst(load []int) ranking {
	return rank(len(p.members), func(i int) int { return load[p.members[i]] })
}

// giverLoad returns a subscriber's load, or 0 if it has nothing of this pool to give.
func (p *pool) giverLoad(i int, load []int) int {
	if len(p.shares[i]) == 0 {
		return 0
	}
	return load[p.members[i]]
}
