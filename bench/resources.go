package bench

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// Keys of Sample.Values.
const (
	// writtenKey is what the servers wrote to storage, in MB/s.
	writtenKey = "written_mb_per_s"
	// busiestKey is the share of the time for which the servers' busiest thread ran.
	busiestKey = "busiest_thread"
)

// meterResources runs fn, and records how busy the disk and the busiest thread were meanwhile.
func (h *Host) meterResources(s *Sample, fn func() error) error {
	threads, began := readThreadTimes(h.pids()), time.Now()
	before, beforeErr := h.writtenBytes()
	err := fn()
	took := time.Since(began).Seconds()
	if after, afterErr := h.writtenBytes(); beforeErr == nil && afterErr == nil { // not every kernel counts them
		s.Values[writtenKey] = float64(after-before) / 1e6 / took
	}
	s.Values[busiestKey] = readThreadTimes(h.pids()).busiestSince(threads).Seconds() / took
	return err
}

// usage returns what the broker's processes have used together.
func (h *Host) usage() (harness.Usage, error) { return sumUsage(h.pids()) }

// compileTime returns the CPU time of a Java broker's just-in-time compilers.
func (h *Host) compileTime() time.Duration {
	if h.jvm == nil {
		return 0
	}
	return h.jvm.CompileTime()
}

// writtenBytes returns what the brokers have written to storage or to the page cache (proc(5), write_bytes).
func (h *Host) writtenBytes() (int64, error) { return h.ioCounter("write_bytes:") }

// readBytes returns what the brokers have read from storage, and not from the page cache.
func (h *Host) readBytes() (int64, error) { return h.ioCounter("read_bytes:") }

func (h *Host) ioCounter(name string) (sum int64, err error) {
	for _, pid := range h.pids() {
		n, err := procValue(fmt.Sprintf("/proc/%d/io", pid), name)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}
