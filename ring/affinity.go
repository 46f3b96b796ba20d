package ring

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// PinThread binds the calling thread to the nth of the CPUs it may use, counting from 0 and wrapping around. The
// goroutine must stay locked to its thread until it exits, so that no other goroutine inherits the restriction.
func PinThread(n int) error {
	var allowed, chosen unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return fmt.Errorf("read the CPU affinity: %w", err)
	}
	var cpus []int
	for cpu := 0; len(cpus) < allowed.Count(); cpu++ {
		if allowed.IsSet(cpu) {
			cpus = append(cpus, cpu)
		}
	}
	cpu := cpus[n%len(cpus)]
	chosen.Set(cpu)
	if err := unix.SchedSetaffinity(0, &chosen); err != nil {
		return fmt.Errorf("pin a thread to CPU %d: %w", cpu, err)
	}
	return nil
}
