package ring

import "golang.org/x/sys/unix"

// bytesBetweenYields is how much a thread writes to the page cache before it yields. That is about 20 us of work, or
// ten times as much if the kernel must find memory first.
const bytesBetweenYields = 128 << 10

// Yield calls sched_yield(2), so that threads waiting for this CPU run first. Background work that takes more than a
// fraction of a millisecond should call it regularly. Otherwise a waiting thread may be delayed for 4 ms, until the
// kernel's next tick, even if another CPU is idle. It costs less than a microsecond if no thread is waiting.
func Yield() { _, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0) }
