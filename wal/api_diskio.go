package wal

import "github.com/mortarmq/mortarmq/wal/internal/diskio"

// The public API that is implemented in internal/diskio. Fields and methods are documented there.

// NoSpace reports whether an operation failed for lack of disk space, in which case it can be retried.
func NoSpace(err error) bool { return diskio.NoSpace(err) }

// Disk is the I/O interface of this package, implemented by *ring.Ring and by the simulated disk. Completion callbacks
// run on the goroutine that polls or waits on the disk.
type Disk = diskio.Disk
