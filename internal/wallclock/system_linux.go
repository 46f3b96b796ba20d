package wallclock

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// System returns the Source of this host and the id of its current boot, which is empty if the kernel does not tell.
// The monotonic time is CLOCK_BOOTTIME, which outlives the process and keeps running while the host is suspended.
func System() (source Source, bootID string) {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, every start counts as a new boot
	offsets, _ := os.ReadFile("/proc/self/timens_offsets")  // missing on a kernel without time namespaces
	s := &system{start: time.Now()}
	s.calibrate()
	return s.read, bootClockID(strings.TrimSpace(string(id)), string(offsets))
}

// bootClockID adds to a boot id the offset of the boot clock in the process's time namespace, if there is one. Readings
// under different offsets cannot be compared, so a restart under another one must count as a reboot.
func bootClockID(bootID, offsets string) string {
	for line := range strings.Lines(offsets) {
		var seconds, nanos int64
		_, err := fmt.Sscanf(line, "boottime %d %d", &seconds, &nanos)
		if err == nil && bootID != "" && (seconds != 0 || nanos != 0) {
			return fmt.Sprintf("%s%+d.%09d", bootID, seconds, nanos)
		}
	}
	return bootID
}

// system derives CLOCK_BOOTTIME from Go's monotonic clock, because reading it directly takes a system call.
type system struct {
	start       time.Time
	calibration atomic.Pointer[calibration]
}

// calibration has the distances of the boot clock and the wall clock from the time since system.start. The first
// changes only when the host is suspended, and then the second changes too.
type calibration struct{ boot, wall time.Duration }

// recalibrateAfter is by how much the wall clock must have moved before the boot clock is read again.
const recalibrateAfter = 10 * time.Millisecond

func (s *system) read() (monotonic, wall time.Duration) {
	t := time.Now()
	elapsed, wall := t.Sub(s.start), time.Duration(t.UnixNano())
	c := s.calibration.Load()
	if (wall - elapsed - c.wall).Abs() > recalibrateAfter {
		c = s.calibrate()
		t = time.Now()
		elapsed, wall = t.Sub(s.start), time.Duration(t.UnixNano())
	}
	return elapsed + c.boot, wall + testShift()
}

// calibrationTries bounds the attempts to read all three clocks without being descheduled in between.
const calibrationTries = 5

func (s *system) calibrate() *calibration {
	c := new(calibration)
	for range calibrationTries {
		before := time.Since(s.start)
		var boot unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &boot); err != nil {
			panic(fmt.Sprintf("wallclock: CLOCK_BOOTTIME: %v", err)) // exists since Linux 2.6.39
		}
		t := time.Now()
		elapsed := t.Sub(s.start)
		*c = calibration{boot: time.Duration(boot.Nano()) - elapsed, wall: time.Duration(t.UnixNano()) - elapsed}
		if elapsed-before < time.Millisecond {
			break
		}
	}
	s.calibration.Store(c)
	return c
}
