package container

import "slices"

// SortFirst returns the n smallest elements of s in order. For a small n it needs little more than one comparison for
// each element. It overwrites s.
func SortFirst[T any](s []T, n int, compare func(a, b T) int) []T {
	if n = min(n, len(s)); n <= 0 {
		return s[:0]
	}
	kept, trimmed := s[:0], false
	for _, v := range s {
		if trimmed && compare(v, kept[n-1]) >= 0 {
			continue
		}
		if kept = append(kept, v); len(kept) == 2*n {
			slices.SortFunc(kept, compare)
			kept, trimmed = kept[:n], true
		}
	}
	slices.SortFunc(kept, compare)
	return kept[:n]
}
