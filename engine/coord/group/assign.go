package group

// Strategy says how partitions are spread over members. With every strategy, the members' numbers of partitions differ
// by at most one.
type Strategy uint8

const (
	// Sticky moves as few partitions as possible.
	Sticky Strategy = iota
	// Averagely gives each member a contiguous range of partitions, and the remainder to the first members: 8
	// partitions and 3 members are 012|345|67. It is RocketMQ's AllocateMessageQueueAveragely.
	Averagely
	// Circle assigns the partitions round-robin: 036|147|25. It is RocketMQ's AllocateMessageQueueAveragelyByCircle.
	Circle
)

// assign returns the member that should own each partition. members lists the member ids. previous has each partition's
// current member, as for Assign. Strategies other than Sticky use only the length of previous.
func (s Strategy) assign(members, previous []uint64) []uint64 {
	if s == Sticky || len(members) == 0 {
		return Assign(members, previous)
	}
	result := make([]uint64, len(previous))
	base, extra := len(result)/len(members), len(result)%len(members)
	for p := range result {
		switch {
		case s == Circle:
			result[p] = members[p%len(members)]
		case p < extra*(base+1):
			result[p] = members[p/(base+1)]
		default:
			result[p] = members[extra+(p-extra*(base+1))/base]
		}
	}
	return result
}

// Assign spreads partitions over members so that their counts differ by at most one, and moves as few as possible.
//
// members are distinct and ascending. previous has, for each partition, the member that owns it or is about to. An
// element that is 0 or is not in members means that the partition has none. The result has one member id per partition,
// and is all 0 if there are no members. It is deterministic.
//
// With n partitions and m members, each member's quota is n/m, and n%m of the members get one more. The larger quotas
// go first to members that already hold more than n/m. A member above its quota gives up its highest partitions. The
// remaining members therefore lose exactly sum(max(0, held-quota)) partitions, which is the minimum for any balanced
// assignment.
func Assign(members []uint64, previous []uint64) []uint64 {
	return assignByQuota(members, previous, stickyQuotas)
}

// assignByQuota gives each member the number of partitions that quota returns, and moves as few as possible.
func assignByQuota(members, previous []uint64, quota func(held []int, partitions int) []int) []uint64 {
	result := make([]uint64, len(previous))
	if len(members) == 0 {
		return result
	}
	index := make(map[uint64]int, len(members))
	for i, id := range members {
		index[id] = i
	}
	held := make([]int, len(members))
	for p, id := range previous {
		if i, ok := index[id]; ok {
			held[i]++
			result[p] = id
		}
	}
	quotas := quota(held, len(previous))
	for p := len(result) - 1; p >= 0; p-- {
		if i, ok := index[result[p]]; ok && held[i] > quotas[i] {
			held[i]--
			result[p] = 0
		}
	}
	next := 0
	for p := range result {
		if result[p] != 0 {
			continue
		}
		for held[next] >= quotas[next] {
			next++
		}
		result[p] = members[next]
		held[next]++
	}
	return result
}

// stickyQuotas returns how many partitions each member should have, given how many it holds. The remainder goes first
// to members that would otherwise have to give one up.
func stickyQuotas(held []int, partitions int) []int {
	base, extra := partitions/len(held), partitions%len(held)
	quotas := make([]int, len(held))
	for i := range quotas {
		quotas[i] = base
		if held[i] > base && extra > 0 {
			quotas[i]++
			extra--
		}
	}
	for i := range quotas {
		if extra > 0 && quotas[i] == base {
			quotas[i]++
			extra--
		}
	}
	return quotas
}
