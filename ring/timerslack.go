package ring

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// SetTimerSlack sets the time by which the kernel may delay timed sleeps of this process's threads, 50 us by default.
//
// Each thread has its own slack, which the threads that it creates inherit. Call SetTimerSlack first in main, while the
// other threads are idle: those set their own slack, which needs no privilege. Reaching a busy or locked thread needs
// CAP_SYS_NICE, and the error reports its lack. It may be ignored, because the slack affects only latency.
//
// The Go runtime's monitor thread keeps its slack. While a broker is busy, that thread sleeps for only 20 us at a time,
// and without slack it would wake three times as often.
func SetTimerSlack(slack time.Duration) error {
	ns := max(slack.Nanoseconds(), 1) // 0 would mean the default
	err := setThreadSlack(ns)
	threads, listErr := listThreads()
	err = errors.Join(err, listErr)
	onIdleThreads(max(len(threads), preparedThreads), func() {
		_ = setThreadSlack(ns) // it fails only if the call above did
	})
	for i, thread := range threads {
		if i == monitorThread {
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

// preparedThreads is about as many threads as a small broker uses. They are created early because, with cgo, many later
// ones inherit the default slack from a thread of the runtime that runs no goroutines.
const preparedThreads = 20

func setThreadSlack(ns int64) error { return unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(ns), 0, 0, 0) }

// onIdleThreads calls fn on n different threads. The runtime uses its idle threads before it creates others.
// syscall.AllThreadsSyscall would reach every thread, but does not work in a program that is linked with cgo.
func onIdleThreads(n int, fn func()) {
	var called, ended sync.WaitGroup
	called.Add(n)
	for range n {
		ended.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			fn()
			called.Done()
			called.Wait() // keep this thread, so that the next goroutine needs another
		})
	}
	ended.Wait()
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
