package invocation

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

// canRedraw reports whether the console understands the escape sequence that clears the progress line.
func canRedraw(terminal *os.File) bool {
	var mode uint32
	return windows.GetConsoleMode(windows.Handle(terminal.Fd()), &mode) == nil &&
		mode&windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING != 0
}

// BrokenPipe reports whether a write failed because the reader has exited.
func BrokenPipe(err error) bool {
	return errors.Is(err, windows.ERROR_BROKEN_PIPE) || errors.Is(err, windows.ERROR_NO_DATA)
}
