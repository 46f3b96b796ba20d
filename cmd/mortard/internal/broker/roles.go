package broker

import (
	"context"
	"runtime/pprof"
)

// startInRole calls start. The goroutines that it starts, and theirs in turn, have the role in profiles.
func startInRole(ctx context.Context, role string, start func(context.Context) error) (err error) {
	pprof.Do(ctx, pprof.Labels("role", role), func(ctx context.Context) { err = start(ctx) })
	return err
}
