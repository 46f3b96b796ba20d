// Package testsize is how tests read the -short flag. It marks each test that the flag shortens, so that CI can
// find those tests in the output of go test -json and repeat them in full. It also keeps soak tests out of ordinary runs.
package testsize

import (
	"errors"
	"flag"
	"os"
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

// QuickVariable is set by `make test`, which leaves out the tests that call SkipIfQuick.
const QuickVariable = "MORTARMQ_TEST_QUICK"

// SkipIfQuick skips a test that has no short form, such as a cluster on the real clock, if QuickVariable is set. It
// marks the test as Short does.
func SkipIfQuick(t testing.TB) {
	t.Helper()
	if os.Getenv(QuickVariable) != "" {
		t.Attr("shortened", "true")
		t.Skip("too slow for make test; make unit runs it")
	}
}

// ErrInvasive is why fixtures refuse to work under -short.
var ErrInvasive = errors.New("with -short, tests mount nothing, create no cgroups and build no releases")

// Invasive skips the test under -short. A fixture calls it before it mounts a file system, creates a cgroup or builds a
// release. It marks the test as Short does.
func Invasive(t testing.TB) {
	t.Helper()
	if Short(t) {
		t.Skip(ErrInvasive)
	}
}

// CheckInvasive is Invasive for a fixture that programs use too. It returns ErrInvasive in a test under -short.
func CheckInvasive() error {
	if testing.Testing() && flag.Parsed() && testing.Short() {
		return ErrInvasive
	}
	return nil
}

// Soak skips a test named TestSoak unless the -run pattern asks for such tests, so that go test ./... leaves them out.
func Soak(t testing.TB) {
	t.Helper()
	if !strings.Contains(flag.Lookup("test.run").Value.String(), "Soak") {
		t.Skipf("a soak test runs only on request: go test -run %s", t.Name())
	}
}
