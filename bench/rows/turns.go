package rows

import "slices"

// TurnOrder returns the order of the systems in a round, from 1. An even round reverses the one before it, which
// cancels a steady drift. The next two rounds begin with another system, so that none always follows the same one.
func TurnOrder[S any](systems []S, round int) []S {
	if len(systems) == 0 {
		return nil
	}
	first := (round - 1) / 2 % len(systems)
	order := slices.Concat(systems[first:], systems[:first])
	if round%2 == 0 {
		slices.Reverse(order)
	}
	return order
}
