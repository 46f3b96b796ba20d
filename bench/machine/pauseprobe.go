package machine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// PauseProbeRole is the role of the child that calls RunPauseProbe.
	PauseProbeRole = "pause-probe"
	// longPause is the least delay that counts as a pause.
	longPause = time.Millisecond
	// probeSleep is the probe's period. It sees a pause only from the end of a sleep, so it may miss this much of each.
	probeSleep = 2 * time.Millisecond
	// schedstatPath has the calling thread's time on a CPU and then its time in the run queue, in nanoseconds.
	schedstatPath = "/proc/thread-self/schedstat"
)

// probeClock is what the probe observes of its own thread.
type probeClock interface {
	// sleep sleeps for at most d, and returns the time that passed until the thread ran again.
	sleep(d time.Duration) time.Duration
	// queued returns the total time for which the thread has waited for a CPU.
	queued() (time.Duration, error)
}

// recordPauses sleeps repeatedly until done, and records the sleeps that ended late. A wait for a CPU is not a pause,
// because the broker may be what kept the CPUs busy.
func recordPauses(clock probeClock, done func() bool) (*Pauses, error) {
	p := &Pauses{}
	before, err := clock.queued()
	if err != nil {
		return nil, err
	}
	for !done() {
		took := clock.sleep(probeSleep)
		after, err := clock.queued()
		if err != nil {
			return nil, err
		}
		if late := took - probeSleep - (after - before); late >= longPause {
			p.Lengths = append(p.Lengths, float64(late.Microseconds()))
		}
		p.Seconds += took.Seconds()
		before = after
	}
	return p, nil
}

// threadClock is the probeClock of the thread that opened its file.
type threadClock struct{ schedstat *os.File }

// sleep must not enter Go's scheduler between its two readings of the clock. It would then depend on another thread,
// whose wait for a CPU would look like a pause. A nosplit function that makes only raw calls is never preempted.
//
//go:nosplit
func (threadClock) sleep(d time.Duration) time.Duration {
	var began, ended unix.Timespec
	length := unix.NsecToTimespec(int64(d))
	// The clock cannot fail, and a sleep that a signal ends early is merely not late.
	_, _, _ = syscall.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_MONOTONIC, uintptr(unsafe.Pointer(&began)), 0)
	_, _, _ = syscall.RawSyscall(unix.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&length)), 0, 0)
	_, _, _ = syscall.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_MONOTONIC, uintptr(unsafe.Pointer(&ended)), 0)
	return time.Duration(ended.Nano() - began.Nano())
}

func (c threadClock) queued() (time.Duration, error) {
	var buf [64]byte
	n, err := unix.Pread(int(c.schedstat.Fd()), buf[:], 0)
	if err != nil {
		return 0, fmt.Errorf("read %s: %w", schedstatPath, err)
	}
	var running, queued int64
	if _, err := fmt.Sscan(string(buf[:n]), &running, &queued); err != nil {
		return 0, fmt.Errorf("parse %s: %w", schedstatPath, err)
	}
	return time.Duration(queued), nil
}

// RunPauseProbe is the probe whose result is Pauses. It does no I/O, so a slow disk does not delay it.
func RunPauseProbe(string) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	schedstat, err := os.Open(schedstatPath)
	if err != nil {
		return err
	}
	defer schedstat.Close()
	ended := watchInput()
	fmt.Println()
	p, err := recordPauses(threadClock{schedstat}, ended)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(p)
}

// WatchPauses runs fn and returns the machine's pauses meanwhile. Without the kernel's scheduler statistics it returns
// nil, because it could not tell them from a broker that occupies the CPUs.
func WatchPauses(ctx context.Context, fn func() error) (pauses *Pauses, err error) {
	if _, err := os.Stat(schedstatPath); err != nil {
		return nil, fn()
	}
	probe, err := startProbe(ctx, PauseProbeRole, "")
	if err != nil {
		return nil, err
	}
	err = errors.Join(fn(), probe.stop(&pauses))
	return pauses, err
}
