//go:build unix

package main

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// inForeground tells whether this program has the terminal, and not a shell that has started it with & and reads the next command.
func inForeground(terminal *os.File) bool {
	group, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	return err != nil || group == unix.Getpgrp() // an error: it is not the terminal that controls this program
}

// canRedraw reports whether a progress line may be drawn on the terminal.
func canRedraw(terminal *os.File) bool { return inForeground(terminal) }

// brokenPipe reports whether a write failed because the reader has exited.
func brokenPipe(err error) bool { return errors.Is(err, syscall.EPIPE) }
