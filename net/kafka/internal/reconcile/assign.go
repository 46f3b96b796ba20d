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
	// UniformAssignor balances the partitions of all topics together, and moves as few as it can.
	UniformAssignor = "uniform"
	// RangeAssignor splits each topic into consecutive ranges. Topics with the same subscribers and the same number of
	// partitions are split alike.
	RangeAssignor = "range"
)

// maxBalancePasses bounds the work of balancing overlapping subscriptions. Equal subscriptions need one pass.
const maxBalancePasses = 32

// topicPool is a set of topics that have the same subscribers, and the assignment of their partitions.
type topicPool struct {
	topics []Topic
	// subscriberIndexes has the subscribers' indexes in the group's member list, in ascending order. assignments[i] has
	// the partitions of the member subscriberIndexes[i].
	subscriberIndexes []int
	assignments       [][]Partition
}

// computeTargets returns each member's target assignment, sorted. The result depends only on stored state, so a new
// leader can compute it again.
func computeTargets(assignor string, members []*Member, topics map[string]Topic) [][]Partition {
	pools := groupTopicsIntoPools(members, topics)
	if assignor == RangeAssignor {
		for _, p := range pools {
			p.assignRanges()
		}
	} else {
		assignUniformly(members, pools)
	}
	targets := make([][]Partition, len(members))
	for _, p := range pools {
		for i, member := range p.subscriberIndexes {
			targets[member] = append(targets[member], p.assignments[i]...)
		}
	}
	for _, target := range targets {
		slices.SortFunc(target, Partition.Compare)
	}
	return targets
}

// groupTopicsIntoPools groups the subscribed topics into pools. It returns the pools with the fewest subscribers first.
func groupTopicsIntoPools(members []*Member, topics map[string]Topic) (pools []*topicPool) {
	subscribers := map[string][]int{}
	for i, m := range members {
		for _, name := range m.topics() {
			if _, exists := topics[name]; exists {
				subscribers[name] = append(subscribers[name], i)
			}
		}
	}
	byKey := map[string]*topicPool{}
	for _, name := range slices.Sorted(maps.Keys(subscribers)) {
		var key []byte
		for _, i := range subscribers[name] {
			key = binary.AppendUvarint(key, uint64(i))
		}
		p := byKey[string(key)]
		if p == nil {
			p = &topicPool{
				subscriberIndexes: subscribers[name], assignments: make([][]Partition, len(subscribers[name])),
			}
			byKey[string(key)], pools = p, append(pools, p)
		}
		p.topics = append(p.topics, topics[name])
	}
	slices.SortStableFunc(pools, func(a, b *topicPool) int {
		return cmp.Compare(len(a.subscriberIndexes), len(b.subscriberIndexes))
	})
	return pools
}

func (p *topicPool) assignRanges() {
	n := int32(len(p.subscriberIndexes))
	for _, t := range p.topics {
		for i, next := int32(0), int32(0); next < t.PartitionCount; i++ {
			for range (t.PartitionCount + n - 1 - i) / n {
				p.assignments[i] = append(p.assignments[i], Partition{t.ID, next})
				next++
			}
		}
	}
}

func assignUniformly(members []*Member, pools []*topicPool) {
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
		unowned[i] = p.keepCurrentOwners(owners, load)
	}
	for i, p := range pools {
		p.assignToLeastLoaded(unowned[i], load)
	}
	for pass, moved := 0, true; moved && pass < maxBalancePasses; pass++ {
		moved = false
		for _, p := range pools {
			moved = p.balance(load) || moved
		}
	}
}

// keepCurrentOwners assigns each partition to its current owner if that member still subscribes to the topic. It
// returns the remaining partitions.
func (p *topicPool) keepCurrentOwners(owners map[Partition]int, load []int) (unowned []Partition) {
	for _, t := range p.topics {
		for index := range t.PartitionCount {
			partition := Partition{t.ID, index}
			owner, owned := owners[partition]
			if i, subscribes := slices.BinarySearch(p.subscriberIndexes, owner); owned && subscribes {
				p.assignTo(i, partition, load)
			} else {
				unowned = append(unowned, partition)
			}
		}
	}
	// The method balance takes partitions from the end of an assignment. Sorting by partition index interleaves the
	// topics, so a new member gets some partitions of each.
	for _, share := range p.assignments {
		slices.SortFunc(share, func(a, b Partition) int { return cmp.Or(cmp.Compare(a.Index, b.Index), a.Compare(b)) })
	}
	return unowned
}

func (p *topicPool) assignTo(i int, partition Partition, load []int) {
	p.assignments[i] = append(p.assignments[i], partition)
	load[p.subscriberIndexes[i]]++
}

// assignToLeastLoaded gives each partition to the least loaded subscriber.
func (p *topicPool) assignToLeastLoaded(partitions []Partition, load []int) {
	if len(partitions) == 0 {
		return
	}
	takers := p.leastLoadedFirst(load)
	for _, partition := range partitions {
		p.assignTo(takers[0].index, partition, load)
		takers.rescoreFirst(takers[0].score + 1)
	}
}

// balance moves partitions from the most to the least loaded subscribers, and reports whether it moved any. No
// subscriber both gives and takes, so a move changes only the first entry of each heap.
func (p *topicPool) balance(load []int) (moved bool) {
	least, most := math.MaxInt, 0
	for i, member := range p.subscriberIndexes {
		least, most = min(least, load[member]), max(most, p.donorLoad(i, load))
	}
	if most <= least+1 {
		return false
	}
	takers, givers := p.leastLoadedFirst(load),
		newScoreHeap(len(p.subscriberIndexes), func(i int) int { return -p.donorLoad(i, load) })
	for -givers[0].score > takers[0].score+1 {
		from := givers[0].index
		last := len(p.assignments[from]) - 1
		p.assignTo(takers[0].index, p.assignments[from][last], load)
		p.assignments[from] = p.assignments[from][:last]
		load[p.subscriberIndexes[from]]--
		takers.rescoreFirst(takers[0].score + 1)
		givers.rescoreFirst(-p.donorLoad(from, load))
	}
	return true
}

func (p *topicPool) leastLoadedFirst(load []int) scoreHeap {
	return newScoreHeap(len(p.subscriberIndexes), func(i int) int { return load[p.subscriberIndexes[i]] })
}

// donorLoad returns the number of partitions that subscriber i has in all pools. It returns 0 if the subscriber has no
// partition of this pool to give away.
func (p *topicPool) donorLoad(i int, load []int) int {
	if len(p.assignments[i]) == 0 {
		return 0
	}
	return load[p.subscriberIndexes[i]]
}
