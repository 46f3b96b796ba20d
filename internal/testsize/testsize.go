// Package testsize is how unit tests read the -short flag. It marks each test that the flag shortens, so that CI can
// find those tests in the output of go test -json and repeat them in full.
package testsize

import "testing"

// Short reports whether -short is set. If so, it gives the test the attribute shortened=true.
func Short(t testing.TB) bool {
	if !testing.Short() {
		return false
	}
	t.Attr("shortened", "true")
	return true
}

// Pick returns short under -short, and full otherwise. It marks the test as Short does.
func Pick[V any](t testing.TB, short, full V) V {
	if Short(t) {
		return short
	}
	return full
}
