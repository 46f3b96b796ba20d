package harness

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// Programs maps the name of a program under cmd/ to the variable that receives the path of its binary.
type Programs map[string]*string

// Main builds programs from the working tree, or finds them through BinariesVariable, and runs the tests. It is the
// body of a TestMain. If the tests run with the race detector, so does mortard, and it exits at the first race.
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
	if err := os.Setenv("GORACE", "halt_on_error=1 atexit_sleep_ms=0"); err != nil {
		return 0, err
	}
	for name, path := range programs {
		if *path, err = build(dir, "./cmd/"+name, name, Race && name == "mortard"); err != nil {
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
