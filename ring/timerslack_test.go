package ring

import (
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestSetTimerSlack_SetsTheCallingThreadAndOthersWhereAllowed(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer func() { _ = SetTimerSlack(50 * time.Microsecond) }()

	// A thread of its own that is there before the call and only sleeps.
	other, end := make(chan int), make(chan struct{})
	defer close(end)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		other <- unix.Gettid()
		<-end
	}()
	tid := <-other

	err := SetTimerSlack(time.Nanosecond)
	if got, prctlErr := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); prctlErr != nil || got != 1 {
		t.Errorf("this thread's slack is %d ns, %v", got, prctlErr)
	}
	if err != nil {
		t.Logf("other threads: %v", err) // no CAP_SYS_NICE
		return
	}
	b, err := os.ReadFile("/proc/" + strconv.Itoa(tid) + "/timerslack_ns")
	if err != nil || strings.TrimSpace(string(b)) != "1" {
		t.Errorf("another thread's slack is %q, %v", b, err)
	}
	threads, err := listThreads()
	if err != nil {
		t.Fatal(err)
	}
	b, err = os.ReadFile("/proc/" + threads[monitorThread] + "/timerslack_ns")
	if err != nil || strings.TrimSpace(string(b)) == "1" {
		t.Errorf("the monitor thread's slack is %q, %v", b, err)
	}
}

func TestSetTimerSlack_ReachesIdleThreadsWithoutCapabilities(t *testing.T) {
	const threads, slack = 32, 7 * time.Nanosecond
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that few threads are busy
	defer func() { _ = SetTimerSlack(50 * time.Microsecond) }()
	onIdleThreads(threads, func() {})

	result := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine, because it cannot regain its capabilities
		var none [2]unix.CapUserData
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
			t.Error(err)
		}
		result <- SetTimerSlack(slack)
	}()
	if err := <-result; err == nil {
		t.Error("the slack of other threads was set without CAP_SYS_NICE")
	}
	var missed atomic.Int32
	onIdleThreads(threads, func() {
		if got, _ := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); got != int(slack) {
			missed.Add(1)
		}
	})
	if missed.Load() > threads/4 { // a thread that polls the network, for example, is not idle
		t.Errorf("%d of %d threads kept their slack", missed.Load(), threads)
	}
}

func TestSleeper_RemovesTheSlackOfItsThread(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	s, err := NewSleeper()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := setThreadSlack(50_000); err != nil {
		t.Fatal(err)
	}
	s.Sleep(0)
	if got, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); got != 1 {
		t.Errorf("the slack is %d ns, %v", got, err)
	}
}
