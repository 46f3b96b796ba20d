package harness

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// Programs has the variables that receive the paths of the programs that a package's tests need.
type Programs struct {
	Mortard *string
	CLI     *string // nil if mortarmq is not needed
	// Race builds mortard with the race detector.
	Race bool
}

// Main builds programs from the working tree, or finds them through BinariesVariable, and runs the tests. It is the
// body of a TestMain.
func Main(m *testing.M, programs Programs) {
	code, err := buildAndRun(m, programs)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func buildAndRun(m *testing.M, programs Programs) (code int, err error) {
	dir, err := os.MkdirTemp("", "mortarmq-test-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	if programs.Race {
		// Exit at the first race. Many brokers are killed, and would never report it through their exit status.
		if err := os.Setenv("GORACE", "halt_on_error=1 atexit_sleep_ms=0"); err != nil {
			return 0, err
		}
	}
	if *programs.Mortard, err = BuildMortard(dir, programs.Race); err != nil {
		return 0, err
	}
	if programs.CLI != nil {
		if *programs.CLI, err = build(dir, "./cmd/mortarmq", "mortarmq", false); err != nil {
			return 0, err
		}
	}
	return m.Run(), nil
}

// Check ends the test if err is not nil.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Await polls done until it reports true, and ends the test if that takes longer than limit.
func Await(t testing.TB, limit time.Duration, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(limit); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// Eventually retries attempt until it succeeds, and ends the test with its error if that takes longer than limit.
func Eventually(t testing.TB, limit time.Duration, attempt func() error) {
	t.Helper()
	deadline := time.Now().Add(limit)
	for err := attempt(); err != nil; err = attempt() {
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// Run runs a program that must succeed, and returns its standard output.
func Run(t testing.TB, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}
