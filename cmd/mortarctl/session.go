package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control/etcdstore"
)

// diagnosisTimeout is the extra time for finding out why a request timed out.
const diagnosisTimeout = 2 * time.Second

// session is one command's access to the registry.
type session struct {
	*app
	store *etcdstore.Store
}

// does makes a cobra function of f, which gets a connection to etcd and has --timeout to finish.
func (a *app) does(f func(ctx context.Context, s session, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
		defer cancel()
		store, err := a.etcd.open(ctx)
		if err != nil {
			return withExitCode(err)
		}
		defer store.Close()
		return withExitCode(f(ctx, session{a, store}, args))
	}
}

// request records a request, and reports whether that changed the registry.
func (s session) request(ctx context.Context, edit func(*control.Registry) (control.Change, error)) (changed bool, err error) {
	err = control.Update(ctx, s.store, func(r *control.Registry) (control.Change, error) {
		change, err := edit(r)
		changed = len(change) > 0
		return change, err
	})
	return changed, err
}

// await waits until the controller has carried out a request. On a timeout it names what the request is waiting for.
func (s session) await(
	ctx context.Context, about control.Subject, done func(*control.Registry) bool,
) (*control.Registry, error) {
	r, err := control.Await(ctx, s.store, done)
	if r == nil || !errors.Is(err, context.DeadlineExceeded) {
		return r, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), diagnosisTimeout)
	defer cancel()
	controllers, err := s.store.Controllers(ctx)
	if err != nil {
		return nil, fmt.Errorf("the request is recorded, but its result is unknown: %w", err)
	}
	cause := "raise --timeout to wait longer"
	if problems := problemsOf(about(r), controllers); len(problems) > 0 {
		cause = strings.Join(problems[:min(len(problems), 3)], "; ")
	}
	return nil, exit.Unreachablef("the request is recorded but was not finished within %v: %s", s.timeout, cause)
}
