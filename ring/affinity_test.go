package ring

import (
	"errors"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestPinThread_UsesEachAllowedCPUInTurn(t *testing.T) {
	threads := map[unix.CPUSet]int{}
	for n := range 2 * runtime.NumCPU() {
		var set unix.CPUSet
		done := make(chan error)
		go func() {
			runtime.LockOSThread()
			done <- errors.Join(PinThread(n), unix.SchedGetaffinity(0, &set))
		}()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		threads[set]++
	}
	for set, n := range threads {
		if set.Count() != 1 || n != 2 {
			t.Errorf("%d threads share a set of %d CPUs, want 2 threads on each CPU", n, set.Count())
		}
	}
}
