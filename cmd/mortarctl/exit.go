package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control/etcdstore"
)

// The exit codes. 0 to 4 match those of mortarmq.
const (
	exitDone = iota
	exitLocal
	exitUsage
	exitUnreachable
	exitRefused
	exitDegraded
)

var exitMeanings = [...]string{
	exitDone:        "Success. This includes interrupting run.",
	exitLocal:       "Local failure: a write error, an interrupt, or an unreadable record in etcd.",
	exitUsage:       "Invalid arguments, including a missing file.",
	exitUnreachable: "etcd or a replica group is unreachable, or the controller did not finish in time.",
	exitRefused:     "The request was refused or rolled back.",
	exitDegraded:    "status found a problem.",
}

func exitCodeHelp() string {
	var b strings.Builder
	b.WriteString("\n\nExit codes:\n")
	for code, meaning := range exitMeanings {
		fmt.Fprintf(&b, "\n  %d  %s", code, meaning)
	}
	return b.String()
}

// failure is an error with its exit code.
type failure struct {
	code int
	err  error
}

func (f *failure) Error() string { return f.err.Error() }
func (f *failure) Unwrap() error { return f.err }

func failf(code int, format string, args ...any) error {
	return &failure{code, fmt.Errorf(format, args...)}
}

// withExitCode gives err an exit code, unless it has one.
func withExitCode(err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, context.Canceled) {
		return failf(exitLocal, "interrupted; a request that was already recorded still takes effect")
	}
	if f := (*failure)(nil); errors.As(err, &f) {
		return err
	}
	if refusal := (*control.RefusedError)(nil); errors.As(err, &refusal) {
		return &failure{exitRefused, err}
	}
	etcd, ok := errors.AsType[*etcdstore.Error](err)
	switch {
	case !ok:
		return &failure{exitLocal, err}
	case etcd.Refused():
		return failf(exitRefused, "%w; check --etcd-user and --etcd-password-file, and the user's access to --etcd-prefix", err)
	}
	return failf(exitUnreachable, "%w; check --etcd and its TLS flags. Existing topics keep working without etcd", err)
}

// groupError explains a failed request to a replica group.
func groupError(g control.Group, err error) error {
	code := exitUnreachable
	if control.Refused(err) {
		code = exitRefused
	}
	return failf(code, "replica group %q: %w", g.Name, err)
}
