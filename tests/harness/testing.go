package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness/testcache"
)

// Programs has the variables that receive the paths of the programs that a package's tests need.
type Programs struct {
	Mortard *string
	CLI     *string // nil if mortarmq is not needed
	// Race builds mortard with the race detector, as RaceVariable does.
	Race bool
}

// Main builds programs from the working tree, or finds them through BinariesVariable, and runs the tests. It is the
// body of a TestMain. With the race detector, a race in any process that the tests started fails the run.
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
	programDir = dir
	races := filepath.Join(dir, "race")
	programs.Race = programs.Race || os.Getenv(RaceVariable) == "1"
	if programs.Race {
		if err := os.Setenv("GORACE", raceOptions(races)); err != nil {
			return 0, err
		}
	}
	*programs.Mortard, err = BuildMortard(dir, programs.Race)
	if err != nil {
		return 0, err
	}
	if programs.CLI != nil {
		*programs.CLI, err = Program("mortarmq")
		if err != nil {
			return 0, err
		}
	}
	code = m.Run()
	return code, raceReports(races + ".*")
}

var (
	programDir string   // Main's temporary directory
	builds     sync.Map // program name to func() (string, error)
)

// Program returns the path of a program of cmd/, without the race detector. It builds the program on first use, unless
// BinariesVariable provides it. The tests must run under Main.
func Program(name string) (string, error) {
	testcache.TrackProduct()
	if programDir == "" {
		return "", errors.New("harness.Program needs harness.Main")
	}
	once, _ := builds.LoadOrStore(name, sync.OnceValues(func() (string, error) {
		return build(filepath.Join(programDir, "plain"), name, false)
	}))
	return once.(func() (string, error))()
}

// Check ends the test if err is not nil.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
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
