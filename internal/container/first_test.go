package container

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSortFirst_AgreesWithAWholeSort(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for length := range 60 {
		s := make([]int, length)
		for i := range s {
			s[i] = random.IntN(40) // with repeats
		}
		sorted := slices.Sorted(slices.Values(s))
		for _, n := range []int{0, 1, 2, 7, 30, length, math.MaxInt} {
			if got, want := SortFirst(slices.Clone(s), n, cmp.Compare), sorted[:min(n, length)]; !slices.Equal(got, want) {
				t.Fatalf("the first %d of %v are %v, want %v", n, s, got, want)
			}
		}
	}
}
