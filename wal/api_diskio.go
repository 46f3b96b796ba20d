package wal

import "github.com/mortarmq/mortarmq/wal/internal/diskio"

// The public API that is implemented in internal/diskio. Fields and methods are documented there.

// NoSpace reports whether an operation failed for lack of disk space, in which case it can be retried.
func NoSpace(err error) bool { return diskio.NoSpace(err) }

// Disk is all that this package needs of a disk. Operations complete on the goroutine that calls Wait (or its owner's
// Poll); *ring.Ring is one, the simulated disk another.
type Disk = diskio.Disk

// Waiter is a Disk whose owner may block for completions; recovery and clean shutdown need it.
type Waiter = diskio.Waiter
