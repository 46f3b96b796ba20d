package kafka

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestListPool_ListsAreZeroedAndShareNoMemory(t *testing.T) {
	var pool listPool[int]
	random := rand.New(rand.NewPCG(1, 0))
	var lists, want [8][]int
	for step := 1; step <= 2000; step++ {
		i := random.IntN(len(lists))
		if random.IntN(4) == 0 {
			pool.put(lists[i])
			lists[i], want[i] = nil, nil
			continue
		}
		n := random.IntN(1 << random.IntN(len(pool.byClass)+1))
		lists[i] = pool.grow(lists[i], n)
		spare := lists[i][len(lists[i]):cap(lists[i])]
		if len(spare) < n || slices.ContainsFunc(spare, func(v int) bool { return v != 0 }) {
			t.Fatalf("step %d: %d spare elements, want at least %d, all zero", step, len(spare), n)
		}
		added := slices.Repeat([]int{step}, n)
		lists[i], want[i] = append(lists[i], added...), append(want[i], added...)
		if !slices.EqualFunc(lists[:], want[:], slices.Equal) {
			t.Fatalf("step %d changed the elements of a list", step)
		}
	}
}
