// Package testsize is how unit tests read the -short flag. It marks each test that the flag shortens, so that CI can
// find those tests in the output of go test -json and repeat them in full. It also keeps soak tests out of ordinary runs.
package testsize

import (
	"flag"
	"strings"
	"testing"
)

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

// Soak skips a test named TestSoak unless the -run pattern asks for such tests, so that go test ./... leaves them out.
func Soak(t testing.TB) {
	t.Helper()
	if !strings.Contains(flag.Lookup("test.run").Value.String(), "Soak") {
		t.Skipf("a soak test runs only on request: go test -run %s", t.Name())
	}
}
