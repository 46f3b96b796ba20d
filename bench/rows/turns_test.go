package rows

import "testing"

func TestTurnOrder_FavorsNoSystem(t *testing.T) {
	for n := 2; n <= 3; n++ {
		places := map[[2]int]int{}
		for round := 1; round <= 12; round++ {
			for place, system := range TurnOrder([]int{0, 1, 2}[:n], round) {
				places[[2]int{system, place}]++
			}
		}
		for key, count := range places {
			if count != 12/n {
				t.Errorf("of %d systems, number %d has place %d in %d of 12 rounds", n, key[0], key[1], count)
			}
		}
	}
}
