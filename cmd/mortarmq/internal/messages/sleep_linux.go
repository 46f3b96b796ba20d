package messages

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// preciseSleep returns a sleep for the calling goroutine, which may end early. time.Sleep is up to a millisecond late,
// more than a publish takes.
func preciseSleep() (sleep func(time.Duration), release func()) {
	procs := runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1) // the thread keeps a processor while it sleeps
	runtime.LockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0) // without it, a sleep is up to 50 µs late
	sleep = func(d time.Duration) { _ = unix.Nanosleep(new(unix.NsecToTimespec(int64(d))), nil) }
	return sleep, func() {
		runtime.UnlockOSThread()
		runtime.GOMAXPROCS(procs)
	}
}
