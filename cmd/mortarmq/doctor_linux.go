package main

import (
	"context"
	"os"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/doctor"
)

func (a *app) examine(ctx context.Context, dir string) ([]doctor.Finding, error) {
	if info, err := os.Stat(dir); err != nil {
		return nil, usagef("%w: name the data directory, or the directory that will hold it", err)
	} else if !info.IsDir() {
		return nil, usagef("%q is not a directory", dir)
	}
	a.hint("checking this host and the directory %q", dir)
	findings := doctor.Run(ctx, dir)
	if ctx.Err() != nil {
		return nil, errInterrupted
	}
	return findings, nil
}
