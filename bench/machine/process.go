// Package machine reads what Linux reports of processes, CPUs and disks, and probes the machine for pauses and slow
// flushes.
package machine

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// SumUsage adds up what processes have used. One that has ended meanwhile is left out.
func SumUsage(pids []int) (harness.Usage, error) {
	var sum harness.Usage
	for _, pid := range pids {
		u, err := harness.ReadUsage(pid)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return sum, err
		}
		sum.User += u.User
		sum.System += u.System
		sum.RSS += u.RSS
		sum.PeakRSS += u.PeakRSS
	}
	return sum, nil
}

// CPUTime is the CPU time of some processes: in all, and of the thread that had the most.
type CPUTime struct{ Total, BusiestThread time.Duration }

// CPUDuring returns the CPU time that processes use while fn runs. Unlike usage, it is not rounded to clock ticks.
func CPUDuring(pids []int, fn func() error) (CPUTime, error) {
	var errs []error
	read := func() (sum time.Duration) {
		for _, pid := range pids {
			var t unix.Timespec
			errs = append(errs, unix.ClockGettime(int32(^pid<<3|2), &t)) // the clock of clock_getcpuclockid(3)
			sum += time.Duration(t.Nano())
		}
		return sum
	}
	threads, before := ReadThreadTimes(pids), read()
	err := fn()
	used := CPUTime{Total: read() - before, BusiestThread: ReadThreadTimes(pids).BusiestSince(threads)}
	return used, cmp.Or(err, errors.Join(errs...))
}

// ProcValue returns the number in the line of a file under /proc that starts with name.
func ProcValue(path, name string) (int64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	for line := range bytes.Lines(text) {
		if fields := bytes.Fields(line); len(fields) > 1 && string(fields[0]) == name {
			return strconv.ParseInt(string(fields[1]), 10, 64)
		}
	}
	return 0, fmt.Errorf("%s has no %s", path, name)
}

// Switches adds up the context switches of a process's threads.
func Switches(pid int) (voluntary, involuntary uint64, err error) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	if err != nil {
		return 0, 0, err
	}
	sums := map[string]*uint64{"voluntary_ctxt_switches:": &voluntary, "nonvoluntary_ctxt_switches:": &involuntary}
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			continue // the thread has ended
		}
		for line := range bytes.Lines(text) {
			for name, sum := range sums {
				if v, ok := bytes.CutPrefix(line, []byte(name)); ok {
					n, _ := strconv.ParseUint(string(bytes.TrimSpace(v)), 10, 64) // the kernel writes numbers
					*sum += n
				}
			}
		}
	}
	return voluntary, involuntary, nil
}

// IsPaused reports whether a signal has stopped the process.
func IsPaused(pid int) bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return err == nil && bytes.Contains(status, []byte("\nState:\tT"))
}

// PreciseTimers sets the timer slack of every thread of this process to 1 ns (proc(5), timerslack_ns): an idle Go
// processor otherwise wakes up to 50 us late, which would be counted as the broker's latency. Threads that are started
// later inherit it.
func PreciseTimers() {
	tasks, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return
	}
	for _, t := range tasks {
		// Where it is not permitted the figures are a little higher for every system.
		_ = os.WriteFile("/proc/"+t.Name()+"/timerslack_ns", []byte("1"), 0)
	}
}
