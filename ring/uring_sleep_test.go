//go:build uring

package ring

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// wakeFrom waits on the ring, and wakes it once its owner is blocked in the given system call.
func wakeFrom(t *testing.T, r *Ring, timeout time.Duration, call int) {
	t.Helper()
	file, blocked := fmt.Sprintf("/proc/self/task/%d/syscall", unix.Gettid()), make(chan error, 1)
	go func() {
		defer r.Wake()
		blocked <- await.Poll(t.Context(), fmt.Sprint("the owner sleeps in system call ", call), func() error {
			state, err := os.ReadFile(file)
			if err == nil && !strings.HasPrefix(string(state), fmt.Sprint(call, " ")) {
				return fmt.Errorf("its state is %s", state)
			}
			return err
		})
	}()
	_, err := r.Wait(timeout) // a lost wake-up hangs here
	if err := errors.Join(err, <-blocked); err != nil {
		t.Error(err)
	}
}

// Linux counts a sleep in io_uring_enter as I/O wait. It has no such figure for one thread by default, so the test
// looks at the system call.
func TestUring_SleepsInTheRingOnlyWhileItWaitsForIO(t *testing.T) {
	needUring(t)
	for i, flags := range setupFlagChoices {
		t.Run(flagNames(flags), func(t *testing.T) {
			own(t, func() (*Ring, error) { return newTestUring(setupFlagChoices[i:])(Options{}) }, func(r *Ring) {
				s := slab(t, testPool(t), BlockSize)
				defer s.Release()
				for _, timeout := range []time.Duration{-1, time.Hour} {
					wakeFrom(t, r, timeout, unix.SYS_PPOLL)
					finish := submitBlockedRead(t, r, s.Bytes())
					wakeFrom(t, r, timeout, unix.SYS_IO_URING_ENTER)
					finish()
					wakeFrom(t, r, timeout, unix.SYS_PPOLL) // the wake-up poll is still pending
				}
			})
		})
	}
}

// submitBlockedRead submits a read that stays in the kernel until finish is called.
func submitBlockedRead(t *testing.T, r *Ring, buf []byte) (finish func()) {
	t.Helper()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	r.Submit(&Op{Kind: Read, FD: int(reader.Fd()), Buf: buf, Done: func(*Op) {}})
	return func() {
		_, err := writer.Write(make([]byte, len(buf)))
		for err == nil && r.InFlight() > 0 {
			_, err = r.Wait(-1)
		}
		if err := errors.Join(err, reader.Close(), writer.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
