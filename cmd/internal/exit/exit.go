// Package exit defines the exit codes of mortarmq and mortarctl, and the errors that carry them.
package exit

import (
	"errors"
	"fmt"
	"strings"
)

// The exit codes.
const (
	OK          = 0
	Local       = 1 // a failure on this machine: a file, the output, an interrupt, damaged data
	Usage       = 2 // invalid arguments
	Unreachable = 3 // no connection, or no response in time
	Refused     = 4 // the server refused the request
)

// Error is an error with the exit code that it ends the program with.
type Error struct {
	Code int
	Err  error
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// With gives err an exit code.
func With(code int, err error) error { return &Error{code, err} }

// Usagef formats an error with the exit code Usage.
func Usagef(format string, args ...any) error { return With(Usage, fmt.Errorf(format, args...)) }

// Unreachablef formats an error with the exit code Unreachable.
func Unreachablef(format string, args ...any) error {
	return With(Unreachable, fmt.Errorf(format, args...))
}

// Refusedf formats an error with the exit code Refused.
func Refusedf(format string, args ...any) error { return With(Refused, fmt.Errorf(format, args...)) }

// Code returns the exit code that err carries, or OK if it has none.
func Code(err error) int {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return OK
}

// HasCode reports whether err carries an exit code.
func HasCode(err error) bool { return Code(err) != OK }

// OrLocal gives err the exit code Local, unless it is nil or has a code.
func OrLocal(err error) error {
	if err == nil || HasCode(err) {
		return err
	}
	return With(Local, err)
}

// Help returns the end of a program's help text. meanings is indexed by exit code.
func Help(meanings []string) string {
	var b strings.Builder
	b.WriteString("\n\nExit codes:\n")
	for code, meaning := range meanings {
		fmt.Fprintf(&b, "\n  %d  %s", code, meaning)
	}
	return b.String()
}
