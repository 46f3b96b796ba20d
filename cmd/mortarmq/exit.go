package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// The exit codes.
const (
	exitDone        = 0
	exitLocal       = 1 // something on this machine: a file, the output, an interrupt, damage found
	exitUsage       = 2 // bad arguments
	exitUnreachable = 3 // no connection, or no answer in time
	exitRefused     = 4 // the broker said no
)

// exitMeanings documents the exit codes, for the help and the reference.
var exitMeanings = [...]string{
	exitDone:        "Success. This includes interrupting sub or cluster dev.",
	exitLocal:       "Local failure: a read or write error, closed output, an interrupt, or damage found by dump.",
	exitUsage:       "Invalid arguments or input, including a missing file.",
	exitUnreachable: "The broker is unreachable, is at its connection limit, or did not respond in time.",
	exitRefused:     "The request was refused, for example for a wrong token or a missing grant.",
}

func exitCodeHelp() string {
	var b strings.Builder
	b.WriteString("\n\nExit codes:\n")
	for code, meaning := range exitMeanings {
		fmt.Fprintf(&b, "\n  %d  %s", code, meaning)
	}
	return b.String()
}

// failure is an error with the exit code that it ends the program with.
type failure struct {
	code int
	err  error
}

func (f *failure) Error() string { return f.err.Error() }
func (f *failure) Unwrap() error { return f.err }

// usagef is an error about the arguments.
func usagef(format string, args ...any) error {
	return &failure{exitUsage, fmt.Errorf(format, args...)}
}

func unreachablef(format string, args ...any) error {
	return &failure{exitUnreachable, fmt.Errorf(format, args...)}
}

func refusedf(format string, args ...any) error {
	return &failure{exitRefused, fmt.Errorf(format, args...)}
}

// failed gives err an exit code, if it has none yet: what comes without one is about this machine.
func failed(err error) error {
	var f *failure
	if err == nil || errors.As(err, &f) {
		return err
	}
	return &failure{exitLocal, err}
}

// errInterrupted ends a command that SIGINT or SIGTERM stopped before it was done.
var errInterrupted = &failure{exitLocal, errors.New("interrupted")}

// brokerError gives an error of the client library its exit code, and an end that says what to do about it.
func (a *app) brokerError(err error) error {
	var f *failure
	switch _, refused := protocol.CodeOf(err); {
	case err == nil:
		return nil
	case errors.As(err, &f):
		return err
	case errors.Is(err, protocol.CodeAuthFailed) && a.token == "" && a.tokenFile == "" && os.Getenv(envToken) == "":
		return refusedf("no token was given (use --token-file or %s): %w", envToken, err)
	case errors.Is(err, context.Canceled): // also where a refusal was waited out
		return errInterrupted
	case errors.Is(err, client.ErrBrokerTooOld), errors.Is(err, client.ErrRestored):
		return &failure{exitRefused, err}
	case atConnectionLimit(err):
		return &failure{exitUnreachable, err}
	case refused && errors.Is(err, context.DeadlineExceeded): // nodes answered, but none that could do it
		return unreachablef("%w: no node could serve the request within %v; raise --timeout to wait longer", err, a.timeout)
	case refused:
		return &failure{exitRefused, err}
	case errors.Is(err, client.ErrKeyTooLarge), errors.Is(err, client.ErrValueTooLarge):
		return &failure{exitUsage, err}
	case errors.As(err, new(*client.ShareError)): // --server is not at fault
		return unreachablef("%w; check that replica group with 'mortarctl status'", err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return unreachablef("%w: no response from %s within %v; check --server, or raise --timeout", err, a.server, a.timeout)
	case tlsAdvice(err) != "":
		return unreachablef("%w: %s", err, tlsAdvice(err))
	default:
		return unreachablef("%w: is a broker running there? Set the address with --server or %s", err, envServer)
	}
}

// atConnectionLimit reports whether the broker turned the connection away. Its message says what to do.
func atConnectionLimit(err error) bool {
	var refusal *client.Error
	return errors.As(err, &refusal) && refusal.Code == protocol.CodeBackpressure && refusal.RequestOp == protocol.OpConnect
}

// closeError is brokerError for what a consumer's Close says, which is complete: the broker was there, and --timeout has no part in it.
func (a *app) closeError(err error) error {
	if _, refused := protocol.CodeOf(err); err == nil || refused {
		return a.brokerError(err)
	}
	return &failure{exitUnreachable, err}
}

// errorText is what the user reads. An error of the library's own checks ends with the general text of its code, which says
// less than what stands before it.
func errorText(err error) string {
	text := err.Error()
	var refusal *client.Error // the broker's own words
	if code, ok := protocol.CodeOf(err); ok && !errors.As(err, &refusal) {
		if special, general := strings.CutSuffix(text, ": "+code.Error()); general {
			return fmt.Sprintf("%s (%s)", special, code.Name())
		}
	}
	return text
}
