// Package linuxonly compiles only for Linux, and has no build constraint that says so.
package linuxonly

import "syscall"

func Thread() int { return syscall.Gettid() }
