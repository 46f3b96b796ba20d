//go:build unix

package invocation

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// inForeground reports whether this process is in the terminal's foreground process group.
func inForeground(terminal *os.File) bool {
	group, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	return err != nil || group == unix.Getpgrp() // an error means that it is not the controlling terminal
}

// canRedraw reports whether a progress line may be drawn on the terminal.
func canRedraw(terminal *os.File) bool { return inForeground(terminal) }

// BrokenPipe reports whether a write failed because the reader has exited.
func BrokenPipe(err error) bool { return errors.Is(err, syscall.EPIPE) }
