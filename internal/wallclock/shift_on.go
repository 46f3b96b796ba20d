//go:build clockshift

package wallclock

import (
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// shiftEvery is how often the file is read.
const shiftEvery = 50 * time.Millisecond

// testShift returns the duration in the file that MORTARMQ_TEST_CLOCK_FILE names, or 0 if it has none. Tests use it to
// give one process a wrong wall clock.
func testShift() time.Duration { return time.Duration(watchShift().Load()) }

var watchShift = sync.OnceValue(func() *atomic.Int64 {
	shift, path := new(atomic.Int64), os.Getenv("MORTARMQ_TEST_CLOCK_FILE")
	if path == "" {
		return shift
	}
	load := func() {
		text, _ := os.ReadFile(path)
		d, _ := time.ParseDuration(strings.TrimSpace(string(text)))
		shift.Store(int64(d))
	}
	load()
	go func() {
		for range time.Tick(shiftEvery) {
			load()
		}
	}()
	return shift
})
