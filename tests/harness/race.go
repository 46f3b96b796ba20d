package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/mortarmq/mortarmq/tests/harness/testcache"
)

// RaceVariable, if set to 1, makes Main put the race detector in the broker even if the test binary has none.
const RaceVariable = testcache.RaceVariable

// RaceWanted reports whether the test binary has the race detector or RaceVariable asks for it.
func RaceWanted() bool { return Race || os.Getenv(RaceVariable) == "1" }

// raceOptions returns a value for GORACE with which a process writes its first race to the file prefix.PID and exits.
// The exit status alone is not enough: tests kill brokers, and expect some to fail.
func raceOptions(prefix string) string {
	return `halt_on_error=1 atexit_sleep_ms=0 log_path="` + prefix + `"`
}

var raceLogOption = regexp.MustCompile(`^GORACE=.*log_path="([^"]+)"`)

// raceReports returns the contents of the reports that match a file pattern, or nil if there are none.
func raceReports(pattern string) error {
	paths, err := filepath.Glob(pattern)
	for _, path := range paths {
		text, readErr := os.ReadFile(path)
		err = errors.Join(err, readErr, fmt.Errorf("the race detector wrote %s:\n%s", filepath.Base(path), text))
	}
	return err
}

// raceReport returns the race that the process reported, if any.
func (d *Daemon) raceReport() error {
	for _, variable := range d.cmd.Environ() {
		if m := raceLogOption.FindStringSubmatch(variable); m != nil {
			return raceReports(m[1] + "." + strconv.Itoa(d.PID()))
		}
	}
	return nil
}
