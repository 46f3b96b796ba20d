package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control/etcdstore"
)

// exitDegraded is the exit code of a status that found a problem.
const exitDegraded = exit.Refused + 1

var exitMeanings = []string{
	exit.OK:          "Success. This includes interrupting run.",
	exit.Local:       "Local failure: a write error, an interrupt, or an unreadable record in etcd.",
	exit.Usage:       "Invalid arguments, including a missing file.",
	exit.Unreachable: "etcd or a replica group is unreachable, or the controller did not finish in time.",
	exit.Refused:     "The request was refused or rolled back.",
	exitDegraded:     "status found a problem.",
}

// withExitCode gives err an exit code, unless it has one.
func withExitCode(err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, context.Canceled) {
		return exit.With(exit.Local, errors.New("interrupted; a request that was already recorded still takes effect"))
	}
	if exit.HasCode(err) {
		return err
	}
	if refusal := (*control.RefusedError)(nil); errors.As(err, &refusal) {
		return exit.With(exit.Refused, err)
	}
	etcd, ok := errors.AsType[*etcdstore.Error](err)
	switch {
	case !ok:
		return exit.With(exit.Local, err)
	case etcd.Refused():
		return exit.Refusedf("%w; check --etcd-user and --etcd-password-file, and the user's access to --etcd-prefix",
			err)
	}
	return exit.Unreachablef("%w; check --etcd and its TLS flags. Existing topics keep working without etcd", err)
}

// groupError explains a failed request to a replica group.
func groupError(g control.Group, err error) error {
	code := exit.Unreachable
	if control.Refused(err) {
		code = exit.Refused
	}
	return exit.With(code, fmt.Errorf("replica group %q: %w", g.Name, err))
}
