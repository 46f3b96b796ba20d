package ring

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// SetTimerSlack sets the time by which the kernel may delay timed sleeps of this process's threads, 50 us by default.
// Go's idle processors sleep that way: with a slack of a nanosecond the owner of a ring resumes about 40 us sooner
// after a completion.
//
// Each thread has its own slack, which the threads that it creates inherit. Call SetTimerSlack first in main, and again
// from a latency-sensitive goroutine once it is locked to its thread. It sets the calling thread's slack and then tries
// the other threads, which needs CAP_SYS_NICE. The error may be ignored, because the slack affects only latency.
//
// The Go runtime's monitor thread keeps its slack. While a broker is busy, that thread sleeps for only 20 us at a time,
// and without slack it would wake three times as often.
func SetTimerSlack(slack time.Duration) error {
	ns := max(slack.Nanoseconds(), 1) // 0 would mean the default
	err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(ns), 0, 0, 0)
	threads, listErr := listThreads()
	err = errors.Join(err, listErr)
	self := strconv.Itoa(unix.Gettid())
	for i, thread := range threads {
		if thread == self || i == monitorThread {
			continue
		}
		// timerslack_ns does not exist under /proc/self/task, only under /proc/<thread id>, which can be opened
		// although /proc does not list it.
		file := filepath.Join("/proc", thread, "timerslack_ns")
		if writeErr := os.WriteFile(file, strconv.AppendInt(nil, ns, 10), 0); writeErr != nil && !errors.Is(writeErr, os.ErrNotExist) {
			return errors.Join(err, writeErr) // the remaining threads would fail too
		}
	}
	return err
}

// monitorThread is the index of the runtime's monitor in listThreads: it is the first thread that the runtime creates.
const monitorThread = 1

// listThreads returns the ids of this process's threads, oldest first.
func listThreads() ([]string, error) {
	dir, err := os.Open("/proc/self/task")
	if err != nil {
		return nil, err
	}
	threads, err := dir.Readdirnames(-1) // os.ReadDir would sort them
	return threads, errors.Join(err, dir.Close())
}
