package host

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// Keys of Sample.Values.
const (
	// WrittenKey is what the servers wrote to storage, in MB/s.
	WrittenKey = "written_mb_per_s"
	// BusiestKey is the share of the time for which the servers' busiest thread ran.
	BusiestKey = "busiest_thread"
)

// MeterResources runs fn, and records how busy the disk and the busiest thread were meanwhile.
func (h *Host) MeterResources(s *results.Sample, fn func() error) error {
	threads, began := machine.ReadThreadTimes(h.PIDs()), time.Now()
	before, beforeErr := h.WrittenBytes()
	err := fn()
	took := time.Since(began).Seconds()
	if after, afterErr := h.WrittenBytes(); beforeErr == nil && afterErr == nil { // not every kernel counts them
		s.Values[WrittenKey] = float64(after-before) / 1e6 / took
	}
	s.Values[BusiestKey] = machine.ReadThreadTimes(h.PIDs()).BusiestSince(threads).Seconds() / took
	return err
}

// Usage returns what the broker's processes have used together.
func (h *Host) Usage() (harness.Usage, error) { return machine.SumUsage(h.PIDs()) }

// CompileTime returns the CPU time of a Java broker's just-in-time compilers.
func (h *Host) CompileTime() time.Duration {
	if h.JVM == nil {
		return 0
	}
	return h.JVM.CompileTime()
}

// WrittenBytes returns what the brokers have written to storage or to the page cache (proc(5), write_bytes).
func (h *Host) WrittenBytes() (int64, error) { return h.ioCounter("write_bytes:") }

// ReadBytes returns what the brokers have read from storage, and not from the page cache.
func (h *Host) ReadBytes() (int64, error) { return h.ioCounter("read_bytes:") }

func (h *Host) ioCounter(name string) (sum int64, err error) {
	for _, pid := range h.PIDs() {
		n, err := machine.ProcValue(fmt.Sprintf("/proc/%d/io", pid), name)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}
