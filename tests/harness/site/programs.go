package site

import (
	"errors"
	"os/exec"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/testcache"
)

var mortard string

// Main is the body of a TestMain. It provides the programs and runs the tests. A race in any broker fails the run.
func Main(m *testing.M) { harness.Main(m, harness.Programs{Mortard: &mortard, Race: Race()}) }

// Race reports whether the broker has the race detector: under go test -race, or with MORTARMQ_TEST_RACE=1.
func Race() bool { return harness.RaceWanted() }

// Mortard returns the path of the broker.
func Mortard() string {
	testcache.TrackProduct()
	return mortard
}

// Program returns the path of "mortarmq", "mortarctl" or "mortard", without the race detector.
func Program(t testing.TB, name string) string {
	t.Helper()
	path, err := harness.Program(name)
	harness.Check(t, err)
	return path
}

// Run runs a program to its end, and returns what it printed and its exit code.
func Run(t testing.TB, stdin, program string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs strings.Builder
	cmd := exec.CommandContext(Context(t), program, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = strings.NewReader(stdin), &out, &errs, await.Limit
	if err := cmd.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatalf("%s: %v\n%s", cmd, err, &errs)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}
